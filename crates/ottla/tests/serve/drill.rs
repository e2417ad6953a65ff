//! The tests of a backup: the drill, the check, and a second broker with the original's address.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    process::Stdio,
    thread,
};

use ottla_testing::Proxy;
use ottla_testing_internal::{Process, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::process::Ottla;
use crate::cli::shell::Shell;

const SECURED: [&str; 2] = ["--listen=SASL_PLAINTEXT://127.0.0.1:0", "--set=admin.password=secret"];
const LOGIN: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=admin\nsasl.password=secret\n";
const OBJECTS: &str = "find bucket -type f | sort | xargs cksum";
/// `o` runs a command as the administrator. The stored settings would delete the records, and refuse the drill's client.
const FILL: &str = r#"o topic create orders --partitions 2 && seq 100 | o produce orders
    o topic create old && o config set --topic old remote.storage.enable=true segment.ms=1
    for n in 1 2 3; do sleep 0.01; echo $n | o produce old; done
    o topic create cut && seq 10 | o produce cut && o topic delete-records cut --before 4 --yes
    o topic create gone && echo x | o produce gone && o topic delete gone --yes
    o consume cut --group billing -n 2 && o queue create emails && seq 5 | o produce emails
    o config set --yes --all-brokers log.retention.ms=1 max.connections.per.ip=0 max.connections.per.ip.overrides=192.0.2.1:1"#;

/// The backup of a secured broker that has stopped. With `restarts`, its records are in segments, and not in cuts.
fn backup(restarts: bool) -> (Shell, String) {
    let shell = Shell::new("127.0.0.1:1");
    let dir = shell.dir.path();
    fs::create_dir(dir.join("bucket")).unwrap();
    fs::create_dir(dir.join("tmp")).unwrap();
    fs::write(dir.join("login"), LOGIN).unwrap();
    let url = format!("file://{}/bucket", dir.display());
    let own = ["--bucket", &url, "--set=log.retention.paused=true", "--set=http.listen=off"];
    let start = || Ottla::start_on(dir, &[&SECURED[..], &own].concat());
    let broker = start();
    let output = shell.run(&format!(
        "set -e; o() {{ ottla \"$@\" -F login -b {}; }}\n{}",
        broker.addresses[0],
        FILL.replace(" && ", "; ")
    ));
    assert!(!output.contains("[exit"), "{output}");
    broker.stop(Signal::TERM);
    if restarts {
        let bases = || fs::read_dir(dir.join("bucket/bases")).unwrap().count();
        let before = bases();
        let broker = start();
        assert!(eventually(|| bases() > before));
        broker.stop(Signal::TERM);
    }
    (shell, url)
}

#[test]
fn a_drill_and_a_check_count_the_records_and_change_nothing() {
    for restarts in [false, true] {
        let (shell, url) = backup(restarts);
        let objects = shell.run(OBJECTS);
        // The variables of the running broker's service may be set.
        let production =
            "OTTLA_SET_ADVERTISE=127.0.0.1:1 OTTLA_SET_BUCKET_RESTORE=true OTTLA_PROFILE=missing";
        let output = shell.run(&format!("{production} TMPDIR=$PWD/tmp ottla storage drill {url} -o json"));
        let report = &serde_json::from_str::<Value>(&output).expect(&output)[0];
        let counts =
            report["topics"].as_array().unwrap().iter().map(|it| json!([it["topic"], it["records"]]));
        assert_eq!(
            Value::from_iter(counts),
            json!([["cut", 6], ["dlq.emails", 0], ["emails", 5], ["old", 3], ["orders", 100]])
        );
        assert_eq!(
            report["groups"],
            json!([{"group": "billing", "type": report["groups"][0]["type"], "lag": 4}, {"group": "emails", "type": "share", "lag": 5}])
        );
        assert!(report["age_ms"].is_u64() && report["problems"] == json!([]), "{report}");
        shell.check(
            &format!("ottla storage check {url}"),
            "the restore point of [..] has 5 topics and 114 records, counted by their offsets\nchecked [..]: no problems",
        );
        assert_eq!(shell.run(&format!("{OBJECTS}; ls tmp")), objects);
    }
}

#[test]
fn only_the_user_of_a_drill_can_use_its_broker() {
    let (shell, url) = backup(true);
    let objects = shell.run(OBJECTS);
    let mut command = shell.command("sh");
    command.args(["-c", &format!("TMPDIR=$PWD/tmp exec ottla storage drill {url} --serve 2>&1")]);
    let mut drill = Process::spawn(command.stdout(Stdio::piped())).unwrap();
    let report = drill.read_until(&|line| line.contains(" -F ")).unwrap();
    assert!(report.contains("Read 114 records: no problems."), "{report}");
    shell.check(
        r#"file=$(ls tmp/*/client.properties); address=$(sed -n s/^bootstrap.servers=//p $file)
        stat -c %a tmp/* $file; echo $address
        ottla consume old --until end -F $file
        ottla topic list -b $address >/dev/null 2>&1; echo $?
        ottla topic list -b $address -F login >/dev/null 2>&1; echo $?
        ottla topic delete old --yes -F $file"#,
        "700\n600\n127.0.0.1:[..]\n1\n2\n3\n7\n7\nDeleted [..]",
    );
    assert_eq!(drill.end(Signal::INT).unwrap().code(), Some(0));
    assert_eq!(shell.run(&format!("{OBJECTS}; ls tmp")), objects);
}

#[test]
fn a_drill_fails_if_records_are_missing() {
    let (shell, url) = backup(true);
    let output = shell.run(&format!("rm -r bucket/data/*; ottla storage drill {url}"));
    for part in ["problem: orders-", "the backup is incomplete", "[exit 6]"] {
        assert!(output.contains(part), "{part}: {output}");
    }
    shell.check("ottla storage drill file://$PWD/tmp", "ottla: [..]\n[exit 4]");
    shell.check("ottla storage drill tmp", "ottla: tmp is not the URL [..]\n[..]bucket.url[..]\n[exit 2]");
}

#[test]
fn every_restore_warns_of_a_time_in_the_future() {
    let (shell, url) = backup(false);
    let at = "--at=2999-01-01T00:00:00Z";
    let warning = "2999-01-01T00:00:00Z, is [..] days in the future[..]restore point of 2[..]";
    for command in [format!("drill {url}"), format!("restore {url} --data new")] {
        shell.check(
            &format!("ottla storage {command} {at} >said 2>&1; head -1 said"),
            &format!("warning: [..]{warning}"),
        );
    }
    let broker = Ottla::start(shell.dir.path(), &["--data=empty", "--set=http.listen=off"]);
    let undelete = format!("ottla storage undelete {url} orders {at} -b {}", broker.addresses[0]);
    shell.check(&format!("{undelete} >said 2>&1; head -1 said"), &format!("warning: [..]{warning}"));
    shell.check(&format!("ottla storage drill {url} --at 0s 2>&1 | grep -c future || true"), "0");
    Ottla::start_on(
        shell.dir.path(),
        &[SECURED[0], "--data=taken", "--set=http.listen=off", "--bucket", &url, "--restore", at],
    )
    .stop(Signal::TERM);
    shell.check("grep future log", &format!("[..]{warning}"));
}

#[test]
fn a_restore_and_an_undelete_wait_for_a_busy_store_from_their_first_request() {
    const BUSY: &str = "<Error><Code>ServerBusy</Code><Message>Try later.</Message></Error>";
    // One request has three attempts, each of which the client repeats once.
    const REFUSED_REQUESTS: usize = 6;
    thread::scope(|scope| {
        let answers = [(503, BUSY), (429, BUSY), (429, ""), (502, "<html></html>"), (504, ""), (403, "")];
        let restores = answers.map(|answer| ("restore", answer));
        for (command, (status, body)) in restores.into_iter().chain([("undelete", (503, BUSY))]) {
            scope.spawn(move || {
                let store = TcpListener::bind("127.0.0.1:0").unwrap();
                let shell = Shell::new("127.0.0.1:1");
                let mut restore = shell.command("ottla");
                restore.args(["storage", command, "s3://backups/events"]).stderr(Stdio::null());
                restore.env("AWS_ENDPOINT_URL", format!("http://{}", store.local_addr().unwrap()));
                restore.env("AWS_ACCESS_KEY_ID", "test").env("AWS_SECRET_ACCESS_KEY", "test");
                let mut restore = restore.spawn().unwrap();
                store.set_nonblocking(true).unwrap();
                let mut requests = 0;
                let has_ended = eventually(|| {
                    if let Ok((mut socket, _)) = store.accept() {
                        socket.set_nonblocking(false).unwrap();
                        BufReader::new(&socket).lines().map_while(Result::ok).find(String::is_empty);
                        let len = body.len();
                        write!(
                            socket,
                            "HTTP/1.1 {status} No\r\nConnection: close\r\nContent-Length: {len}\r\n\r\n{body}"
                        )
                        .unwrap();
                        requests += 1;
                    }
                    requests > REFUSED_REQUESTS || restore.try_wait().unwrap().is_some()
                });
                let _ = restore.kill();
                restore.wait().unwrap();
                assert!(
                    has_ended && (requests > REFUSED_REQUESTS) == (status != 403),
                    "{command}, {status}: {requests}"
                );
            });
        }
    });
}

#[test]
fn no_command_reaches_the_original_through_a_restored_broker() {
    let shell = Shell::new("127.0.0.1:1");
    let dir = shell.dir.path();
    fs::write(dir.join("login"), LOGIN).unwrap();
    let start =
        |args: &[&str]| Ottla::start_on(dir, &[&SECURED[..], &["--set=http.listen=off"], args].concat());
    let original = start(&[]);
    let to_original = format!("-F login -b {}", original.addresses[0]);
    shell.run(&format!(
        "ottla topic create orders {to_original}; ottla storage backup backup; ottla storage restore backup --data restored
        echo tea | ottla produce orders {to_original}"
    ));
    let restored = start(&["--data=restored", &format!("--advertise={}", original.addresses[0])]);
    for command in [
        "topic delete orders --yes",
        "config set --topic orders retention.ms=1",
        "produce orders",
        "consume orders --until end",
        "consume orders --group billing -n 1",
        "user add eve",
        "doctor --probe orders",
    ] {
        let run = format!("echo coffee | ottla {command} -F login -b {} >said 2>&1", restored.addresses[0]);
        shell.check(
            &format!(
                "{run} || tr -s ' \\n' ' ' <said | grep -o 'another broker than the bootstrap' | head -1"
            ),
            "another broker than the bootstrap",
        );
    }
    shell.check(&format!("ottla consume orders --until end {to_original}"), "tea");
}

#[test]
fn a_command_follows_its_broker_through_forwarded_ports_and_a_restart() {
    let shell = Shell::new("127.0.0.1:1");
    let [given, advertised] = [(); 2].map(|()| Proxy::to("127.0.0.1:1".parse().unwrap()));
    let start = || {
        let args = ["--set=http.listen=off", &format!("--advertise={}", advertised.address())];
        let broker = Ottla::start(shell.dir.path(), &args);
        [&given, &advertised].iter().for_each(|it| it.set_server(broker.addresses[0]));
        broker
    };
    let broker = start();
    let address = given.address().to_string();
    shell.check(
        &format!("ottla topic create t -b {address} >said && echo one | ottla produce t -b {address}"),
        "Wrote [..]",
    );
    let mut consume = shell.command("ottla");
    let mut consume =
        Process::spawn(consume.args(["consume", "t", "-b", &address]).stdout(Stdio::piped())).unwrap();
    consume.read_until(&|line| line.starts_with("one")).unwrap();
    broker.stop(Signal::TERM);
    let broker = start();
    given.refuse();
    shell.check(&format!("echo two | ottla produce t -b {}", broker.addresses[0]), "Wrote [..]");
    consume.read_until(&|line| line.starts_with("two")).unwrap();
}

//! The recipe of `docs/run/failover.md`, with a folder as the bucket. `ottla-storage-bucket` tests the waits in simulated time.

use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::Path,
    process::Stdio,
};

use ottla_storage::gaps::SKIPPED_OFFSETS;
use ottla_testing_internal::{Process, TestClient, eventually};
use rustix::process::Signal;
use tempfile::TempDir;
use ureq::Agent;

use super::{
    check_refused, end_offset,
    process::{Ottla, command, dir},
};
use crate::{alert_receiver::Receiver, cli::shell::Shell, http::web::Web};

/// A marked folder, and its URL. It shows a first boot that has stopped cleanly, so that the next one need not wait.
fn bucket() -> (TempDir, String) {
    let folder = dir();
    fs::create_dir(folder.path().join("claims")).unwrap();
    let heartbeats = folder.path().join("heartbeats/ffffffffffffffff");
    fs::create_dir_all(&heartbeats).unwrap();
    fs::write(heartbeats.join("0000000000000000-2-0"), "").unwrap();
    fs::write(folder.path().join("first-boot"), "").unwrap();
    let url = format!("file://{}", folder.path().display());
    (folder, url)
}

/// Starts a broker, and returns when it says that it waits for this reason.
fn waiting(dir: &Path, args: &[&str], reason: &str) -> Process {
    let mut command = command(dir, &[&["--failover"], args].concat());
    let process = Process::spawn(command.stdout(Stdio::piped())).unwrap();
    let log = || fs::read_to_string(dir.join("log")).unwrap();
    assert!(eventually(|| log().contains(reason)), "{}", log());
    process
}

/// The reason why `/readyz` fails.
fn not_ready(address: SocketAddr) -> String {
    let agent = Agent::from(Agent::config_builder().http_status_as_error(false).proxy(None).build());
    let mut response = agent.get(format!("http://{address}/readyz")).call().unwrap();
    assert_eq!(response.status(), 503);
    response.body_mut().read_to_string().unwrap()
}

fn shell(broker: &Ottla) -> Shell {
    Shell::new(broker.addresses[0])
}

#[test]
fn a_waiting_machine_has_no_port_and_ends_at_a_signal() {
    let (_folder, url) = bucket();
    let owner = Web::start(&["--bucket", &url, "--failover"]);
    let second = dir();
    let address = owner.broker.addresses[0].to_string();
    let process = waiting(
        second.path(),
        &["--bucket", &url, "--listen", &address, "--set=http.listen=off"],
        "waiting: another broker owns",
    );
    assert_eq!(process.end(Signal::TERM).unwrap().code(), Some(0));
}

#[test]
fn a_replacement_has_every_acknowledged_record_and_leaves_no_gap() {
    let (_folder, url) = bucket();
    let receiver = Receiver::start();
    let [alerts, _] = receiver.settings();
    let args = ["--bucket", &url, "--failover", "--set", &alerts];
    let old = Web::start(&args);
    shell(&old.broker).run("ottla topic create orders; echo tea | ottla produce orders");
    old.broker.kill();
    let new = Web::start(&args);
    let script = "echo cake | ottla produce orders; ottla consume orders --until end";
    shell(&new.broker).check(script, "Wrote 1 record to orders.\ntea\ncake\n");
    assert_eq!(end_offset(&mut TestClient::connect(new.broker.addresses[0]), "orders"), 2);
    let is_complete = || {
        receiver.log.lock().unwrap().last_text.contains("every change that the old broker has acknowledged")
    };
    assert!(eventually(is_complete), "{:?}", receiver.take());
    let findings = shell(&new.broker).run("ottla doctor -o json || true");
    assert!(findings.contains("took-over") && !findings.contains("data-restored"), "{findings}");
    let args = [&args[..3], &["--listen=127.0.0.1:0", "--set=http.listen=off"]].concat();
    check_refused(old.dir.path(), &args, 4, &["another broker has taken over"]);
}

#[test]
fn with_fsync_a_replacement_leaves_a_gap_and_sends_the_age_of_its_records() {
    let (_folder, url) = bucket();
    let receiver = Receiver::start();
    let [alerts, _] = receiver.settings();
    let args = [
        "--bucket",
        &url,
        "--failover",
        "--set=durability=fsync",
        "--set=bucket.interval.ms=100",
        "--set",
        &alerts,
    ];
    let old = Web::start(&args);
    shell(&old.broker).run("ottla topic create orders; echo tea | ottla produce orders");
    assert!(eventually(|| old.get("/api/v1/findings")["backup"]["lag_ms"] == 0));
    old.broker.kill();
    let new = Web::start(&args);
    let script = "echo cake | ottla produce orders; ottla consume orders --until end";
    shell(&new.broker).check(script, "Wrote 1 record to orders.\ntea\ncake\n");
    let has_age = || receiver.log.lock().unwrap().last_text.contains("old at the restore");
    assert!(eventually(has_age), "{:?}", receiver.take());
    assert!(end_offset(&mut TestClient::connect(new.broker.addresses[0]), "orders") >= 2 + SKIPPED_OFFSETS);
}

#[test]
fn an_empty_mount_point_is_no_new_bucket_and_causes_an_alert() {
    let folder = dir();
    let machine = dir();
    let url = format!("file://{}", folder.path().display());
    let receiver = Receiver::start();
    let [alerts, _] = receiver.settings();
    // No other test uses this address, so its port stays free.
    let address = TcpListener::bind("127.0.0.27:0").unwrap().local_addr().unwrap();
    let http = format!("--set=http.listen={address}");
    let args = ["--bucket", &url, "--listen=127.0.0.1:0", &http, "--set", &alerts];
    let _process = waiting(machine.path(), &args, "may not be mounted");
    assert!(eventually(|| receiver.log.lock().unwrap().last_text.contains("may not be mounted")));
    assert_eq!(receiver.take(), [["begun", "failover-blocked"].join(" ")]);
    let reason = not_ready(address);
    assert!(reason.contains("cannot use its bucket") && !reason.contains(&url), "{reason}");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);

    fs::create_dir(folder.path().join("claims")).unwrap();
    assert!(eventually(|| not_ready(address).contains("until no other broker can have a lease")));
}

#[test]
fn a_machine_that_exits_in_an_emptied_bucket_sends_one_alert() {
    let (folder, url) = bucket();
    // Only the heartbeat of a broker is left.
    fs::remove_file(folder.path().join("first-boot")).unwrap();
    let machine = dir();
    let receiver = Receiver::start();
    let [alerts, _] = receiver.settings();
    let args =
        ["--failover", "--bucket", &url, "--listen=127.0.0.1:0", "--set=http.listen=off", "--set", &alerts];
    (0..2).for_each(|_| check_refused(machine.path(), &args, 4, &[]));
    let messages = receiver.take();
    assert!(matches!(&messages[..], [one] if one.contains("begun broker-stopped")), "{messages:?}");
}

#[test]
fn a_wrong_key_or_contradicting_settings_end_the_start() {
    let (_folder, url) = bucket();
    let machine = dir();
    let key = machine.path().join("key");
    fs::write(&key, "1".repeat(64)).unwrap();
    let _owner = Web::start(&["--bucket", &url, "--failover", "--bucket-key", key.to_str().unwrap()]);
    for (args, code, text) in [
        (&["--bucket", &url][..], 4, "is encrypted"),
        (&[], 2, "add --bucket"),
        (&["--cluster=postgres://me@127.0.0.1:1/db"], 2, "for a single broker"),
        (&["--bucket", &url, "--set=bucket.unfenced=true"], 2, "needs conditional writes"),
    ] {
        let args = [&["--failover", "--listen=127.0.0.1:0", "--set=http.listen=off"], args].concat();
        check_refused(machine.path(), &args, code, &[text]);
    }
}

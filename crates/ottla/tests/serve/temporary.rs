//! `ottla serve --temporary` as a process: its line, its end, and its directory. `ottla-server` has the tests of the faults.

use std::{
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::Command,
};

use ottla_protocol::messages::init_producer_id::InitProducerIdRequest;
use ottla_testing_internal::Process;
use serde_json::Value;

use super::*;
use crate::cli::shell::Shell;

/// The command, with its temporary directories in `dir/tmp`.
fn temporary(dir: &Path, args: &[&str]) -> Command {
    fs::create_dir_all(dir.join("tmp")).unwrap();
    let mut command = command(dir, &[&["--temporary"], args].concat());
    command.env("TMPDIR", dir.join("tmp")).stdout(Stdio::piped());
    command
}

fn read_line(process: &mut Process) -> Value {
    serde_json::from_str(&process.read_until(&|_| true).unwrap()).unwrap()
}

fn connect(line: &Value) -> TestClient {
    TestClient::connect(line["bootstrap"].as_str().unwrap().parse().unwrap())
}

fn directories(dir: &Path) -> usize {
    fs::read_dir(dir.join("tmp")).unwrap().count()
}

#[test]
fn it_ends_and_cleans_up_when_its_input_closes() {
    let dir = dir();
    let (reader, writer) = std::io::pipe().unwrap();
    let (ours, theirs) = UnixStream::pair().unwrap();
    let inputs: [(OwnedFd, OwnedFd); 2] = [(reader.into(), writer.into()), (theirs.into(), ours.into())];
    for (input, other_end) in inputs {
        let mut process = Process::spawn(temporary(dir.path(), &[]).stdin(input)).unwrap();
        let mut client = connect(&read_line(&mut process));
        create(&mut client, "a");
        check_produced(&mut client, "a", &["1"], 0);
        assert_eq!(directories(dir.path()), 1);
        drop(other_end);
        assert_eq!(process.wait().unwrap().code(), Some(0));
        assert_eq!((directories(dir.path()), process.read_to_end().unwrap()), (0, String::new()));
    }
}

#[test]
fn it_cleans_up_at_a_signal_and_after_a_killed_one() {
    let dir = dir();
    for signal in [Signal::KILL, Signal::TERM, Signal::INT, Signal::HUP] {
        let mut process = Process::spawn(temporary(dir.path(), &[]).env("OTTLA_SET_DATA", "real")).unwrap();
        create(&mut connect(&read_line(&mut process)), "a");
        let is_killed = signal == Signal::KILL;
        assert_eq!(process.end(signal).unwrap().success(), !is_killed);
        assert_eq!(directories(dir.path()), usize::from(is_killed));
    }
    assert!(!dir.path().join("real").exists());
}

#[test]
fn its_line_has_all_addresses_or_the_error() {
    let dir = dir();
    let line = |args: &[&str]| read_line(&mut Process::spawn(&mut temporary(dir.path(), args)).unwrap());
    let cluster = line(&["--brokers", "3", "--faults"]);
    let brokers = cluster["brokers"].as_array().unwrap();
    assert_eq!(Vec::from_iter(brokers.iter().map(|it| it["id"].as_i64().unwrap())), [0, 1, 2]);
    let addresses = Vec::from_iter(brokers.iter().map(|it| it["address"].as_str().unwrap()));
    assert_eq!((&cluster["bootstrap"], &cluster["mqtt"]), (&addresses.join(",").into(), &Value::Null));
    assert!(cluster["http"].as_str().unwrap().starts_with("http://127.0.0.1:"), "{cluster}");

    let mqtt: SocketAddr = line(&["--mqtt"])["mqtt"].as_str().unwrap().parse().unwrap();
    assert_ne!(mqtt.port(), 1883);

    let _taken = std::net::TcpListener::bind("127.0.0.1:8081");
    let registry: SocketAddr = line(&["--registry"])["registry_listen"].as_str().unwrap().parse().unwrap();
    assert_ne!(registry.port(), 8081);

    let mut refused = Process::spawn(&mut temporary(dir.path(), &["--set", "num.partition=3"])).unwrap();
    assert!(read_line(&mut refused)["error"].as_str().unwrap().contains("did you mean num.partitions?"));
    assert_eq!(refused.wait().unwrap().code(), Some(2));
    assert!(line(&["--mqt"])["error"].as_str().unwrap().starts_with("unexpected argument '--mqt'"));
}

#[test]
fn lists_are_complete_although_a_broker_has_just_frozen() {
    let dir = dir();
    let mut process = Process::spawn(&mut temporary(dir.path(), &["--brokers", "3", "--faults"])).unwrap();
    let line = read_line(&mut process);
    let shell = Shell::new(line["bootstrap"].as_str().unwrap());
    // Each broker gets a transactional id and a group of the same name.
    for broker in line["brokers"].as_array().unwrap() {
        let mut client = TestClient::connect(broker["address"].as_str().unwrap().parse().unwrap());
        let name = (0..100).map(|number| format!("own-{number}")).find(|name| {
            let init = InitProducerIdRequest {
                transactional_id: Some(name.as_str().into()),
                transaction_timeout_ms: 60_000,
                ..Default::default()
            };
            client.call(4, &init).error_code == ErrorCode::NONE
        });
        let name = name.unwrap();
        shell.check(&format!("(ottla topic create {name} && ottla group reset-offsets {name} -t {name} --to end --yes) &>out || cat out"), "");
    }
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
    agent
        .post(format!("{}/api/v1/faults/brokers/1/freeze", line["http"].as_str().unwrap()))
        .send_empty()
        .unwrap();
    let script = "for command in 'group list' 'transaction list' 'cluster api-versions'; do
            ottla $command >${command% *} || echo failed &
        done
        wait; grep -c own- group transaction; awk '$3 == \"Produce\" { print $1 }' cluster";
    shell.check(script, "group:3\ntransaction:3\n0\n2");
}

#[test]
fn many_run_at_once() {
    let dir = dir();
    let count = if ottla_testing_internal::checks_times() { 100 } else { 10 };
    let mut processes =
        Vec::from_iter((0..count).map(|_| Process::spawn(&mut temporary(dir.path(), &[])).unwrap()));
    for process in &mut processes {
        let mut client = connect(&read_line(process));
        create(&mut client, "a");
        check_produced(&mut client, "a", &["1"], 0);
    }
    assert_eq!(directories(dir.path()), count);
    assert!(processes.into_iter().all(|process| process.end(Signal::TERM).unwrap().success()));
    assert_eq!(directories(dir.path()), 0);
}

#[test]
fn the_manual_has_the_example_that_runs_here() {
    assert!(include_str!("../../../../docs/test/rust.md").contains(include_str!("../manual_example.rs")));
}

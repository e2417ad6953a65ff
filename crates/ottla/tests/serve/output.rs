//! Readers of the broker's output that stall, go away, or come back.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::Stdio,
    thread,
};

use ottla_protocol::{
    ErrorCode,
    messages::{consumer_group_heartbeat::ConsumerGroupHeartbeatRequest, delete_groups::DeleteGroupsRequest},
};
use ottla_testing_internal::{Process, Signal, TestClient, eventually};
use serde_json::json;

use super::{
    check_produced,
    client::{Client, Hello},
    create, mqtt,
    process::{Ottla, binary, command, dir},
    service::{Manager, has_condition},
};
use crate::{cli::shell::Shell, http::web::Web};

const FREE_PORTS: [&str; 4] = ["--listen", "127.0.0.1:0", "--set", "http.listen=127.0.0.1:0"];

fn start(log: impl Into<Stdio>) -> Web {
    start_with(&[], log)
}

fn start_with(flags: &[&str], log: impl Into<Stdio>) -> Web {
    let dir = dir();
    let mut command = command(dir.path(), &FREE_PORTS);
    command.args(flags).env("OTTLA_LOG", "ottla_engine=debug,ottla_audit=info").stderr(log);
    Web::of(Ottla::spawn(dir.path(), &mut command), dir)
}

/// Causes so many pairs of lines, with 10 KB in each line.
fn join_and_leave(client: &mut TestClient, times: usize) {
    for member_epoch in [0, -1].repeat(times) {
        let heartbeat = ConsumerGroupHeartbeatRequest {
            group_id: "g".repeat(10_000).into(),
            member_id: "one".into(),
            member_epoch,
            rebalance_timeout_ms: 1000,
            subscribed_topic_names: Some(vec!["a".into()]),
            topic_partitions: Some(vec![]),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        assert_eq!(client.call(1, &heartbeat).error_code, ErrorCode::NONE);
    }
}

fn dropped(web: &Web) -> usize {
    let metrics = web.request("GET", "/metrics", &[], &[]).body_mut().read_to_string().unwrap();
    metrics.lines().find_map(|it| it.strip_prefix("ottla_log_lines_dropped_total ")).unwrap().parse().unwrap()
}

#[test]
fn a_stalled_reader_loses_counted_lines_but_none_of_the_audit_log() {
    let (reader, writer) = io::pipe().unwrap();
    let web = start(writer);
    let client = &mut web.broker.client();
    create(client, "a");
    client.call(7, &super::commit("audited", "a", 0));
    join_and_leave(client, 120);
    client.call(2, &DeleteGroupsRequest { groups_names: vec!["audited".into()], ..Default::default() });
    check_produced(client, "a", &["x"], 0);
    assert!(eventually(|| has_condition(&web, "log-lines-dropped")));
    assert_eq!(web.status("/readyz"), 200);

    let mut lines = BufReader::new(reader).lines();
    let mut has_audit_line = false;
    let reported = lines.by_ref().map(Result::unwrap).find_map(|line| {
        has_audit_line |= line.contains("ottla_audit") && line.contains("audited");
        line.strip_prefix("ottla: dropped lines that could not be written here: ")?.parse().ok()
    });
    assert_eq!((reported, has_audit_line), (Some(dropped(&web)), true));
    assert!(eventually(|| !has_condition(&web, "log-lines-dropped")));
}

#[test]
fn a_closed_reader_is_reported() {
    let (reader, mut writer) = io::pipe().unwrap();
    let web = start(writer.try_clone().unwrap());
    drop(reader);
    // A process that another test is starting holds a copy of the reader until its `exec`.
    assert!(eventually(|| writer.write(b"\n").is_err()));
    create(&mut web.broker.client(), "a");
    assert!(eventually(|| dropped(&web) > 0 && has_condition(&web, "log-lines-dropped")));
    web.broker.stop(Signal::TERM);
}

#[test]
fn a_late_reader_of_a_non_blocking_pipe_gets_all_lines_at_the_exit() {
    let (mut reader, writer) = io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    let web = start(writer);
    let mut log = String::new();
    join_and_leave(&mut web.broker.client(), 20);
    thread::scope(|scope| {
        scope.spawn(|| web.broker.stop(Signal::TERM));
        reader.read_to_string(&mut log).unwrap();
    });
    assert_eq!((log.matches("a member left a group").count(), log.matches(": stopping").count()), (20, 1));
}

#[test]
fn a_full_output_hangs_neither_the_start_nor_the_stop() {
    let (_reader, mut full) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(&[0; 4096]).is_ok() {}
    full.set_nonblocking(false).unwrap();
    let dir = dir();
    let stream = || OwnedFd::from(full.try_clone().unwrap());
    let spawn = |args: &[&str]| {
        let mut command = command(dir.path(), args);
        (Manager::of(&mut command), Process::spawn(command.stdout(stream()).stderr(stream())).unwrap())
    };
    let [(manager, broker), (_, mut wrong), (_, mut temporary)] =
        [&FREE_PORTS[..], &["--set", "a=b"], &["--temporary", "--set", "a=b"]].map(spawn);
    manager.await_ready();
    let ended = [broker.end(Signal::TERM), wrong.wait(), temporary.wait()];
    assert_eq!(ended.map(|it| it.unwrap().code()), [0, 2, 2].map(Some));
}

#[test]
fn the_audit_log_has_no_refused_cancellation() {
    let (reader, writer) = io::pipe().unwrap();
    let web = start(writer);
    for (name, is_protected) in [("kept", true), ("emptied", false)] {
        let settings =
            json!({"schedule.target": "now", "deletion.protection.enable": is_protected.to_string()});
        assert_eq!(web.call("POST", "/api/v1/topics", &json!({"name": name, "settings": settings})).0, 201);
        let (status, _) =
            web.call("DELETE", &format!("/api/v1/topics/{name}/scheduled"), &json!({"all": true}));
        assert_eq!(status, if is_protected { 409 } else { 200 });
        let line = format!("queue cancel {name} --all --yes -b {}", web.broker.addresses[0]);
        let output = binary().args(line.split(' ')).output().unwrap();
        assert_eq!(output.status.success(), !is_protected, "{output:?}");
    }
    let lines = audit_lines(&web, reader, "cancelled");
    assert!(lines.len() == 2 && lines.iter().all(|it| it.contains("emptied")), "{lines:?}");
}

#[test]
fn the_audit_log_has_no_refused_change_of_an_mqtt_session() {
    let (reader, writer) = io::pipe().unwrap();
    let web = start_with(&["--mqtt", "127.0.0.1:0"], writer);
    let _clients =
        ["lamp", "plug"].map(|id| Client::connect(mqtt::address(&web.broker), &Hello::persistent(id)));
    let delete =
        |path| web.call("DELETE", &format!("/api/v1/mqtt/sessions/ANONYMOUS/{path}"), &json!(null)).0;
    assert_eq!(["lamp/connection", "lamp/connection", "absent"].map(delete), [200, 404, 404]);
    let shell = Shell::new(web.broker.addresses[0]);
    shell.check("ottla mqtt kick lamp", "ottla: \"lamp\" is not connected\n[exit 8]\n");
    shell.check("ottla mqtt kick plug --delete --yes", "Deleted the session of plug.\n");
    let lines = audit_lines(&web, reader, "an MQTT");
    let [kick, deletion] = &lines[..] else { panic!("{lines:?}") };
    assert!(kick.contains("disconnected an MQTT client") && kick.contains("lamp"), "{kick}");
    assert!(deletion.contains("deleted an MQTT session") && deletion.contains("plug"), "{deletion}");
}

/// The audit lines so far that contain this text.
fn audit_lines(web: &Web, log: impl Read, text: &str) -> Vec<String> {
    create(&mut web.broker.client(), "the-end");
    let lines = BufReader::new(log).lines().map(Result::unwrap).take_while(|it| !it.contains("the-end"));
    lines.filter(|it| it.contains("ottla_audit") && it.contains(text)).collect()
}

//! `produce --spool`. The unit tests of its backlog cover damaged files.

use std::{
    io::Write,
    process::{Child, Stdio},
    thread,
};

use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter};

use super::shell::Shell;
use crate::serve::data_of_3d8350f::unpack;

/// The long time limit keeps a busy machine from leaving lines in the spool.
const PRODUCE: &str = "ottla produce t --spool s --timeout 50s -o plain 2>>errors";
const GIVE_UP: &str = "ottla produce t --spool s --timeout 1ms -o plain 2>>errors";
const CONSUME: &str = "ottla consume t --until end";

fn start(partitions: i32) -> (Cluster, Shell) {
    let cluster = Cluster::builder().nodes(1).topic("t", partitions).start();
    let shell = Shell::new(cluster.bootstrap_servers());
    (cluster, shell)
}

/// The command ends by itself when the child is dropped, because that closes its input.
fn spawn(shell: &Shell, flags: &str) -> Child {
    let mut command = shell.command("bash");
    command.args(["-c", &format!("exec {PRODUCE} {flags}")]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

fn write(child: &Child, text: &str) {
    child.stdin.as_ref().unwrap().write_all(text.as_bytes()).unwrap();
}

#[track_caller]
fn finish(child: Child, report: &str) {
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stdout).trim()), (Some(0), report));
}

#[test]
fn lines_arrive_once_and_in_order_after_an_outage_and_a_kill() {
    let (cluster, shell) = start(4);
    let outage = cluster.on_request(Filter::any(), Action::LoseRequest);
    shell.check(&format!("seq 12000 | {GIVE_UP}"), "t\t0\t0\t384894");
    let mut killed = spawn(&shell, "");
    write(&killed, "12001\n");
    shell.check("eventually 'grep -a 12001 s/t/*2/lines-*'", "");
    killed.kill().and_then(|()| killed.wait()).unwrap();
    outage.remove();
    let _hook = cluster.on_request(Filter::api(ApiKey::PRODUCE).times(2), Action::LoseAnswer);
    shell.check(&format!("echo 12002 | {PRODUCE}; {CONSUME} | cmp - <(seq 12002); ls s/t"), "t\t12002\t0\t0");
    assert!((0..4).any(|partition| cluster.offsets("t", partition).1 == 12002));
}

/// The spool has the folders of two commands. The first was killed, and had already sent one of its three lines.
fn check_released_spool(archive: &str, expected: &str) {
    let (_cluster, shell) = start(1);
    let dir = unpack(archive);
    let produce = format!("ottla produce logs --spool {}/spool --timeout 50s -o plain", dir.path().display());
    shell.check(&format!("{produce} </dev/null 2>errors"), "logs\t3\t0\t0");
    shell.check(r"ottla consume logs --until end -f '%T %s\n'", expected);
}

#[test]
fn the_unsent_lines_of_4f40bbb_arrive_with_their_times() {
    check_released_spool(
        "4f40bbb-spool.tar.gz",
        "1735801179507 first\n1735801179507 second\n1735801179694 third",
    );
}

#[test]
fn the_unsent_lines_of_847560c_arrive_with_their_times() {
    check_released_spool(
        "847560c-spool.tar.gz",
        "1735963082970 first\n1735963082970 second\n1735963082988 third",
    );
}

#[test]
fn the_unsent_lines_of_3b8623a_arrive_with_their_times() {
    check_released_spool(
        "3b8623a-spool.tar.gz",
        "1736050202287 first\n1736050202287 second\n1736050202418 third",
    );
}

#[test]
fn the_unsent_lines_of_6b8b3d1_arrive_with_their_times() {
    check_released_spool(
        "6b8b3d1-spool.tar.gz",
        "1736459539742 first\n1736459539742 second\n1736459539903 third",
    );
}

#[test]
fn a_missing_topic_is_created_and_the_next_start_takes_the_same_partition() {
    let cluster = Cluster::builder().nodes(1).num_partitions(16).start();
    let shell = Shell::new(cluster.bootstrap_servers());
    shell.check(&format!("echo 1 | {PRODUCE}; echo 2 | {PRODUCE}"), "t\t1\t0\t0\nt\t1\t0\t0");
    shell.check(&format!("{CONSUME} -f '%o %s\\n'"), "0 1\n1 2");
}

#[test]
fn lines_wait_for_a_topic_that_may_not_be_created() {
    let cluster = Cluster::builder().nodes(1).start();
    let shell = Shell::new(cluster.bootstrap_servers());
    let child = spawn(&shell, "-X allow.auto.create.topics=false");
    write(&child, "1\n");
    shell.check("eventually 'test -s errors'; ottla topic list -o plain", "");
    cluster.create_topic_with("t", 1, &[]);
    finish(child, "t\t1\t0\t0");
}

#[test]
fn the_topic_says_how_many_lines_were_dropped() {
    let (cluster, shell) = start(1);
    let outage = cluster.on_request(Filter::any(), Action::LoseRequest);
    shell.check(
        &format!("printf '%0100000d\\n' $(seq 50) | {GIVE_UP} --spool-size 1MiB"),
        "t\t0\t40\t1000280",
    );
    outage.remove();
    shell.check(
        &format!("echo next | {PRODUCE}; {CONSUME} --from 10 -f '%h %s\\n'"),
        "t\t11\t0\t0\nottla-dropped=40 {[..],\"dropped\":40,[..]}\n next",
    );
}

#[test]
fn lines_flow_while_the_disk_takes_nothing() {
    let (_cluster, shell) = start(1);
    shell.check(&format!("seq 2 | (ulimit -f 0; {PRODUCE}); {CONSUME}"), "t\t2\t0\t0\n1\n2");
}

#[test]
fn lines_flow_while_nobody_reads_the_warnings() {
    let (cluster, shell) = start(1);
    let _hook =
        cluster.on_request(Filter::api(ApiKey::PRODUCE).times(1), Action::Fail(ErrorCode::INVALID_RECORD));
    let block = "mkfifo errors; exec 3<>errors; dd if=/dev/zero of=errors oflag=nonblock 2>/dev/null";
    shell.check(&format!("{block}; seq 2 | {PRODUCE}"), "t\t2\t0\t0");
}

#[test]
fn no_line_ends_the_command() {
    let (cluster, shell) = start(1);
    let input = r"printf '\xff\xfe\0\n\n%02500000d\nend' 0";
    shell
        .check(&format!("{input} | {PRODUCE}; {CONSUME} -f '%S '"), "t\t6\t0\t0\n3 0 999970 999970 500060 3");
    cluster.delete_topic("t");
    cluster.create_topic_with("t", 1, &[("max.message.bytes", "1000")]);
    shell.check(
        &format!(r"printf 'a\nb\n%02000d\nc\n' 0 | {PRODUCE}; {CONSUME} | sort"),
        "t\t3\t1\t0\na\nb\nc\n{[..]\"dropped\":1,[..]max.message.bytes\"}",
    );
}

#[test]
fn a_refusal_of_all_lines_drops_none() {
    let check = |code| {
        let (cluster, shell) = start(1);
        let child = spawn(&shell, "");
        write(&child, "1\n");
        cluster.wait_for_records("t", 0, 1);
        let _hook = cluster.on_request(Filter::api(ApiKey::PRODUCE).times(2), Action::Fail(code));
        write(&child, "2\n3\n4\n");
        finish(child, "t\t4\t0\t0");
        shell.check(CONSUME, "1\n2\n3\n4");
    };
    thread::scope(|scope| {
        for code in
            [ErrorCode::TOPIC_AUTHORIZATION_FAILED, ErrorCode::INVALID_RECORD, ErrorCode::INVALID_TIMESTAMP]
        {
            scope.spawn(move || check(code));
        }
    });
}

#[test]
fn neither_a_signal_nor_a_second_command_ends_the_reading() {
    let (cluster, shell) = start(1);
    let child = spawn(&shell, "");
    write(&child, "started\n");
    cluster.wait_for_records("t", 0, 1);
    let id = child.id();
    shell.check(&format!("kill -HUP {id}; kill -TERM {id}; eventually 'grep Waiting errors'"), "");
    shell.check(&format!("echo second | {PRODUCE}"), "t\t1\t0\t0");
    write(&child, "stopped\n");
    finish(child, "t\t2\t0\t0");
    shell.check(CONSUME, "started\nsecond\nstopped");
}

#[test]
fn lines_leave_a_partition_without_a_leader_before_the_spool_is_full() {
    let (cluster, shell) = start(2);
    let child = spawn(&shell, "--spool-size 1MiB");
    write(&child, "first\n");
    let partition: i32 = shell.run("ottla consume t -n 1 -f %p").parse().unwrap();
    cluster.remove_leader("t", partition);
    write(&child, &"x".repeat(600_000));
    finish(child, "t\t2\t0\t0");
    // The first line is there too if its answer came late.
    shell.check(&format!("{CONSUME} -p {} -f '%S\\n' | tail -1", 1 - partition), "600000");
}

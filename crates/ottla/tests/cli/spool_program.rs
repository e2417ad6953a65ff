//! `produce --spool` with a program, with `--multiline`, and with a file as its input.

use ottla_testing::{Action, Cluster, Filter};

use super::shell::Shell;

const PRODUCE: &str = "ottla produce t --spool s --timeout 50s";
const CONSUME: &str = "ottla consume t --until end";

fn start() -> (Cluster, Shell) {
    let cluster = Cluster::builder().nodes(1).topic("t", 1).start();
    let shell = Shell::new(cluster.bootstrap_servers());
    (cluster, shell)
}

#[test]
fn the_program_keeps_its_input_its_arguments_and_its_exit_code() {
    let (_cluster, shell) = start();
    let program = r#"sh -c 'cat; echo "<$1> <$2>"; printf fatal >&2; exit 3' sh '' '~'"#;
    shell
        .check(&format!("echo input | {PRODUCE} --tee -- {program}; echo \" $?\""), "input\n<> <~>\nfatal 3");
    shell.check(&format!("{PRODUCE} -- sh -c 'sleep 9 & (sleep 0.3; echo last) & kill -9 $$'"), "[exit 137]");
    shell.check(CONSUME, "input\n<> <~>\nfatal\nlast");
    shell.check(&format!("{PRODUCE} -- ./absent"), "ottla: cannot run ./absent: [..]\n[exit 127]");
    shell.check(&format!("{PRODUCE} echo"), "ottla: --spool takes no files[..]\n  [..]\n[exit 2]");
}

#[test]
fn signals_reach_the_program_and_its_farewell_is_kept() {
    let (_cluster, shell) = start();
    let program = "sh -c 'trap \"echo reload; touch hup\" HUP; trap \"echo bye; exit 4\" TERM; touch up; while :; do sleep 0.1; done'";
    let script = format!(
        "{PRODUCE} -- {program} & eventually 'ls up'; kill -HUP $!; eventually 'ls hup'; kill $!; wait $!"
    );
    shell.check(&format!("{script}; echo $?; {CONSUME}"), "4\nreload\nbye");
}

#[test]
#[ignore = "needs util-linux's script: run .ci/check-ignored"]
fn with_a_terminal_the_program_gets_the_signals_of_other_processes() {
    let (_cluster, shell) = start();
    let program = r#"for it in INT QUIT WINCH TSTP TTIN TTOU CONT; do
        trap "echo $it; touch $it" $it; kill -$it $PPID; until [ -e $it ]; do sleep 0.1; done
    done"#;
    std::fs::write(shell.dir.path().join("program"), program).unwrap();
    shell.check(
        &format!("script -qec 'exec {PRODUCE} -- sh program' /dev/null; {CONSUME} | xargs"),
        "INT QUIT WINCH TSTP TTIN TTOU CONT",
    );
}

#[test]
#[ignore = "needs util-linux's script: run .ci/check-ignored"]
fn ctrl_z_stops_the_command_until_the_shell_continues_it() {
    let (_cluster, shell) = start();
    let program = "mkfifo gate; touch up; read line <gate; echo $line";
    let job = format!("set -m; {PRODUCE} -- sh program; echo $? >stopped; echo continued >gate & fg %1");
    std::fs::write(shell.dir.path().join("program"), program).unwrap();
    std::fs::write(shell.dir.path().join("job"), job).unwrap();
    let keys = r"(eventually 'ls up'; printf '\032'; eventually 'ls stopped')";
    shell.check(
        &format!("{keys} | script -qec 'bash job' /dev/null >screen; kill -l $(cat stopped); {CONSUME}"),
        "TSTP\ncontinued",
    );
}

#[test]
#[ignore = "needs util-linux's script: run .ci/check-ignored"]
fn a_program_that_suspends_its_job_stops_the_command_too() {
    let (_cluster, shell) = start();
    let job = format!("set -m; {PRODUCE} -- sh -c 'kill -TSTP 0; echo continued'; echo $? >stopped; fg %1");
    std::fs::write(shell.dir.path().join("job"), job).unwrap();
    shell.check(
        &format!("script -qec 'bash job' /dev/null >screen; kill -l $(cat stopped); {CONSUME}"),
        "TSTP\ncontinued",
    );
}

#[test]
#[ignore = "needs root with mount namespaces: run .ci/check-ignored"]
fn a_read_only_spool_is_sent_once_and_before_the_new_lines() {
    let (cluster, shell) = start();
    let outage = cluster.on_request(Filter::any(), Action::LoseRequest);
    shell.run("echo old | ottla produce t --spool s --timeout 100ms");
    outage.remove();
    let input = format!("(echo new; eventually '{CONSUME} | grep new'; echo last)");
    std::fs::write(shell.dir.path().join("inside"), format!("mount --bind -o ro s s && {PRODUCE} -q"))
        .unwrap();
    shell.check(&format!("{input} | unshare --mount sh inside >log 2>&1; {CONSUME}"), "old\nnew\nlast");
    shell.check("grep -c 'the next start sends them again' log", "1");
}

#[test]
fn no_failure_of_the_logging_stops_the_program() {
    let (_cluster, shell) = start();
    let warning = "ottla: warning: the lines go only to the standard output, [..]";
    shell.check(
        "touch file; ottla produce t --spool file/s -- seq 100000 2>log | wc -l; tail -1 log",
        &format!("100000\n{warning}"),
    );
    let crash = "ottla produce t --spool file/s -- echo fatal 2>log";
    shell.check(&format!("for i in {{1..20}}; do {crash}; done | grep -c fatal"), "20");
    // The logger is the other child of the program's parent.
    let logger = "until logger=$(pgrep -P $PPID -f -- --quiet\\$); do sleep 0.1; done";
    shell.check(
        &format!("{PRODUCE} -- sh -c '{logger}; kill -9 $logger; seq 500000' 2>log | tail -1"),
        "500000",
    );
    let program =
        format!("sh -c '{logger}; kill -STOP $logger; seq 900000; kill -CONT $logger; touch ended'");
    shell.check(
        &format!("{PRODUCE} --tee -- {program} 2>log | eventually 'ls ended'; grep -c 'too slow' log"),
        "1",
    );
}

#[test]
#[ignore = "needs root with PID namespaces: run .ci/check-ignored"]
fn as_process_1_it_reaps_orphans_and_keeps_the_last_line() {
    let (_cluster, shell) = start();
    let program =
        "sh -c '(true &); kill -WINCH 1; sleep 1; ps -e -o stat= | grep -c Z; echo fatal >&2; exit 1'";
    shell.check(
        &format!("unshare --pid --fork --mount-proc {PRODUCE} -- {program}; echo $?; {CONSUME}"),
        "1\n0\nfatal",
    );
}

#[test]
fn a_stack_trace_is_one_record() {
    let (_cluster, shell) = start();
    let script = format!(
        r"printf 'a\nError: b\n\tat c\nd' > log; {PRODUCE} -q --multiline <log; {PRODUCE} -q --multiline='^[^a]' <log"
    );
    shell.check(
        &format!(r"{script}; {CONSUME} -f '<%s>' | tr '\n\t' '|-'"),
        "<a><Error: b|-at c><d><a|Error: b|-at c|d>",
    );
}

#[test]
fn a_file_waits_for_a_full_spool() {
    let (cluster, shell) = start();
    let outage = cluster.on_request(Filter::any(), Action::LoseRequest);
    let produce = format!("seq -f %0999g 5000 > log; {PRODUCE} --spool-size 1MiB -o plain <log 2>errors");
    std::thread::scope(|scope| {
        scope.spawn(|| shell.check(&produce, "t\t5000\t0\t0"));
        shell.check("eventually 'grep \"lines wait\" errors'", "");
        outage.remove();
    });
    shell.check(&format!("{CONSUME} | cmp - log"), "");
}

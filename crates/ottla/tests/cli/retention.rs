//! Commands show the plan of a change that deletes records, and warn of settings that keep them for a missing group.

use ottla_testing_internal::TestBroker;

use super::{manners::on_terminal, shell::Shell};

const LOSS: &str = "warning: retention.ms=1 means 1 millisecond. Topic t loses all its 5 records. \
                    They can go at the broker's next check, within 5 minutes.[..]";
const REFUSED: &str = "ottla: nothing was changed\n  [..]? Confirm with --yes.\n[exit 6]";

/// The topic `t` has records, and `empty` has none.
fn start() -> (TestBroker, Shell) {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    shell.check("ottla topic create t empty -p 2 >/dev/null; seq 5 | ottla produce t >/dev/null 2>&1", "");
    (broker, shell)
}

#[test]
fn a_script_gets_the_plan_on_its_standard_error_and_needs_consent() {
    let (_broker, shell) = start();
    for change in ["topic alter t --set retention.ms=1", "config set -t t retention.ms=1"] {
        shell.check(&format!("ottla {change} >out"), &format!("{LOSS}\n{REFUSED}"));
        shell.check(
            &format!("ottla {change} --yes >out; cat out"),
            &format!("{LOSS}\nSet retention.ms to 1."),
        );
        shell.check(&format!("ottla {change} >out; ottla config unset -t t retention.ms >out"), "");
    }
    shell.check(
        "ottla config set -t empty retention.ms=1 >out; ottla config set -t t retention.ms=1h >out",
        "",
    );
    shell.check(
        "ottla config set -t t retention.bytes=1 cleanup.policy=compact,delete --yes >out",
        "warning: retention.bytes=1 means 1 byte a partition. Topic t loses all its 5 records. [..] Compaction keeps [..]",
    );
}

#[test]
fn a_queue_asks_too_and_counts_the_records_that_expire_before_the_next_check() {
    let (_broker, shell) = start();
    shell.check(
        "ottla queue create t --set retention.ms=4min",
        &format!(
            "warning: retention.ms=240000 means 4 minutes. Topic t loses all its 5 records. [..]\n{REFUSED}"
        ),
    );
    shell.check("ottla queue create new --set retention.ms=4min >out", "");
}

#[test]
fn a_terminal_is_asked_first() {
    let (_broker, shell) = start();
    let value = "ottla config get -t t retention.ms -o plain | cut -f2";
    for change in ["topic alter t --set retention.ms=1", "config set --all-brokers log.retention.ms=1"] {
        let output = on_terminal(&shell, r"\n", &format!("ottla {change}"));
        assert!(output.contains("Change the settings? [y/N] ") && output.ends_with("[exit 6]\n"), "{output}");
    }
    shell.check(value, "604800000");
    on_terminal(&shell, r"y\n", "ottla config set -t t retention.ms=2");
    shell.check(value, "2");
    on_terminal(&shell, "", "ottla config set -t t retention.ms=1 --yes");
    shell.check(value, "1");
}

#[test]
fn the_defaults_of_brokers_count_for_the_topics_that_inherit_them() {
    let (_broker, shell) = start();
    let check = |change: &str, warning| shell.check(&format!("ottla config {change} --yes >out"), warning);
    check("set --all-brokers log.retention.ms=1", LOSS);
    check("set -t t retention.ms=-1", "");
    check("unset -t t retention.ms", LOSS);
    check("set --all-brokers log.retention.paused=true", "");
    check("unset --all-brokers log.retention.paused", LOSS);
    check("set --all-brokers log.retention.ms=-1 log.retention.hours=1", "");
    check("unset --all-brokers log.retention.ms", "");
    check("set -t t retention.bytes=-1", "");
    check("set --all-brokers log.retention.bytes=1", "");
}

#[test]
fn a_plan_counts_the_old_records_of_a_batch_and_names_the_groups_that_lose_them() {
    let (_broker, shell) = start();
    shell.check(
        r#"ottla topic create o --set order.view=view -p 1 >out; now=$(date +%s)
        for hours in 50 49 48 0; do echo "{\"value\":\"v\",\"timestamp\":$((now - hours * 3600))000}"; done >in
        ottla produce o --json <in >out 2>&1; ottla queue create jobs --topic o >out 2>&1
        start() { ottla group reset-offsets $1 -t $2 --to $3 -y >out 2>&1; }
        start billing o 1; start audit view 2; start done o end"#,
        "",
    );
    let unread = "Groups that have not read them:";
    for (command, of_topic, of_view) in [
        ("alter o --set retention.ms=1d", "up to 3 of its 4 records[..]jobs (3), billing (2).", "audit (1)."),
        ("delete o", "all its 4 records[..]jobs (4), billing (3).", "audit (2)."),
        (
            "delete-records o --before 2 --view-before 3",
            "up to 2 of its 4 records[..]jobs (2), billing (1).",
            "audit (1).",
        ),
    ] {
        shell.check(
            &format!("ottla topic {command}"),
            &format!("warning: [..]Topic o loses {of_topic}\nwarning: [..]Topic view loses [..]{unread} {of_view}\n{REFUSED}"),
        );
    }
}

#[test]
fn a_plan_tells_what_waits_for_its_segment_and_what_the_built_in_retention_has_kept() {
    let (_broker, shell) = start();
    shell.check(
        r#"now=$(date +%s)
        write() { for hours in $2; do echo "{\"value\":\"v\",\"timestamp\":$((now - hours * 3600))000}"; done | ottla produce $1 --json >out 2>&1; }
        ottla topic create day old -p 1 >out; write day '12 8 0'; write old '300 0'"#,
        "",
    );
    for (change, loss) in [
        (
            "-t day retention.ms=2h",
            "day loses up to 2 of its 3 records. None go at the broker's next check, and 2 go later.",
        ),
        (
            "-t old retention.ms=7d",
            "old loses up to 1 of its 2 records. They can go at the broker's next check",
        ),
        ("--all-brokers log.retention.hours=240", "old loses up to 1 of its 2 records."),
    ] {
        shell.check(
            &format!("ottla config set {change}"),
            &format!("warning: [..] Topic {loss}[..]\n{REFUSED}"),
        );
    }
    shell.check("ottla config set -t day retention.ms=7d >out", "");
}

#[test]
fn a_terminal_is_asked_again_if_the_loss_has_grown() {
    let (_broker, shell) = start();
    // The answers come through a terminal, and the first one only after the question and a further record.
    let output = shell.run(
        "await() { for _ in $(seq 2000); do grep -qs \"$1\" seen && return; sleep 0.05; done; }
        { await y/N; echo 6 | ottla produce t >out 2>&1; echo y; await 'its 6 records'; echo n; await 'nothing was'; } |
            timeout 100 script -qec 'ottla topic delete t' /dev/null >seen; cat seen; ottla consume t --until end | wc -l",
    );
    assert!(output.contains("all its 5 records") && output.contains("The numbers have grown"), "{output}");
    assert_eq!(output.lines().last(), Some("6"));
}

#[test]
fn apply_names_the_records_that_go() {
    let (_broker, shell) = start();
    shell.check(
        r"printf '[topics.t]\nretention.ms = 1\n[topics.empty]\nretention.ms = 1' >f; ottla apply f --dry-run >out",
        &format!("{LOSS}\nChanges to make: 2. This was a dry run."),
    );
}

#[test]
fn an_awaited_group_without_offsets_gets_a_warning() {
    let (_broker, shell) = start();
    shell.run("ottla consume t --group billing --from beginning --count 5; ottla queue create q --topic t");
    shell.check(
        "ottla config set -t t retention.wait.for.groups=biling,billing,q >out",
        "warning: group biling has no offsets in topic t. [..] keeps all records. Did you mean billing?",
    );
    shell.check(
        "ottla topic create new --set retention.wait.for.groups=billing >out",
        "warning: group billing has no offsets in topic new. [..]",
    );
}

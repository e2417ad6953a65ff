//! The commands with ordered topics. Apache Kafka has none, so this is no transcript.

use ottla_testing_internal::TestBroker;

use super::shell::Shell;

#[test]
fn commands_know_a_topic_and_its_view() {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    for (script, expected) in [
        ("ottla topic create orders -p 3 --set order.view=all", "Created topic orders and its view all."),
        (
            "for p in 2 0 1; do echo $p | ottla produce orders -q -p $p; done; ottla consume orders --ordered --until end",
            "2\n0\n1",
        ),
        (
            "ottla topic describe orders 2>&1 >/dev/null",
            "Topic all is a read-only view with all records of orders in one order.",
        ),
        (
            "ottla topic describe all 2>&1 >/dev/null; ottla topic describe all orders 2>&1 >/dev/null | wc -l",
            "Topic all is a read-only view with all records of orders in one order.\n1",
        ),
        (
            "ottla topic alter orders --set retention.ms=-1 >/dev/null; ottla config get --topic all retention.ms -o plain | cut -f1,2",
            "retention.ms\t-1",
        ),
        ("ottla consume orders --ordered -g audit -n 3", "2\n0\n1"),
        (
            "ottla topic delete-records orders -p 2 --before end --yes 2>&1 | grep -c -e '--view-before.* the view all' || true",
            "1",
        ),
        (
            "ottla topic delete-records orders -p 2 --before end --view-before 1 --yes",
            "Partition 2 starts at offset 1 now.\nThe view all starts at offset 1 now.",
        ),
        ("ottla consume orders --ordered --until end", "0\n1"),
        (
            "ottla topic delete-records orders --before end",
            "warning: Topic all loses all its 2 records at once.\nwarning: Topic orders loses all its 2 records at once.\n\
             ottla: nothing was changed\n  Delete these records? [..]\n[exit 6]",
        ),
        (
            "ottla topic delete-records orders --before end --yes >/dev/null; ottla consume all --until end | wc -l",
            "0",
        ),
        (
            "ottla topic delete orders",
            "warning: Topic all loses no records.\nwarning: Topic orders loses no records.\n\
             ottla: nothing was changed\n  Delete orders, all with all records? [..]\n[exit 6]",
        ),
        (
            "ottla topic create plain >/dev/null; ottla consume plain --ordered",
            "ottla: topic plain has no view\n[..]\n[exit 2]",
        ),
        (
            "ottla topic alter plain --set order.view=late",
            "[..]a topic gets its view when it is created[..]\n[..]\n[exit 2]",
        ),
    ] {
        shell.check(script, expected);
    }
}

#[test]
fn a_tombstone_reaches_the_view_in_a_backup_and_after_the_maximum_lag() {
    let data = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(data.path(), &[]);
    let shell = Shell::new(broker.address());
    shell.check(
        "ottla topic create people -p 2 --set cleanup.policy=compact --set order.view=all >/dev/null
         printf 'ana:secret_\\nbo:old_\\nbo:new_\\nana:NULL\\n' | ottla produce people -q -p 1 -K: --null NULL",
        "",
    );
    drop(broker);
    let from = data.path().display();
    let script = format!(
        "ottla storage backup copy --data '{from}' >/dev/null; grep -rahoE '(secret|old)_' copy | sort -u"
    );
    shell.check(&script, "old_");

    let broker = TestBroker::in_directory(data.path(), &["log.cleaner.backoff.ms=10"]);
    Shell::new(broker.address()).check(
        "ottla topic alter people --set max.compaction.lag.ms=1 >/dev/null
         eventually 'ottla consume all --until end | wc -l | grep -x 3'
         ottla consume all -K: --null NULL --until end",
        "bo:old_\nbo:new_\nana:NULL",
    );
}

#[test]
fn commands_know_the_settings_that_a_topic_lists_only_if_it_has_them() {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    shell.check(
        "ottla topic create t; ottla config get -t t --all | grep -c confluent || true",
        "Created topic t.\n0",
    );
    shell.check(
        "ottla config get -t t confluent.key.schema.validation -o plain",
        "[..]validation\tfalse\tdefault",
    );
    shell.check("ottla config unset -t t schedule.target", "Unset schedule.target.");
    shell.check(
        "ottla config set -t t errors.deadletterqueue.group.enable=yes",
        "[..]must be true or false\n[..]\n[exit 2]",
    );
}

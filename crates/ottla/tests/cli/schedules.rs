//! Delays, the partitions of scheduled jobs, `ottla queue waiting` and `ottla queue cancel`.

use ottla_testing_internal::TestBroker;

use super::shell::Shell;

/// `later` has a schedule for `now`. `values` prints the waiting jobs.
const SETUP: &str = r#"ottla topic create now -p 4 >out; ottla topic create later -p 4 --set schedule.target=now >out
after() { ottla produce later -q -K : -H deliver-after="$@"; }
values() { ottla queue waiting later -o plain "$@" | cut -f 6 | xargs; }
"#;

#[track_caller]
fn check(settings: &[&str], script: &str, expected: &str) {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), settings);
    Shell::new(broker.address()).check(&[SETUP, script].concat(), expected);
}

#[test]
fn a_delay_counts_from_now_and_a_bare_number_is_refused() {
    check(
        &[],
        "begun=$(date +%s); echo k:week | after 7d -H deliver-at=0; echo k:soon | after 50ms; ottla consume now -n 1
        due=$(ottla queue waiting later -o plain | cut -f 1); echo $(( (due / 1000 - begun) / 3600 ))
        echo k:x | after 60 >out 2>&1; grep -o -m 1 'no delay with a unit' out
        echo x | ottla produce later -H deliver-at=604800000 >out 2>&1; grep -o -m 1 'the year 1989' out",
        "soon\n168\nno delay with a unit\nthe year 1989",
    );
}

#[test]
fn a_delay_for_a_topic_without_a_schedule_gets_one_warning() {
    check(
        &[],
        "for topic in later now; do seq 3 | ottla produce $topic -q -H deliver-after=1h; done",
        "ottla: warning: the header deliver-after delays nothing, because topic now has no schedule.target. [..]",
    );
}

#[test]
fn the_jobs_of_a_protected_topic_are_cancelled_only_by_key() {
    check(
        &[],
        "ottla config set --topic later deletion.protection.enable=true >out; echo a:1 | after 1h; echo b:2 | after 2h
        ottla queue cancel later --all --yes 2>&1 | grep -o 'is protected'; ottla queue cancel later -k a; values",
        "is protected\nCancelled 1 job of later.\n2",
    );
}

#[test]
fn jobs_are_cancelled_by_key_or_with_their_topic() {
    check(
        &[],
        r"echo a:3 | after 3h; echo b:2 | after 2h; echo a:1 | after 1h; printf '\377:4\n' | after 4h; values; values -k a
        ottla queue cancel later 2>out; echo $?; ottla queue cancel later -k a; ottla queue cancel later --key-base64 /w==; values
        ottla topic delete later 2>&1 | grep cancels; values; ottla topic delete later --yes 2>&1; ottla queue waiting later 2>&1 | head -1 || true",
        "1 2 3 4\n1 3\n2\nCancelled 2 jobs of later.\nCancelled 1 job of later.\n2
warning: Deleting topic later cancels its scheduled records, so they never arrive. Waiting records: 1.\n2
warning: Deleting topic later cancels its scheduled records, so they never arrive. Waiting records: 1.
Deleted topic later.
ottla: there is no topic later with a schedule.target, and no scheduled record comes from there",
    );
}

#[test]
fn pages_have_each_job_once_although_all_are_due_together() {
    check(
        &[],
        "seq 2600 | sed 's/.*/&:&/' | ottla produce later -q -K : -H deliver-at=4102444800
        cmp <(values -n 9999 | tr ' ' '\n' | sort -n) <(seq 2600); values -k 2600; values -n 501 2>out | wc -w; cat out",
        "2600\n501\nThe topic has 2600 waiting jobs. --count shows more.",
    );
}

#[test]
fn a_cancellation_overlooks_no_job_behind_an_open_transaction() {
    check(
        &[],
        "echo a:copied | after 1h -p 0
        mkfifo input; ottla produce later -p 0 --transactional-id t <input >out 2>&1 & exec 3>input
        echo open >&3; ottla consume later -p 0 --from 1 -n 1 -X isolation.level=read_uncommitted; echo b:behind | after 0 -p 0
        ottla queue cancel later -k a; ottla queue cancel later -k b 2>&1; ottla queue cancel later --all --yes
        exec 3>&-; wait; echo b:new | after 0 -p 0; ottla consume now -n 1; ottla consume now --until end",
        "open\nCancelled 1 job of later.
ottla: records may still be waiting: the schedule has not read offset 2 of partition 0 yet, because a transaction is open; try again. Cancelled so far: 0
Cancelled 2 jobs of later.\nnew\nnew",
    );
}

#[test]
fn cancelling_all_frees_a_full_schedule_with_its_unread_jobs() {
    check(
        &["queue.waiting.bytes=1"],
        "ottla topic create held -p 1 >out; seq 3 | ottla produce held -q; eventually '! echo a:1 | after 1h'
        ottla config set --topic held schedule.target=now >out; ottla queue waiting held 2>&1; ottla queue cancel held --all --yes
        ottla queue cancel later --all --yes >out; eventually 'echo new | ottla produce held'
        ottla consume now -n 1; ottla consume now --until end",
        "ottla: the list may be incomplete: the schedule has not read offset 0 of partition 0 yet, because the waiting records have reached queue.waiting.bytes
Cancelled 3 jobs of held.\nnew\nnew",
    );
}

#[test]
fn jobs_without_a_key_spread_evenly_between_markers() {
    check(
        &[],
        "ottla config set --topic later schedule.keep.partition=false >out
        for job in $(seq 8); do echo x | ottla produce later -q -p 0 --transactional-id t; done
        ottla consume now -n 8 -f '%p\n' | sort | xargs",
        "0 0 1 1 2 2 3 3",
    );
}

#[test]
fn jobs_keep_their_partitions_while_the_target_has_equally_many() {
    check(
        &[],
        "for p in 0 1 2 3; do echo k:$p | after 0 -p $p; done; ottla consume now -n 4 -f '%p=%s\n' | sort | xargs
        ottla topic add-partitions now 1 >out; for p in 0 1 2 3; do echo k:grown | after 0 -p $p; done
        ottla consume now -n 8 -f '%p=%s\n' | grep grown | uniq | wc -l",
        "0=0 1=1 2=2 3=3\n1",
    );
}

#[test]
fn jobs_keep_their_partitions_also_when_the_target_is_corrected() {
    check(
        &[],
        "ottla config set --topic later schedule.keep.partition=true schedule.target=typo >out
        for p in 0 1; do echo k:$p | after 0 -p $p; done; values | wc -w; ottla config set --topic later schedule.target=now >out
        for p in 2 3; do echo k:$p | after 0 -p $p; done; ottla consume now -n 4 -f '%p=%s\n' | sort | xargs",
        "2\n0=0 1=1 2=2 3=3",
    );
}

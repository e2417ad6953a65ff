//! A target with other records, and a source that has lost some.

use super::*;

#[test]
fn a_target_with_other_records_is_left_alone() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "seq 3 | from produce t -q; once; echo stranger | to produce t -q; once; seq 4 9 | from produce t -q; once
        records to t | xargs; mirror switch",
        "problem: partition 0 of topic t is not copied, because the target has records that the source lacks.[..]
problem: partition 0 of topic t is not copied, because source and target differ at offset 3.[..]
1 2 3 stranger
ottla: partition 0 of topic t is not copied[..]
[exit 1]",
    );
    pair.check(
        "start; eventually 'grep differ log'; to topic delete t --yes; eventually 'mirror status'; same t",
        "Deleted topic t.\n9",
    );
}

#[test]
fn an_unrelated_topic_keeps_its_settings_partitions_and_permissions() {
    let (_brokers, pair) = two_brokers(&ACLS);
    pair.check("{ from topic alter t --partitions 3 --set retention.ms=77777; from acl add --user a --operation read --topic t; to topic create t -p 1; } >out
        echo own | to produce t -q; once
        to topic list -o plain | cut -f 2; to config get --topic t retention.ms -o plain | cut -f 2; to acl list -o json",
"problem: [..]\n1\n604800000\n[]");
}

#[test]
fn an_ordered_topic_and_its_view_are_conflicts_in_the_target() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "{ from topic create o v -p 1; to topic create o -p 1 --set order.view=v; } >out
        for topic in t o v; do echo a | from produce $topic -q; done
        mirror run --until-equal >log 2>&1; echo $?; grep ^problem log | sort -u; same t",
        "6\nproblem: [..] is an ordered topic, [..]\nproblem: [..] is the read-only view [..]\n1",
    );
}

#[test]
fn a_schedule_on_both_sides_is_a_conflict_and_a_topic_for_dead_letters_stays_one() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "{ from topic create later --set schedule.target=t; to topic create later new --set schedule.target=t
        from topic create new; from topic create dlq.t --set errors.deadletterqueue.group.enable=true; } >out
        echo a | from produce later -q; eventually 'records from t | grep a'
        mirror run --until-equal >log 2>&1; echo $?; grep ^problem log | sort -u; records to later; same t
        to config get --topic dlq.t errors.deadletterqueue.group.enable -o plain",
        "6\nproblem: [..] of topic later is not copied, [..] schedule.target too[..]\n1\n[..]enable\ttrue\ttopic",
    );
}

#[test]
fn missed_records_and_a_new_source_topic_are_noticed_after_a_restart() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check("seq 5 | from produce t -q; once; seq 5 | from produce t -q; commit from early 2; commit from late 9
        from topic delete-records t --before 8 --yes >out 2>&1
        for command in 'run --until-equal' 'switch --quiet-for 1ms' 'switch-group early' 'switch-group late'; do mirror $command >out 2>&1; echo $? $(grep ^ottla out); done
        mirror status -o plain 2>err; echo $?; mirror switch --quiet-for 1ms --accept-loss 2>&1 | tail -1
        mirror status --accept-loss >out
        (start; eventually 'grep ^Caught log'; trap - EXIT; kill $pid; wait); grep -c equal log; grep -m1 ^Caught log
        { to topic delete-records t --before 10 --yes; from topic delete t --yes; from topic create t -p 1; } >out
        seq 15 | from produce t -q; once; to group delete ottla-mirror --yes >out; once",
"6 ottla: the target lacks 3 offsets of partition 0 of topic t, which the source deleted before they were copied
6 ottla: the target lacks 3 offsets[..]
6 ottla: the target lacks 3 offsets[..]
0
t\tt\t1\t0\tincomplete\n6
The target has everything that the source still has, but see the warnings above.[..]
warning: partition 0 of topic t: the source deleted 3 offsets before they were copied
0
Caught up, but incomplete: offsets lost 3, topics 1, [..]
problem: [..] the target has the copy of another topic.[..]
problem: [..] nothing shows that the target is a copy.[..]
[exit 1]");
}

#[test]
fn a_source_that_has_lost_records_stays_a_conflict() {
    let (from, to) = (Cluster::builder().topic("t", 1).start(), Cluster::builder().topic("t", 1).start());
    let pair = Pair::new(from.bootstrap_servers(), to.bootstrap_servers());
    for value in ["a", "b", "c"] {
        from.append("t", 0, &[record(value)]);
    }
    std::thread::scope(|scope| {
        scope.spawn(|| pair.check("start; eventually 'grep \"has lost\" log'", ""));
        to.wait_for_records("t", 0, 3);
        from.truncate("t", 0, 1);
        from.move_leader("t", 0, from.leader("t", 0).0.unwrap());
        from.append("t", 0, &["x", "y", "z"].map(record));
    });
    pair.check("once", "problem: [..] the source has lost records.[..]\n[exit 1]");
}

#[test]
fn a_source_that_was_truncated_and_has_grown_while_the_mirror_was_stopped_is_a_conflict() {
    for markers in [0, 1] {
        let (from, to) = (Cluster::builder().topic("t", 1).start(), Cluster::builder().start());
        let pair = Pair::new(from.bootstrap_servers(), to.bootstrap_servers());
        let append = |value| {
            from.append("t", 0, &[record(value)]);
            (0..markers).for_each(|_| from.append_commit_marker("t", 0));
        };
        append("lost");
        pair.check("once; mirror status >out", "");
        from.truncate("t", 0, 0);
        append("new");
        append("later");
        pair.check("once; records to t", "problem: [..] the source has lost records.[..]\nlost");
    }
}

#[test]
fn a_mirror_that_has_copied_nothing_since_its_start_notices_a_truncation() {
    let (from, to) = (Cluster::builder().topic("t", 1).start(), Cluster::builder().start());
    let pair = Pair::new(from.bootstrap_servers(), to.bootstrap_servers());
    let count = |side: &Cluster, api| side.counts().requests[&api];
    from.append("t", 0, &[record("lost")]);
    pair.check("once", "");
    let commits = count(&to, ApiKey::OFFSET_COMMIT);
    std::thread::scope(|scope| {
        scope.spawn(|| pair.check("start; eventually 'grep \"has lost\" log'; records to t", "lost"));
        // The mirror compares, commits, and then fetches.
        assert!(eventually(|| count(&to, ApiKey::OFFSET_COMMIT) > commits));
        let fetches = count(&from, ApiKey::FETCH);
        assert!(eventually(|| count(&from, ApiKey::FETCH) > fetches + 2));
        from.truncate("t", 0, 0);
        from.move_leader("t", 0, from.leader("t", 0).0.unwrap());
        from.append("t", 0, &["new", "later"].map(record));
    });
}

#[test]
fn a_truncation_is_noticed_although_the_last_record_is_equal_again() {
    let (from, to) = (Cluster::builder().topic("t", 1).start(), Cluster::builder().start());
    let pair = Pair::new(from.bootstrap_servers(), to.bootstrap_servers());
    from.append("t", 0, &["lost", "tick"].map(record));
    pair.check("once", "");
    from.truncate("t", 0, 0);
    from.append("t", 0, &["new", "tick"].map(record));
    pair.check("once", "problem: [..] the source has lost records.[..]\n[exit 1]");
}

#[test]
fn another_producer_in_another_kafka_is_a_conflict() {
    let conflict = "problem: [..] the target has a record at offset 3 that the source lacks.[..]--accept-other-producers[..]";
    for (script, expected) in [
        ("once; echo stranger | to produce t -q; echo 4 | from produce t -q; once", "1 2 3 stranger"),
        (
            "start; eventually 'mirror status'; echo stranger | to produce t -q; echo 4 | from produce t -q
            eventually 'grep lacks log'; grep -m 1 ^problem log; kill $pid; wait $pid; trap - EXIT",
            "1 2 3 stranger 4",
        ),
    ] {
        let (from, to) = (source(&[]), Cluster::builder().start());
        Pair::new(from.address(), to.bootstrap_servers()).check(
            &format!(
                "from topic create t -p 1 >out; seq 3 | from produce t -q; {script}
                mirror status -o plain 2>out | cut -f 5; records to t | xargs
                echo 5 | from produce t -q; once --accept-other-producers; records to t | tail -2 | xargs"
            ),
            &format!("{conflict}\nconflict\n{expected}\n4 5"),
        );
    }
}

#[test]
fn copies_behind_the_saved_progress_are_no_conflict() {
    let (from, to) = (Cluster::builder().topic("t", 1).start(), Cluster::builder().start());
    let pair = Pair::new(from.bootstrap_servers(), to.bootstrap_servers());
    from.append("t", 0, &[record("a")]);
    pair.check("once", "");
    for value in ["b", "c", "d"] {
        (0..5).for_each(|_| from.append_commit_marker("t", 0));
        from.append("t", 0, &[record(value)]);
    }
    // Two runs have crashed, and an old request has arrived late.
    to.append("t", 0, &["b", "b", "c", "a"].map(record));
    pair.check("once; grep 'source lacks' log; records to t | xargs", "a b b c a b c d");

    // The source has deleted the original since.
    let deleted = from.append("t", 0, &[record("e")]);
    to.append("t", 0, &[record("e")]);
    from.append("t", 0, &[record("f")]);
    from.set_log_start("t", 0, deleted + 1);
    pair.check(
        "once; grep 'source lacks' log",
        "warning: [..] at offset 8 that the source lacks. Either [..]",
    );
}

#[test]
fn a_topic_that_was_compacted_earlier_is_no_conflict() {
    let (from, to) = (Cluster::builder().topic("t", 1).start(), TestBroker::start(&[]));
    let pair = Pair::new(from.bootstrap_servers(), to.address());
    from.append("t", 0, &[record("a")]);
    from.append("t", 0, &["b", "c", "d"].map(record));
    from.append("t", 0, &[record("e")]);
    pair.check("once", "");
    from.truncate("t", 0, 1);
    from.append_compacted("t", 0, &[record("c")], 1);
    from.append("t", 0, &["e", "f"].map(record));
    pair.check("once; records to t | xargs", "a b c d e f");
}

#[test]
fn a_record_in_place_of_a_last_marker_is_a_conflict_in_a_compacted_topic() {
    for markers in [1, 2] {
        let (from, to) = (Cluster::builder().start(), TestBroker::start(&[]));
        let pair = Pair::new(from.bootstrap_servers(), to.address());
        from.create_topic_with("t", 1, &[("cleanup.policy", "compact")]);
        from.append("t", 0, &[record("a")]);
        (0..markers).for_each(|_| from.append_commit_marker("t", 0));
        pair.check("once; to group delete ottla-mirror --yes >out", "");
        from.truncate("t", 0, 1);
        from.append("t", 0, &[record("b")]);
        from.append_commit_marker("t", 0);
        pair.check("once", "problem: [..] source and target differ at offset 1.[..]\n[exit 1]");
    }
}

//! `ottla mirror`. The cluster of `ottla-testing` stands for a Kafka that is not Ottla.

use ottla_kafka::{ListenerSecurity, SaslMechanism};
use ottla_protocol::messages::{
    add_offsets_to_txn::AddOffsetsToTxnRequest,
    end_txn::EndTxnRequest,
    init_producer_id::{COPIED_IDS, CopiedId, InitProducerIdRequest},
    share_group_heartbeat::ShareGroupHeartbeatRequest,
};
use ottla_server::{Rule, Server};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_sweep::sample_or_full;
use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter, NewRecord};
use ottla_testing_internal::{Setup, TestBroker, eventually};

use super::shell::Shell;

const ACLS: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
];

/// `from` and `to` run a command for one side. `start` runs a mirror until the script ends.
const FUNCTIONS: &str = r#"
from() { ottla "$@" -b $FROM; }
to() { ottla "$@" -b $TO; }
mirror() { ottla mirror "$@" --from $FROM --to $TO; }
start() { ottla mirror run "$@" --from $FROM --to $TO >log 2>&1 & pid=$!; trap 'kill $pid' EXIT; }
once() { mirror run --until-equal "$@" >log 2>&1 || { grep ^problem log; false; }; }
records() { $1 consume $2 --read-committed --until end "${@:3}"; }
same() { cmp <(records from $1 -o json | sort) <(records to $1 -o json | sort) && records to $1 | wc -l; }
commit() { $1 group reset-offsets $2 --topic t --to $3 --yes >out 2>&1 || cat out; }
acls() { to acl list -o plain 2>err | grep -v mirror-notes | cut -f 1,5 | sort | xargs; }
rest() { records to t -g $1 | xargs; }
"#;

struct Pair(Shell, String);

impl Pair {
    fn new(from: impl ToString, to: impl ToString) -> Self {
        Self(Shell::new("127.0.0.1:1"), format!("FROM={} TO={}{FUNCTIONS}", from.to_string(), to.to_string()))
    }

    #[track_caller]
    fn check(&self, script: &str, expected: &str) {
        self.0.check(&format!("{}{script}", self.1), expected);
    }
}

/// A broker with other ids than the usual one.
fn source(settings: &[&str]) -> TestBroker {
    TestBroker::over(
        MemoryStorage::new(MemoryOptions::default()),
        &Setup { settings, seed: 2, ..Setup::default() },
    )
}

/// Two brokers. The source has the topic `t` with one partition.
fn two_brokers(settings: &[&str]) -> (impl Sized + use<>, Pair) {
    let (from, to) = (source(settings), TestBroker::start(settings));
    let pair = Pair::new(from.address(), to.address());
    pair.check("from topic create t -p 1", "Created topic t.");
    ((from, to), pair)
}

fn record(value: &str) -> NewRecord<'_> {
    NewRecord { key: Some(value.as_bytes()), value: Some(value.as_bytes()), ..NewRecord::default() }
}

#[test]
fn records_keep_offsets_times_and_headers_on_the_disk() {
    let (from, dir) = (source(&[]), tempfile::tempdir().unwrap());
    let to = TestBroker::in_directory(dir.path(), &[]);
    let large = sample_or_full(600, 6000);
    let total = 5 * 300 - 3 * 7 + large;
    Pair::new(from.address(), to.address()).check(
        &format!("from topic create t -p 3 >/dev/null; from config set --topic t message.timestamp.type=LogAppendTime >/dev/null
        for codec in gzip snappy lz4 zstd none; do seq -f %g:value 300 | from produce t -K : -H a=b -z $codec -q; done
        from topic delete-records t --before 7 --yes >/dev/null
        seq -f %01000g {large} | from produce t -q --transactional-id large
        once; same t; records to t --from 1h | wc -l"),
        &format!("{total}\n{total}"),
    );
    drop(to);
    let to = TestBroker::in_directory(dir.path(), &[]);
    Pair::new(from.address(), to.address()).check(
        "echo more | from produce t -q; mirror status; once; same t; mirror status -o plain",
        &format!("TOPIC  TARGET  PARTITIONS  LAG  STATE\nt      t                3    1  behind\n{}\nt\tt\t3\t0\tequal", total + 1),
    );
}

#[test]
fn only_committed_transactions_arrive_and_an_open_one_delays_the_switch() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "start; echo first | from produce t --transactional-id a -q
        mkfifo input; ottla produce t -b $FROM --transactional-id a <input >/dev/null 2>&1 & open=$!; exec 3>input
        echo aborted >&3; from consume t --from 2 -n 1 -X isolation.level=read_uncommitted; echo last | from produce t -q
        eventually 'mirror switch --wait 1ms 2>out; grep \"open transaction\" out'; cat out
        kill $open; wait $open; mirror switch --quiet-for 1ms 2>&1 | tail -1
        echo new | to produce t -q; to consume t --until end -f '%o %s\n'",
        "aborted
ottla: not switched: partition 0 of topic t has an open transaction in the source: transactional id \"a\", from offset 2
The target has everything. Stop the mirror, and start the clients in the target.
0 first\n3 last\n5 new",
    );
}

#[test]
fn gaps_stay_even_if_they_are_longer_than_a_segment() {
    let (from, dir) = (Cluster::builder().topic("t", 1).start(), tempfile::tempdir().unwrap());
    from.append_compacted("t", 0, &[record("a"), record("b")], 3);
    for _ in 0..40_000 {
        from.append_compacted("t", 0, &[record("c")], u16::MAX);
    }
    let last = from.append_compacted("t", 0, &[record("d")], 1);
    for (start, name, count) in [(0, "t", 40_003), (last, "late", 1)] {
        from.set_log_start("t", 0, start);
        let to = TestBroker::in_directory(dir.path(), &[]);
        Pair::new(from.bootstrap_servers(), to.address()).check(
            &format!("once --rename t={name}; records to {name} -f '%o %s\n' >copy; records from t -f '%o %s\n' | cmp - copy; wc -l <copy"),
            &count.to_string(),
        );
    }
    Shell::new("").check(&format!("ottla storage check {} >/dev/null", dir.path().display()), "");
}

#[test]
fn a_killed_mirror_copies_nothing_twice() {
    let (_brokers, pair) = two_brokers(&[]);
    let turns = sample_or_full(2, 5);
    pair.check(
        &format!("for turn in $(seq {turns}); do start; seq -f $turn%0500g 4000 | from produce t -q; disown $pid; kill -9 $pid; done
        trap - EXIT; once; same t"),
        &(turns * 4000).to_string(),
    );
}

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

#[test]
fn retention_and_cleanup_policy_change_in_one_step() {
    let (from, to) = (source(&[]), Cluster::builder().start());
    let pair = Pair::new(from.address(), to.bootstrap_servers());
    let changes = || to.counts().requests[&ApiKey::INCREMENTAL_ALTER_CONFIGS];
    let shown =
        r"to config get --topic t -o plain | grep -P '^(cleanup.policy|retention.ms)\t' | cut -f 2 | xargs";
    pair.check("from topic create t -p 1 --set cleanup.policy=compact --set retention.ms=77777 >out; start; eventually 'grep equal log'", "");
    let before = changes();
    to.on_request(
        Filter::api(ApiKey::INCREMENTAL_ALTER_CONFIGS).times(1),
        Action::Fail(ErrorCode::POLICY_VIOLATION),
    );
    pair.check(
        &format!("rm log; from config set --topic t cleanup.policy=delete retention.ms=-1 >out; start; eventually 'grep equal log'; {shown}"),
        "delete -1",
    );
    // The refused request, and one for the required settings.
    assert_eq!(changes() - before, 2);
}

#[test]
fn an_ordinary_user_copies_what_its_permissions_allow() {
    let secured = |seed| {
        let setup = Setup {
            settings: &[ACLS[0], "super.users=User:admin"],
            security: ListenerSecurity { mechanisms: vec![SaslMechanism::Plain], ..Default::default() },
            users: &[("admin", "secret"), ("reader", "secret"), ("writer", "secret")],
            seed,
            ..Setup::default()
        };
        TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup)
    };
    let (from, to) = (secured(1), secured(2));
    Pair::new(from.address(), to.address()).check(
        r#"for user in admin reader writer; do
            printf '%s\n' security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN sasl.username=$user sasl.password=secret >$user
        done
        from() { ottla "$@" -b $FROM -F admin; }; to() { ottla "$@" -b $TO -F admin; }
        users='--from-properties reader --to-properties writer'
        { from topic create a t -p 1
        from acl add --user reader --operation read --topic '*'; from acl add --user reader --operation describe --group '*'
        to acl add --user writer --operation create,write,alter,alter-configs --topic '*'; to acl add --user writer --operation read --topic t --group '*'; } >out
        echo 0 | from produce a -q; seq 3 | from produce t -q; commit from g 1

        # The user may not read the settings of the topics, so their lag is unknown.
        start $users; eventually 'grep "lag " log'; kill $pid; wait $pid; grep -o -m 1 -e 'no topic of' -e 'lag [a-z0-9]*' log
        for command in status 'run --until-equal'; do mirror $command $users >out 2>&1 || echo $? $(tail -1 out); done
        from acl add --user reader --operation describe-configs --topic '*' >out

        # The user may not commit the progress of topic a.
        start $users; eventually 'records to t | grep 3'; grep -m 1 ^problem log; records to a | wc -l
        to acl add --user writer --operation read --topic a >out; eventually "mirror status $users"; kill $pid; wait $pid; same a

        # Now it finds ACLs in the source, but may not create them.
        { from acl add --user reader --operation describe --cluster; from topic create new -p 1; } >out
        echo 4 | from produce t -q; commit from g 2
        start $users; eventually 'records to t | grep 4 && to group list -o plain | cut -f 1,5 | grep -x g.2'
        grep -m 1 ^problem log; to topic list -o plain | cut -f 1 | xargs
        to acl add --user writer --operation alter --cluster >out; eventually "mirror status $users"
        echo 5 | from produce t -q --transactional-id x
        for command in 'switch --quiet-for 1ms' 'switch-group g'; do mirror $command $users >out 2>&1; echo $? $(grep ^ottla out); done
        ids() { mirror switch $users --quiet-for 1ms --accept-missing-settings >out 2>&1; grep -i -m 1 'transactional ids' out; }
        ids; from acl add --user reader --operation describe --transactional-id '*' >out
        ids; to acl add --user writer --operation write --transactional-id x >out
        ids; grep 'settings of groups' out; tail -1 out"#,
        "lag unknown
1 ottla: cannot describe any selected topic; see the problems above
1 ottla: cannot describe any selected topic; see the problems above
problem: target: [..] topic a [..]TOPIC_AUTHORIZATION_FAILED[..]
0
1
problem: cannot copy the ACLs[..]
a t
7 ottla: settings of groups may be missing in the target: source: [..]
7 ottla: settings of groups may be missing in the target: source: [..]
warning: transactional ids cannot be copied (source: [..] Describe [..]
warning: transactional ids cannot be copied (target: [..]TRANSACTIONAL_ID_AUTHORIZATION_FAILED[..]
Transactional ids copied: 1
warning: settings of groups may be missing in the target: source: [..]GROUP_AUTHORIZATION_FAILED[..]
The target has everything, but see the warnings above.[..]",
    );
}

#[test]
fn a_switch_lets_no_group_skip_records() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check("seq 0 9 | from produce t -q; commit from g 8; once; commit from g 6; mirror switch --quiet-for 1ms 2>&1 | grep ^ottla
        to group delete g --yes >out; mirror switch-group g; rest g; commit to g 4; once; rest g",
"ottla: group g is ahead in the target\nGroup g can start in the target.\n6 7 8 9\n4 5 6 7 8 9");
}

#[test]
fn a_second_switch_rewinds_no_group() {
    let (_brokers, pair) = two_brokers(&[]);
    let script = "commit from g 2; once; for group in g q; do mirror switch-group $group; done
        to consume t -g g -n 1; to consume t --share q -n 1
        for group in g q; do mirror switch-group $group 2>&1 | grep ^ottla; done; rest g; starts";
    pair.check(
        &[QUEUE, script].concat(),
        "Group g can start in the target.\nGroup q can start in the target.\n3\n3
ottla: group g has run in the target\nottla: group q is ahead in the target\n4 5\n3",
    );
}

#[test]
fn topics_partitions_and_settings_follow_the_source() {
    let (from, to) = (source(&["log.retention.ms=-1"]), TestBroker::start(&[]));
    Pair::new(from.address(), to.address()).check(
        r"from topic create a1 a2 b -p 1 >/dev/null; start --topics 'a.*' --exclude a2 --rename 'a(.)=n$1_copy'
        has() { to config get --topic n1_copy -o plain | grep -P ^$1\\t$2; }
        from config set --topic a1 segment.ms=7777777 >/dev/null; eventually 'has segment.ms 7777777 && has retention.ms -1'
        { from config unset --topic a1 segment.ms; from topic alter a1 --partitions 2; from topic create a3 -p 3; } >/dev/null
        echo x | from produce a1 -p 1 -q
        eventually '! has segment.ms 7777777 && records to n1_copy | grep x && to topic describe n3_copy'
        to topic list -o plain | cut -f 1,2",
        "n1_copy\t2\nn3_copy\t3",
    );
}

#[test]
fn groups_follow_the_source_until_they_have_moved() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        r"seq 0 9 | from produce t -q; commit from moved 2; commit from reset 8; commit from private 1; start --exclude-groups private
        lags() { to group list -o plain | grep -v ottla-mirror | cut -f 1,5 | xargs; }
        eventually 'lags | grep -x moved.8.reset.2'; mirror switch-group moved; to consume t -g moved -n 3 | xargs
        commit from moved 1; commit from reset 6; eventually 'lags | grep reset.4'
        mirror switch --exclude-groups private --quiet-for 1ms 2>&1 | grep ^warning; lags
        ottla consume t -g reset -b $FROM -q >read & eventually 'grep 9 read'; mirror switch-group reset --wait 1ms; kill $!",
        "Group moved can start in the target.
2 3 4
warning: group moved has run in the target, and keeps its offsets there[..]
moved 5 reset 4
ottla: not switched: group reset has members in the source; stop them",
    );
}

#[test]
fn groups_continue_at_the_right_record_in_another_kafka() {
    let (from, to) = (source(&[]), Cluster::builder().nodes(3).start());
    let pair = Pair::new(from.address(), to.bootstrap_servers());
    pair.check("from topic create t -p 1 >out; for value in a b c d; do echo $value | from produce t -q --transactional-id x; done
        commit from early 2; commit from late 5; once; echo e | from produce t -q
        once; rest early; rest late; rest new", "b c d e\nd e\na b c d e");
    pair.check(
        "from topic delete t --yes >out; from topic create t -p 1 >out; once",
        "problem: [..] because the target has the copy of another topic.[..]\n[exit 1]",
    );
}

#[test]
fn a_switch_asks_only_about_a_group_that_is_surely_ahead() {
    let (from, to) = (source(&[]), Cluster::builder().start());
    // After the deletion, the switch counts too few records before the group's offset.
    Pair::new(from.address(), to.bootstrap_servers()).check(
        "from topic create t -p 1 >out; seq 0 9 | from produce t -q --transactional-id x; echo 10 | from produce t -q
        commit from g 8; once; from topic delete-records t --before 2 --yes >out
        switch() { mirror switch --quiet-for 1ms >out 2>&1; grep -E '^(ottla|The target)' out; }
        switch; records to t -g g -n 3 | xargs; switch",
        "The target has everything[..]\n6 7 8\nottla: group g is ahead in the target",
    );
}

#[test]
fn another_kafka_gets_every_record_despite_failed_writes() {
    let (from, to) = (source(&[]), Cluster::builder().start());
    to.on_request(Filter::api(ApiKey::PRODUCE).times(1), Action::Fail(ErrorCode::NOT_ENOUGH_REPLICAS));
    to.on_request(Filter::api(ApiKey::PRODUCE).times(1), Action::LoseAnswer);
    Pair::new(from.address(), to.bootstrap_servers()).check(
        r#"from topic create t -p 1 >/dev/null
        for codec in gzip gzip zstd none; do seq -f $RANDOM$codec%0900g 700 | from produce t -k k -H a=b -z $codec -q; done
        commit from g 2798; once
        all() { records $1 t -f '%T %k %h %s\n' | awk '!seen[$0]++'; }
        cmp <(all from) <(all to); all to | wc -l; records to t -g g | wc -l"#,
        "2800\n2",
    );
}

#[test]
fn permissions_follow_the_source_and_grant_nothing_on_other_topics() {
    let (_brokers, pair) = two_brokers(&ACLS);
    pair.check(
        "{ from acl add --user shop --operation read --topic '*' --group g; from acl add --user root --operation all --cluster
        to acl add --user own --operation read --topic x; echo secret | from user add shop; } >/dev/null
        start --rename t=u; eventually 'grep equal log'; acls; grep warning log
        from topic delete t --yes >out; from topic create v >out; eventually 'acls | grep v'; acls
        from acl remove --user shop --yes >out 2>&1; eventually '! acls | grep shop'; acls",
        "User:own x User:shop g User:shop u
warning: passwords cannot be copied; run `ottla user add shop` for the target
User:own x User:shop g User:shop u User:shop v
User:own x",
    );
    pair.check(
        "once --no-acls; acls; once; tail -1 log; once --accept-wider-access; acls",
        "User:own x
ottla: the mirror leaves out the permission for \"User:root\" [..] covers the target's own topic \"u\".[..]
User:own x User:root kafka-cluster",
    );
}

#[test]
fn a_target_that_checks_no_permissions_gets_records_only_with_consent() {
    let (from, to) = (source(&ACLS), TestBroker::start(&[]));
    Pair::new(from.address(), to.address()).check(
        "from topic create t -p 1 >out; echo secret | from produce t -q
        mirror run >log 2>&1; echo $?; grep ^ottla log; to topic list -o json
        once --accept-wider-access; grep ^warning log; same t
        echo more | from produce t -q; mirror run >log 2>&1; echo $?; records to t",
        "6\nottla: the source checks permissions, but the target does not\n[]
warning: the source checks permissions, but the target does not\n1\n6\nsecret",
    );
}

#[test]
fn a_target_that_allows_everyone_gets_no_records_that_the_source_protects() {
    let open = [ACLS[0], ACLS[1], "allow.everyone.if.no.acl.found=true"];
    for (of_source, reason) in
        [(&ACLS[..], "only the target has allow.everyone"), (&open[..], "the mirror leaves out")]
    {
        let (from, to) = (source(of_source), TestBroker::start(&open));
        Pair::new(from.address(), to.address()).check(
            "{ from topic create t -p 1; to topic create own; from acl add --user a --operation read --topic '*'; } >out 2>&1
            echo secret | from produce t -q
            mirror run >log 2>&1; echo $?; grep ^ottla log; to topic list -o plain | cut -f 1
            once --accept-wider-access; same t",
            &format!("6\nottla: {reason}[..]\nown\n1"),
        );
    }
}

#[test]
fn apply_ignores_the_notes_and_a_mirror_back_leaves_them_out() {
    let (_brokers, pair) = two_brokers(&ACLS);
    pair.check(
        "from acl add --user a --operation read --topic t >out; once
        notes() { $1 acl list -o plain 2>err | grep mirror-notes | wc -l; }
        to apply --export >f; grep user f; to apply f --remove-acls --check >out 2>&1; echo $?
        (OLD=$FROM FROM=$TO; TO=$OLD; once); notes from; notes to
        to acl remove --user ottla-mirror-notes --deny --yes >out 2>&1; notes to; acls",
        "user = \"a\"\n0\n1\n1\n0\nUser:a t",
    );
}

#[test]
fn permissions_that_were_removed_while_the_mirror_was_stopped_leave_the_target() {
    for (flags, copy) in [("", "t"), ("--rename t=u", "u")] {
        let (_brokers, pair) = two_brokers(&ACLS);
        pair.check(
            &format!(
                "{{ from topic create moved; from acl add --user gone --operation read --topic t --group g
                from acl add --user stays --operation read --topic t; from acl add --user moved --operation read --topic moved
                for user in lifted both; do from acl add --user $user --operation read --topic t --deny; done
                to acl add --user both --operation read --topic {copy} --deny; to acl add --user own --operation read --topic {copy}; }} >out 2>&1
                once {flags}; acls | wc -w
                for user in gone 'lifted --deny' 'both --deny' moved; do from acl remove --user $user --yes; done >out 2>&1
                once {flags} --exclude moved; acls
                from acl remove --user stays --yes >out 2>&1; once {flags}; to acl list -o plain | cut -f 1 | sort | xargs"
            ),
            &format!("14\nUser:both {copy} User:moved moved User:own {copy} User:stays {copy}\nUser:both User:own"),
        );
    }
}

#[test]
fn permissions_that_were_removed_in_the_target_stay_away() {
    let (_brokers, pair) = two_brokers(&ACLS);
    pair.check(
        "{ echo secret | to user add shop; from acl add --user shop --operation read --topic t
        from acl add --user ann --operation read --topic t --topic u; } >out 2>&1
        once; { to user remove shop --yes; to acl remove --user ann --topic u --yes; } >out 2>&1
        once; acls; grep -c 'not copied again' log
        for user in shop ann; do from acl add --user $user --operation read --topic v; done >out 2>&1
        once; tail -1 log; acls
        once --accept-wider-access; acls",
        "User:ann t\n2
ottla: the mirror leaves out [..]shop[..], because all copied Allows of this user were removed in the target.[..]
User:ann t User:ann v
User:ann t User:ann v User:shop v",
    );
}

#[test]
fn hundreds_of_permissions_leave_the_target_at_once() {
    let (_brokers, pair) = two_brokers(&ACLS);
    pair.check(
        "from acl add --user a --operation read $(seq -f '--topic x%g' 600) >out; once; acls | wc -w
        from acl remove --user a --yes 2>&1 | tail -1; once; grep ^problem log; to acl list -o json",
        "1200\nPermissions removed: 600.\n[]",
    );
}

#[test]
fn permissions_that_would_grant_more_in_the_target_need_consent() {
    let (_brokers, pair) = two_brokers(&ACLS);
    pair.check(
        "{ to topic create own -p 1; to group reset-offsets theirs --topic own --to 0 --yes
        from acl add --user all --operation read --topic '*' --group '*'; from acl add --user same --operation read --topic own
        from acl add --user o --operation read --topic o --prefixed; from acl add --user t --operation read --topic t --prefixed
        from acl add --user net --operation read --topic t --host 10.0.0.0/8; from acl add --user no --operation read --topic '*' --deny; } >out 2>&1
        echo a | from produce t -q; mirror run --until-equal >log 2>&1; echo $?; acls
        start; eventually 'records to t | grep a'; grep -m 1 ^problem log
        from acl remove --user t --yes >out 2>&1; eventually '! acls | grep User:t'; kill $pid; wait $pid; trap - EXIT
        once --accept-wider-access; acls; once",
        "6\nUser:no * User:t t
problem: the mirror leaves out [..] and 4 more, because [..]--accept-wider-access
User:all * User:all * User:net t User:no * User:o o User:same own",
    );
}

#[test]
fn mistakes_are_explained() {
    let (_brokers, pair) = two_brokers(&[]);
    for (script, message, code) in [
        ("ottla mirror run --from $FROM", "ottla: --to is missing", 2),
        ("TO=$FROM mirror run", "ottla: source and target are one cluster[..]", 2),
        (
            "from topic create u >/dev/null; mirror run --rename '.*=v'",
            "ottla: the topics t and u would both become v",
            2,
        ),
        ("mirror run --topics '*'", "[..]write .* for any text", 2),
        ("mirror switch --topics other", "ottla: no topic of the source matches[..]", 8),
        ("mirror run --until-equal --topics other", "ottla: no topic of the source matches[..]", 8),
        ("mirror switch-group nobody", "ottla: group nobody has no offsets[..]", 8),
        ("mirror switch --wait 1ms", "ottla: not switched: the target lacks partitions of topic t[..]", 6),
    ] {
        pair.check(&format!("{script} 2>&1 | sed -n 1p"), &format!("{message}\n[exit {code}]"));
    }
}

#[test]
fn schedules_stay_in_the_source() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "from config set --topic t schedule.target=out >out 2>&1; once; grep -o 'warning: [^;]* not copied' log
        to config get --topic t | grep -c 'schedule.target.*out' || true",
        "warning: t: schedule.target is not copied\n0\n",
    );
}

/// Gives `t` five jobs, of which the share group `q` has finished two.
const QUEUE: &str =
    "seq 5 | from produce t -q; from group reset-offsets q --share --topic t --to 2 --yes >out 2>&1
starts() { to group reset-offsets q --shift-by 0 --dry-run -o plain 2>err | cut -f 3 | xargs; }
setting() { to config get --group q $1 -o plain | cut -f 2; }\n";

#[test]
fn a_share_group_keeps_its_backlog_and_its_dead_letter_topic() {
    let (_brokers, pair) = two_brokers(&[]);
    let script = "from topic create dlq.t --set errors.deadletterqueue.group.enable=true >out
        from config set --group q errors.deadletterqueue.topic.name=dlq.t >out
        from topic alter t -p 2 --yes >out 2>&1; echo 6 | from produce t -p 1 -q
        once --rename '(.*)=${1}2'; grep warning log; setting errors.deadletterqueue.topic.name
        to consume t2 --share q --count 4 | sort | xargs
        mirror switch --quiet-for 1ms --rename '(.*)=${1}2' 2>&1 | grep -o 'q is ahead'; starts";
    pair.check(&[QUEUE, script].concat(), "dlq.t2\n3 4 5 6\nq is ahead\n5 1");
}

#[test]
fn a_running_mirror_follows_a_share_group_and_its_switch_waits_for_the_members() {
    let (from, to) = (source(&[]), TestBroker::start(&[]));
    let pair = Pair::new(from.address(), to.address());
    let script = "limit=share.delivery.count.limit; from config set --group q $limit=3 >out; start
        eventually 'starts | grep -x 2'; setting $limit
        from config set --group q $limit=7 >out; commit from q 4
        eventually 'starts | grep -x 4'; setting $limit; mirror switch-group q 2>&1 | tail -1";
    pair.check(
        &["from topic create t -p 1 >out\n", QUEUE, script].concat(),
        "3\n7\nGroup q can start in the target.",
    );
    let (group_id, member_id, subscribed_topic_names) = ("q".into(), "m".into(), Some(vec!["t".into()]));
    let mut member = from.client();
    member.call(
        1,
        &ShareGroupHeartbeatRequest { group_id, member_id, subscribed_topic_names, ..Default::default() },
    );
    pair.check(
        "mirror switch-group q --wait 1ms 2>&1 | tail -1",
        "ottla: not switched: group q has members in the source; stop them\n[exit 6]",
    );
}

#[test]
fn a_target_without_share_groups_gets_the_records_and_a_warning() {
    let (from, to) = (source(&[]), Cluster::builder().start());
    let script = "once; grep -o 'share group q is not copied' log; records to t | xargs";
    Pair::new(from.address(), to.bootstrap_servers()).check(
        &["from topic create t -p 1 >out\n", QUEUE, script].concat(),
        "share group q is not copied\n1 2 3 4 5",
    );
}

#[test]
fn a_switch_copies_the_settings_that_a_group_lacks_in_the_target() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "echo a | from produce t -q; once; name=streams.num.standby.replicas
        for group in first second tuned; do commit from $group 1; from config set -g $group $name=1 >out; done
        to config set -g tuned $name=2 >out
        value() { to config get -g $1 -o plain | grep $name | cut -f 2; }
        mirror switch-group first 2>out; value first; mirror switch --quiet-for 1ms 2>out; value second; value tuned",
        "1\n1\n2",
    );
}

#[test]
fn a_switch_fails_if_the_target_refuses_the_settings_of_a_group() {
    let (from, to) = (source(&[]), Cluster::builder().start());
    Pair::new(from.address(), to.bootstrap_servers()).check(
        "from topic create t -p 1 >out; echo a | from produce t -q; commit from g 1; once
        from config set -g g streams.num.standby.replicas=1 >out
        for command in 'switch --quiet-for 1ms' 'switch-group g' 'run --until-equal'; do
            mirror $command >out 2>&1 || grep -o '^ottla: settings of groups' out
            mirror $command --accept-missing-settings >out 2>&1 && grep -o '^warning: settings of groups' out
        done | sort | uniq -c | xargs",
        "3 ottla: settings of groups 3 warning: settings of groups",
    );
}

#[test]
fn until_equal_names_the_transaction_that_it_waits_for() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "mkfifo input; ottla produce t -b $FROM --transactional-id a <input >/dev/null 2>&1 & exec 3>input
        echo open >&3; from consume t --from 0 -n 1 -X isolation.level=read_uncommitted >out; start --until-equal 3>&-; eventually 'grep offset.0 log'
        exec 3>&-; wait $pid; trap - EXIT; grep -m 1 ^Waiting log; same t",
        "Waiting: partition 0 of topic t has an open transaction in the source: transactional id \"a\", from offset 0\n1",
    );
}

#[test]
fn a_target_that_cannot_take_transactional_ids_is_announced_and_stops_no_switch() {
    let (from, to) = (source(&[]), Cluster::builder().start());
    Pair::new(from.address(), to.bootstrap_servers()).check(
        "from topic create t -p 1 >out; echo a | from produce t -q --transactional-id x
        once; mirror switch --quiet-for 1ms 2>out && head -1 out && tail -1 out",
        "warning: transactional ids cannot be copied (only an Ottla [..] --allowNonRestoredState\nThe target has everything, but see the warnings above.[..]",
    );
}

#[test]
fn a_target_that_does_not_say_whether_it_takes_transactional_ids_delays_the_switch() {
    let (from, to) = (source(&[]), Server::builder().temporary().faults(true).start_blocking().unwrap());
    let pair = Pair::new(from.address(), to.bootstrap());
    pair.check("from topic create t -p 1 >out; echo a | from produce t -q --transactional-id x; once", "");
    let rule = to.faults().add_rule(Rule::drop_before().request("InitProducerId")).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            pair.check("eventually 'grep ^Waiting:.target: switch'", "");
            to.faults().remove_rule(rule.id).unwrap();
        });
        pair.check(
            "mirror switch --quiet-for 1ms --timeout 3s --wait 1m 2>switch; grep -i 'transactional ids' switch",
            "Transactional ids copied: 1",
        );
    });
}

/// A transactional id with a producer id and an epoch.
#[derive(Clone, Copy)]
struct Transactional(&'static str, i64, i16);

impl Transactional {
    fn begin(broker: &TestBroker, id: &'static str) -> Self {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let told = broker.client().call(4, &request);
        let producer = Self(id, told.producer_id, told.producer_epoch);
        assert_eq!(producer.add(broker), ErrorCode::NONE);
        producer
    }

    fn add(self, broker: &TestBroker) -> ErrorCode {
        let Self(id, producer_id, producer_epoch) = self;
        let request = AddOffsetsToTxnRequest {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            group_id: "g".into(),
            ..Default::default()
        };
        broker.client().call(3, &request).error_code
    }

    fn end(self, broker: &TestBroker, version: i16, committed: bool) -> ErrorCode {
        let Self(id, producer_id, producer_epoch) = self;
        let request = EndTxnRequest {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            committed,
            ..Default::default()
        };
        broker.client().call(version, &request).error_code
    }
}

#[test]
fn a_commit_can_be_repeated_in_the_target_and_ids_in_use_there_stay() {
    let (from, dir) = (source(&[]), tempfile::tempdir().unwrap());
    let to = TestBroker::in_directory(dir.path(), &[]);
    let pair = Pair::new(from.address(), to.address());
    let [old, new, aborted, late, used] =
        ["old", "new", "aborted", "late", "used"].map(|id| Transactional::begin(&from, id));
    let ended = [
        old.end(&from, 3, true),
        new.end(&from, 5, true),
        aborted.end(&from, 5, false),
        used.end(&from, 3, true),
    ];
    assert_eq!(ended, [ErrorCode::NONE; 4]);
    pair.check("from topic create t -p 1 >out; once; tail -1 log", "Transactional ids copied: 5");
    assert_ne!(late.end(&to, 3, true), ErrorCode::NONE);

    let own = Transactional::begin(&to, "used");
    assert_eq!(late.end(&from, 3, true), ErrorCode::NONE);
    pair.check(
        "mirror switch --quiet-for 1ms 2>&1 | grep ids",
        "warning: [..] keep their state there: 1, such as \"used\"\nTransactional ids copied: 4",
    );
    drop(to);
    let to = TestBroker::in_directory(dir.path(), &[]);
    assert_eq!(used.end(&to, 3, true), ErrorCode::PRODUCER_FENCED);
    assert_eq!(own.end(&to, 3, true), ErrorCode::NONE);

    let next = source(&[]);
    Pair::new(to.address(), next.address()).check("once", "");
    for broker in [&to, &next] {
        assert_eq!([old, new, late].map(|it| it.end(broker, 3, true)), [ErrorCode::NONE; 3]);
        assert_ne!(aborted.end(broker, 3, true), ErrorCode::NONE);
    }
}

fn import(broker: &TestBroker, value: &[u8]) -> ErrorCode {
    let mut request = InitProducerIdRequest::default();
    request.unknown_tagged_fields.insert(COPIED_IDS, value.to_vec().into());
    broker.client().call(4, &request).error_code
}

fn committed(producer_id: i64, producer_epoch: i16) -> CopiedId {
    CopiedId { id: "a".into(), producer_id, producer_epoch, timeout_ms: 1000, is_committed: Some(true) }
}

#[test]
fn a_copied_producer_id_that_the_target_has_given_out_can_only_repeat_its_commit() {
    let to = TestBroker::start(&[]);
    let own = Transactional::begin(&to, "own");
    assert_eq!(import(&to, &CopiedId::encode([&committed(own.1, 2)])), ErrorCode::NONE);
    let (fenced, none) = (ErrorCode::PRODUCER_FENCED, ErrorCode::NONE);
    assert_eq!(
        [0, 1, 2, 3].map(|epoch| Transactional("a", own.1, epoch).end(&to, 3, true)),
        [fenced, none, none, fenced]
    );
    assert_eq!(Transactional("a", own.1, 2).add(&to), ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    assert_ne!(Transactional::begin(&to, "a").1, own.1);
    assert_eq!(own.end(&to, 3, false), none);
}

#[test]
fn invalid_copied_ids_are_refused() {
    let (to, valid) = (TestBroker::start(&[]), CopiedId::encode([&committed(1, 0)]));
    let cut = (1..valid.len()).map(|length| valid[..length].to_vec());
    let negative = CopiedId::encode([&committed(-1, 0)]).to_vec();
    for value in cut.chain([negative, vec![255; 30], valid.repeat(CopiedId::COUNT_MAX + 1)]) {
        assert_eq!(import(&to, &value), ErrorCode::INVALID_REQUEST);
    }
    assert_eq!(Transactional("a", 1, 0).end(&to, 3, true), ErrorCode::INVALID_PRODUCER_ID_MAPPING);
}

#[test]
fn schema_validation_stays_in_the_source() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "{ echo old | from produce t; from config set --topic t confluent.value.schema.validation=true; } >out 2>&1
        once; grep -o 'warning: [^;]* not copied' log; same t; to config get --topic t | grep -c confluent || true",
        "warning: t: schema validation is not copied\n1\n0\n",
    );
}

//! `ottla mirror`. The cluster of `ottla-testing` stands for a Kafka that is not Ottla.

mod conflicts;
mod groups;
mod permissions;
mod rest;
mod transactions;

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
    let from = source(&[]);
    let dir = tempfile::tempdir().unwrap();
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
    let from = Cluster::builder().topic("t", 1).start();
    let dir = tempfile::tempdir().unwrap();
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
    pair.check(
        "switch() { mirror switch --quiet-for 1ms \"$@\" >out 2>&1; echo $? $(grep ^ottla out); }
        echo a | from produce t -q -H deliver-after=1h; once; switch; switch --accept-loss
        from queue cancel t --all --yes >out 2>&1; once; switch",
        "6 ottla: scheduled records of t wait in the source[..]\n0\n6 ottla: topic t would lose its schedule for out\n",
    );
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

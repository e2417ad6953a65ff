//! The partitions that `produce` chooses for keys and tombstones, and those in which `get` looks.

use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter, NewRecord};
use ottla_testing_internal::TestBroker;

use super::shell::Shell;

/// `put TOPIC VALUE` writes 20 keys. `places` lists the partitions and keys with a value, and `alive` those that compaction would keep.
const SETUP: &str = r#"create() { ottla topic create "$@" --set cleanup.policy=compact >out; }
put() { seq 20 | sed "s/.*/customer-&:$2/" | ottla produce $1 -q -K: --null NULL "${@:3}"; }
all() { ottla consume $1 --until end --null NULL -f '%p %k %s\n'; }
places() { all $1 | grep " $2\$" | cut -d ' ' -f 1,2 | sort; }
alive() { all $1 | awk '{ last[$1 " " $2] = $3 } END { for (it in last) if (last[it] != "NULL") print last[it] }' | xargs; }
"#;

#[track_caller]
fn check(script: &str, expected: &str) {
    let broker = TestBroker::start(&[]);
    Shell::new(broker.address()).check(&[SETUP, script].concat(), expected);
}

#[test]
fn keys_follow_the_hash_of_their_topic_unless_the_user_names_another() {
    check(
        "for hash in consistent_random fnv1a_random murmur2_random; do
            create $hash -p 6; put $hash old -X partitioner=$hash; put $hash new; put $hash NULL
            cmp <(places $hash old) <(places $hash new); cmp <(places $hash old) <(places $hash NULL)
        done
        put consistent_random java -X partitioner=murmur2_random
        cmp <(places consistent_random java) <(places murmur2_random old)
        put consistent_random NULL -p 5; alive consistent_random | grep -o -m 1 java | uniq",
        "java",
    );
}

#[test]
fn get_and_tombstones_reach_keys_after_their_topic_has_grown_twice() {
    check(
        r#"create t -p 2; put t first -X partitioner=consistent_random
        ottla topic add-partitions t 3 >out; put t second -X partitioner=murmur2_random
        ottla topic add-partitions t 2 >out
        for key in $(seq 8); do ottla get t customer-$key; done | uniq
        put t NULL; echo "[$(alive t)]"; ottla get t customer-1"#,
        "second\n[]\nottla: the key customer-1 was deleted at [..]\n[exit 8]",
    );
}

#[test]
fn a_stream_deletes_keys_that_arrive_meanwhile_and_keeps_its_later_values() {
    check(
        r#"create t -p 4 --set order.view=view
        everywhere() { for p in 0 1 2 3; do echo $1:old | ottla produce t -q -K: -p $p; done; }
        everywhere a
        { echo a:NULL; eventually '[ -z "$(alive t)" ]'; everywhere b; printf 'b:NULL\nb:new\nc:gone\nc:NULL\n'; } |
            ottla produce t -K: --null NULL
        alive t; ottla get t b; ottla consume t --ordered --until end -K: --null NULL | grep ^b: | tail -1
        printf '{"key":"d","value":"x","partition":%s}\n' 0 1 2 3 | sed '$a{"key":"d","value":null}' |
            ottla produce t -q --json --keep-partition; alive t"#,
        "Wrote 11 records to t.\nnew\nnew\nb:new\nnew",
    );
}

#[test]
fn get_skips_an_open_transaction_but_a_tombstone_reaches_its_key() {
    check(
        r#"create t -p 2; echo a:old | ottla produce t -q -K: -p 1; mkfifo input
        ottla produce t -q --json --keep-partition --transactional-id open <input & exec 3>input
        printf '{"key":"a","value":"new","partition":%s}\n' 0 1 >&3
        eventually '[ $(ottla consume t --until end -X isolation.level=read_uncommitted | wc -l) = 3 ]'
        ottla get t a; echo a: | ottla produce t -K: --null ''; exec 3>&-; wait; echo "[$(alive t)]""#,
        "An open transaction hides the records of t:0 from offset 0.
An open transaction hides the records of t:1 from offset 1.\nold\nWrote 2 records to t.\n[]",
    );
}

#[test]
fn scheduled_records_go_where_the_target_has_their_keys() {
    check(
        r#"for count in 6 4; do
            t=t$count; create $t -p 6; ottla topic create later$count -p $count --set schedule.target=$t >out
            put $t old -X partitioner=consistent_random; put later$count new; ottla consume $t -n 40 >out
            cmp <(places $t old) <(places $t new)
            for p in $(seq 0 5); do echo customer-1:stray | ottla produce $t -q -K: -p $p; done
            put later$count NULL; ottla consume $t -n 71 >out; echo "[$(alive $t)]"
        done"#,
        "[]\n[]",
    );
}

#[test]
fn a_copy_keeps_a_key_that_has_moved_and_was_written_again() {
    check(
        r#"create t -p 2; to() { printf '%s\n' "${@:2}" | ottla produce t -q -K: --null NULL -p $1; }
        to 0 a:old b:old c:old a:NULL b:NULL; to 1 a:NULL b:NULL a:new c:new
        for first in 0 1; do
            create copy$first -p 3
            for p in $first $((1 - first)); do ottla consume t -p $p --until end -o json; done |
                ottla produce copy$first --json
            alive copy$first
        done
        ottla topic create plain >out; ottla consume t --until end -o json | ottla produce plain --json"#,
        "Wrote 9 records to copy0.\nnew new
Skipped 3 lines whose key has its current value in another partition.\nWrote 6 records to copy1.\nnew new
Wrote 9 records to plain.",
    );
}

#[test]
fn a_null_value_is_written_once_if_the_topic_is_not_compacted() {
    check("ottla topic create t -p 4 >out; put t old -p 0; put t NULL; places t NULL | wc -l", "20");
}

/// A compacted topic of four partitions with `count` keys, which no hash explains.
fn scattered(count: usize) -> (Cluster, Shell) {
    let cluster = Cluster::builder().start();
    cluster.create_topic_with("t", 4, &[("cleanup.policy", "compact")]);
    let keys = Vec::from_iter((0..count).map(|it| it.to_string()));
    for (at, keys) in keys.chunks(50).enumerate() {
        let records = keys.iter().map(|key| NewRecord {
            key: Some(key.as_bytes()),
            value: Some(&[b'v'; 200]),
            ..NewRecord::default()
        });
        cluster.append("t", at as i32 % 4, &Vec::from_iter(records));
    }
    let shell = Shell::new(cluster.bootstrap_servers());
    (cluster, shell)
}

#[test]
fn many_tombstones_read_the_topic_once() {
    let (cluster, shell) = scattered(10_000);
    shell.check(
        "for part in 0 1 2 3; do seq $part 4 9999 | sed 's/$/:/'; sleep 0.1; done | ottla produce t -q -K: --null ''",
        "",
    );
    let sent = cluster.counts().bytes_sent;
    assert!((2_000_000..3_000_000).contains(&sent), "{sent}");
    shell.check(&format!(r#"{SETUP} echo "[$(alive t)]""#), "[]");
}

#[test]
fn a_user_who_may_not_read_sends_a_tombstone_to_all_partitions() {
    let (cluster, shell) = scattered(200);
    let _hook =
        cluster.on_request(Filter::api(ApiKey::FETCH), Action::Fail(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    shell.check(
        "echo 7:new | ottla produce t -K:; echo 7: | ottla produce t -K: --null ''",
        "Wrote 1 record to t.
Each tombstone also goes to the partitions that the command cannot search for its key: [..]
Wrote 4 records to t.",
    );
    assert!((0..4).all(|it| cluster.records("t", it).pop().unwrap().value.is_none()));
    let denied = Action::Fail(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let _settings = cluster.on_request(Filter::api(ApiKey::DESCRIBE_CONFIGS), denied);
    let before = cluster.records("t", 0).len();
    shell.check(
        "echo 8: | ottla produce t -K: --null '' 2>&1 | grep -o DescribeConfigs",
        "DescribeConfigs\n[exit 7]",
    );
    assert_eq!(cluster.records("t", 0).len(), before);
}

//! A large idle mirror skips rounds.

use super::two_brokers;

/// Waits until a mirror begins a rest of 9 s. `round` waits for the next round that finds both sides equal, and sets `gap` to the
/// seconds since the one before. A busy host lengthens all pauses, so the tests measure against the gap of the last rest.
const RESTING: &str = r#"from topic create wide -p 1800 >out; echo old | from produce t -q
mkfifo lines; ottla mirror run -o json --from $FROM --to $TO >lines 2>log & pid=$!; trap 'kill $pid' EXIT; exec 3<lines
round() { while read -r line <&3 && [[ $line != *'"equal":true'* ]]; do :; done; gap=$SECONDS; SECONDS=0; }
round; round; round; last_gap=$gap
woken() { round; ((gap < last_gap + 5)) || echo "the rest has lasted $gap s"; }
"#;

fn check_in_rest(script: &str, expected: &str) {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(&format!("{RESTING}{script}"), expected);
}

#[test]
fn a_new_record_ends_a_rest() {
    check_in_rest("echo new | from produce t -q; woken; eventually 'same t'; records to t", "old\nnew");
}

#[test]
fn a_changed_retention_ends_a_rest() {
    check_in_rest(
        "from config set --topic t retention.ms=-1 >out; woken
        eventually 'to config get --topic t -o plain | grep -P \"^retention.ms\\t-1\"'",
        "",
    );
}

/// On a busy host, the rest can end before the stop. An ordinary round then creates the topic, but its record may come too late.
#[test]
fn a_mirror_that_is_stopped_in_a_rest_copies_a_new_topic_or_warns() {
    check_in_rest(
        "from topic create late -p 1 >out; echo new | from produce late -q; sleep $last_gap
        is_late=$((last_gap > 4 || SECONDS > 6)); trap - EXIT; kill $pid; wait $pid; echo $?
        grep -q 'may lack the latest changes' log || { to topic describe late && { ((is_late)) || same late; }; } >out",
        "0",
    );
}

//! The offsets and settings of consumer groups and share groups.

use ottla_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;

use super::*;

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
fn the_offset_that_the_target_gives_a_waiting_group_is_no_sign_of_a_move() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "to topic create t >out; echo trial | to produce t -q; to consume t -g g -n 1; to topic delete t --yes >out 2>&1
        seq 0 9 | from produce t -q; once; to group reset-offsets g --topic t --shift-by 0 --dry-run -o plain 2>err | cut -f 3
        commit from g 6; mirror switch-group g; rest g",
        "trial\n0\nGroup g can start in the target.\n6 7 8 9",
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
    let group_id = "q".into();
    let member_id = "m".into();
    let subscribed_topic_names = Some(vec!["t".into()]);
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
fn a_running_mirror_is_a_group_in_its_source_and_does_not_copy_that_group() {
    let (_brokers, pair) = super::two_brokers(&[]);
    let script = "seq 3 | from produce t >out; once; from group list -o plain | wc -l
        ottla mirror run --from $FROM --to $TO >log 2>&1 & pid=$!
        eventually 'from group list -o plain | grep -q ottla-mirror'
        seq 2 | from produce t >out; eventually 'records to t | grep -c . | grep -qx 5'; kill $pid; wait $pid
        group=$(from group list -o plain | cut -f 1); echo ${group%.*}
        seq 6 6 | from produce t >out; records from t -g $group
        to group list -o plain | cut -f 1";
    pair.check(script, "0\nottla-mirror\n6\nottla-mirror");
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

//! ACLs on both sides.

use ottla_kafka::{ListenerSecurity, SaslMechanism};

use super::*;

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

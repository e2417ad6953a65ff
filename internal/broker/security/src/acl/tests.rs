use proptest::prelude::*;

use super::*;

fn acl(pattern: Pattern, name: &str, who: &str, operation: Operation, permission: Permission) -> Acl {
    Acl {
        kind: ResourceKind::Topic,
        pattern,
        name: name.into(),
        principal: format!("User:{who}"),
        host: ANY.into(),
        operation,
        permission,
    }
}

fn with(acls: &[Acl]) -> Acls {
    let mut all = Acls::default();
    for acl in acls {
        assert!(all.insert(acl.clone()));
    }
    all
}

const ALICE: Client<'_> = Client { principal: "User:alice", host: "10.0.0.1" };

fn may(acls: &Acls, operation: Operation, topic: &str) -> bool {
    acls.allows(&Policy::default(), ALICE, operation, ResourceKind::Topic, topic)
}

#[test]
fn what_is_not_permitted_is_denied() {
    use Operation::{Describe, Read, Write};
    use Pattern::{Literal, Prefixed};
    use Permission::{Allow, Deny};
    let acls = with(&[
        acl(Literal, "orders", "alice", Read, Allow),
        acl(Prefixed, "log-", "*", Write, Allow),
        acl(Prefixed, "log-secret-", "alice", Operation::All, Deny),
        acl(Literal, "*", "bob", Read, Allow),
        acl(Literal, "bob", "bob", Read, Allow),
    ]);
    for (operation, topic, expected) in [
        (Read, "orders", true),
        (Describe, "orders", true),
        (Write, "orders", false),
        (Read, "orders-eu", false),
        (Write, "log-a", true),
        (Write, "log-secret-a", false),
        (Write, "log", false),
        (Read, "bob", false),
    ] {
        assert_eq!(may(&acls, operation, topic), expected, "{operation:?} {topic}");
    }
}

#[test]
fn a_name_without_the_prefix_denies_an_mqtt_topic_but_grants_none() {
    let rule = |pattern, name, permission| acl(pattern, name, "alice", Operation::Write, permission);
    for (pattern, name, state, denies) in [
        (Pattern::Literal, "lamp/7/state", "mqtt:lamp/7/state", true),
        (Pattern::Literal, "lamp", "mqtt:lamp", true),
        (Pattern::Prefixed, "lamp/", "mqtt:lamp/7/state", true),
        (Pattern::Prefixed, "lamp", "mqtt:lamp/7/state", true),
        (Pattern::Literal, "lamp", "mqtt:lamp/7/state", false),
        (Pattern::Prefixed, "lamps", "mqtt:lamp/7/state", false),
    ] {
        let deny = rule(pattern, name, Permission::Deny);
        let acls = with(&[rule(Pattern::Literal, "*", Permission::Allow), deny.clone()]);
        assert_eq!(may(&acls, Operation::Write, state), !denies, "{name}");
        let reason = acls.explain(&Policy::default(), ALICE, Operation::Write, ResourceKind::Topic, state);
        assert_eq!(matches!(reason, Reason::Acl(it) if it == deny), denies, "{name}");
        assert!(!may(&with(&[rule(pattern, name, Permission::Allow)]), Operation::Write, state), "{name}");
    }
}

#[test]
fn a_prefix_of_kafka_topics_grants_no_mqtt_topic_but_denies_it() {
    let prefixed = |name, permission| acl(Pattern::Prefixed, name, "alice", Operation::Read, permission);
    for prefix in ["m", "mqtt", "mqtt+"] {
        let acls = with(&[prefixed(prefix, Permission::Allow)]);
        assert_eq!(may(&acls, Operation::Read, "mqtt-events"), prefix != "mqtt+");
        assert!(
            !may(&acls, Operation::Read, "mqtt:locks/7") && !may(&acls, Operation::Read, "mqtt+:locks/#")
        );
    }
    let own = prefixed("mqtt:", Permission::Allow);
    assert!(may(&with(std::slice::from_ref(&own)), Operation::Read, "mqtt:locks/7"));
    assert!(!may(&with(&[own, prefixed("mqtt", Permission::Deny)]), Operation::Read, "mqtt:locks/7"));
}

#[test]
fn a_prohibition_to_read_does_not_hide_the_resource() {
    use Permission::{Allow, Deny};
    let acls = with(&[
        acl(Pattern::Literal, "a", "alice", Operation::Read, Deny),
        acl(Pattern::Literal, "a", "alice", Operation::Write, Allow),
    ]);
    assert!(!may(&acls, Operation::Read, "a") && may(&acls, Operation::Describe, "a"));
}

#[test]
fn hosts_and_super_users_count() {
    let mut only_there = acl(Pattern::Literal, "a", "alice", Operation::Read, Permission::Allow);
    only_there.host = "10.0.0.2".into();
    let acls = with(&[only_there]);
    assert!(!may(&acls, Operation::Read, "a"));
    let there = Client { host: "10.0.0.2", ..ALICE };
    assert!(acls.allows(&Policy::default(), there, Operation::Read, ResourceKind::Topic, "a"));
    let policy = Policy { super_users: ["User:alice".into()].into(), allows_without_acl: false };
    assert!(acls.allows(&policy, ALICE, Operation::Delete, ResourceKind::Cluster, "kafka-cluster"));
}

#[test]
fn without_any_permission_the_policy_decides() {
    let acls = with(&[acl(Pattern::Literal, "a", "bob", Operation::Read, Permission::Allow)]);
    let policy = Policy { allows_without_acl: true, ..Policy::default() };
    assert!(acls.allows(&policy, ALICE, Operation::Read, ResourceKind::Topic, "b"));
    assert!(!acls.allows(&policy, ALICE, Operation::Read, ResourceKind::Topic, "a"));
}

#[test]
fn a_permission_for_any_resource_must_not_be_covered() {
    use Pattern::{Literal, Prefixed};
    use Permission::{Allow, Deny};
    let any = |acls: &[Acl]| {
        with(acls).allows_any(&Policy::default(), ALICE, Operation::Write, ResourceKind::Topic)
    };
    let allowed = acl(Literal, "ab", "alice", Operation::Write, Allow);
    assert!(any(std::slice::from_ref(&allowed)));
    for (pattern, name, expected) in
        [(Literal, "ab", false), (Prefixed, "a", false), (Literal, "*", false), (Prefixed, "abc", true)]
    {
        let denied = acl(pattern, name, "alice", Operation::Write, Deny);
        assert_eq!(any(&[allowed.clone(), denied]), expected, "{pattern:?} {name}");
    }
}

#[test]
fn filters_select_by_each_part() {
    use Pattern::{Literal, Prefixed};
    let all = [
        acl(Literal, "*", "a", Operation::Read, Permission::Allow),
        acl(Literal, "ab", "a", Operation::Read, Permission::Allow),
        acl(Prefixed, "a", "b", Operation::Write, Permission::Deny),
    ];
    let acls = with(&all);
    let count = |filter: AclFilter| acls.list(&filter).len();
    assert_eq!(acls.list(&AclFilter::default()), all);
    let name = |name| AclFilter { name, ..AclFilter::default() };
    assert_eq!(count(name(NameFilter::Matches("ab".into()))), 3);
    assert_eq!(count(name(NameFilter::Matches("x".into()))), 1);
    assert_eq!(count(name(NameFilter::Is(Some(Literal), None))), 2);
    assert_eq!(count(name(NameFilter::Is(None, Some("a".into())))), 1);
    assert_eq!(count(AclFilter { principal: Some("User:b".into()), ..AclFilter::default() }), 1);
    assert_eq!(count(AclFilter { kind: Some(ResourceKind::Group), ..AclFilter::default() }), 0);
}

#[test]
fn hosts_are_compared_as_addresses_and_listed_as_given() {
    for (given, host) in [("0:0:0:0:0:0:0:1", "::1"), ("::FFFF:10.0.0.1", "10.0.0.1")] {
        let all = [Acl {
            host: given.into(),
            ..acl(Pattern::Literal, "a", "alice", Operation::Read, Permission::Allow)
        }];
        let acls = with(&all);
        let client = Client { host, ..ALICE };
        assert!(acls.allows(&Policy::default(), client, Operation::Read, ResourceKind::Topic, "a"));
        assert_eq!(acls.list(&AclFilter::default()), all);
    }
}

fn any_acl() -> impl Strategy<Value = Acl> {
    let name = prop_oneof![Just("*"), Just("a"), Just("ab"), Just("abc"), Just("é")];
    let who = prop_oneof![Just("alice"), Just("bob"), Just("*")];
    let operation = prop_oneof![
        Just(Operation::All),
        Just(Operation::Read),
        Just(Operation::Write),
        Just(Operation::Describe)
    ];
    let host = prop_oneof![Just(ANY), Just(ANY), Just("10.0.0.1"), Just("10.0.0.2")];
    (any::<bool>(), name, who, host, operation, any::<bool>()).prop_map(
        |(prefixed, name, who, host, operation, allows)| {
            let pattern = if prefixed { Pattern::Prefixed } else { Pattern::Literal };
            let permission = if allows { Permission::Allow } else { Permission::Deny };
            Acl { host: host.into(), ..acl(pattern, name, who, operation, permission) }
        },
    )
}

fn is_about_alice(acl: &Acl) -> bool {
    ["User:alice", "User:*"].contains(&&*acl.principal) && [ANY, ALICE.host].contains(&&*acl.host)
}

/// The rule of [`Acls::allows_any`], without an index.
fn alice_may_use_any(all: &[Acl], operation: Operation) -> bool {
    let own = |permission| all.iter().filter(move |it| is_about_alice(it) && it.permission == permission);
    let covers = |deny: &Acl, allow: &Acl| match deny.pattern {
        Pattern::Literal => {
            deny.name == ANY || (allow.pattern == Pattern::Literal && deny.name == allow.name)
        }
        Pattern::Prefixed => allow.name != ANY && allow.name.starts_with(&deny.name),
    };
    own(Permission::Allow).filter(|it| it.operation.includes(operation)).any(|allow| {
        !own(Permission::Deny)
            .any(|it| [Operation::All, operation].contains(&it.operation) && covers(it, allow))
    })
}

proptest! {
    /// Compares the index with a search through all permissions.
    #[test]
    fn decisions_equal_those_of_a_plain_search(
        all in proptest::collection::btree_set(any_acl(), 0..12),
        removed in proptest::collection::btree_set(any_acl(), 0..6),
        topic in prop_oneof![Just("a"), Just("ab"), Just("abcd"), Just("éa"), Just("x")],
        allows_without_acl: bool,
    ) {
        let mut acls = Acls::default();
        for acl in &all {
            acls.insert(acl.clone());
        }
        for acl in &removed {
            prop_assert_eq!(acls.remove(acl), all.contains(acl));
        }
        let left: Vec<Acl> = all.difference(&removed).cloned().collect();
        prop_assert_eq!(acls.len(), left.len());
        prop_assert_eq!(&acls.list(&AclFilter::default()), &left);
        let filter = AclFilter { name: NameFilter::Matches(topic.into()), ..AclFilter::default() };
        let named: Vec<&Acl> = left.iter().filter(|acl| filter.selects(acl)).collect();
        let policy = Policy { allows_without_acl, ..Policy::default() };
        for operation in [Operation::Read, Operation::Write, Operation::Describe, Operation::Alter] {
            let mine = named.iter().filter(|acl| is_about_alice(acl));
            let (allow, deny): (Vec<&Acl>, Vec<&Acl>) =
                mine.copied().partition(|acl| acl.permission == Permission::Allow);
            let denied = deny.iter().any(|it| [Operation::All, operation].contains(&it.operation));
            let allowed = allow.iter().any(|it| it.operation.includes(operation));
            let expected = !denied && (allowed || (named.is_empty() && allows_without_acl));
            let decided = acls.allows(&policy, ALICE, operation, ResourceKind::Topic, topic);
            prop_assert_eq!(decided, expected);
            let reason = acls.explain(&policy, ALICE, operation, ResourceKind::Topic, topic);
            if let Reason::Acl(acl) = &reason {
                prop_assert!(is_about_alice(acl));
            }
            prop_assert_eq!(reason.allows(), expected);
            let any = acls.allows_any(&policy, ALICE, operation, ResourceKind::Topic);
            prop_assert_eq!(any, allows_without_acl || alice_may_use_any(&left, operation));
        }
    }
}

#[test]
fn a_prefix_grants_a_reserved_name_only_if_it_means_it() {
    use ResourceKind::{Group, Topic};
    for (kind, name, too_short, enough) in [
        (Topic, "__mqtt_state", "__", "__mqtt"),
        (Topic, "__mqtt_refused", "_", "__mqtt_r"),
        (Topic, "dlq.orders", "dl", "dlq"),
        (Group, "ottla-resend.orders", "o", "ottla-resend."),
        (Group, "ottla-mirror", "ott", "ottla"),
        (Group, "ottla-undelete", "ottl", "ottla-"),
    ] {
        let rule =
            |pattern, own, permission| Acl { kind, ..acl(pattern, own, "alice", Operation::All, permission) };
        let allows =
            |acls: &[Acl]| with(acls).allows(&Policy::default(), ALICE, Operation::Delete, kind, name);
        let all = rule(Pattern::Literal, ANY, Permission::Allow);
        assert!(!allows(&[rule(Pattern::Prefixed, too_short, Permission::Allow)]), "{name}");
        assert!(allows(&[rule(Pattern::Prefixed, enough, Permission::Allow)]), "{name}");
        assert!(allows(std::slice::from_ref(&all)), "{name}");
        assert!(!allows(&[all, rule(Pattern::Prefixed, too_short, Permission::Deny)]), "{name}");
    }
}

#[test]
fn the_topics_of_the_mqtt_server_do_not_show_what_a_user_may_not_read() {
    use Operation::{Read, Write};
    use Pattern::Literal;
    use Permission::{Allow, Deny};
    let all = || acl(Literal, ANY, "alice", Read, Allow);
    let doors = |who, operation| acl(Literal, "doors", who, operation, Deny);
    for topic in ["__mqtt_state", "__mqtt_refused"] {
        assert!(may(&with(&[all(), doors("bob", Read), doors("alice", Write)]), Read, topic));
        assert!(!may(&with(&[all(), doors("alice", Read)]), Read, topic));
        assert!(may(&with(&[acl(Literal, topic, "alice", Read, Allow), doors("alice", Read)]), Read, topic));

        let open = Policy { allows_without_acl: true, ..Policy::default() };
        let reads = |acls: &[Acl]| with(acls).allows(&open, ALICE, Read, ResourceKind::Topic, topic);
        assert!(reads(&[]) && !reads(&[acl(Literal, "doors", "bob", Read, Allow)]));
    }
}

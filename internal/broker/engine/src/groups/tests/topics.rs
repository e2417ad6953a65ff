//! Groups follow changes to topics. KIP-848 groups also do so through regular expressions.

use consumer::Pattern;

use super::*;
use crate::groups::Restart;

/// Sends heartbeats of the group's only member until it has this many partitions.
async fn until_assigned(fixture: &Fixture, partitions: usize) {
    let assigned = async || {
        let description = fixture.groups.describe(GROUP).await.unwrap();
        let Some(GroupDescription::Consumer(group)) = description else { panic!("a consumer group") };
        let member = group.members.into_iter().next().expect("a member");
        let accepted = fixture
            .groups
            .consumer_heartbeat(GROUP, None, heartbeat(member.member_epoch.0, false))
            .await
            .unwrap();
        let got = accepted.assignment.map(|assignment| assignment.len());
        (got == Some(partitions)).then_some(())
    };
    fixture.until(assigned).await;
}

#[tokio::test]
async fn a_subscribed_topic_is_assigned_when_it_is_created() {
    let fixture = Fixture::new().await;
    let joins = Heartbeat { topics: Some(vec!["orders".into(), "clicks".into()]), ..heartbeat(0, true) };
    let joined = fixture.groups.consumer_heartbeat(GROUP, None, joins).await.unwrap();
    assert_eq!(joined.assignment.as_ref().map(Assignment::len), Some(4));
    fixture.create("clicks", 3).await;
    until_assigned(&fixture, 7).await;
    let clicks = fixture.broker.topics().named("clicks").unwrap().id;
    fixture.broker.controller().delete(clicks).await.unwrap();
    until_assigned(&fixture, 4).await;
}

#[tokio::test]
async fn topic_changes_during_a_restart_are_detected() {
    let mut fixture = Fixture::new().await;
    let joins = Heartbeat { topics: Some(vec!["orders".into(), "clicks".into()]), ..heartbeat(0, true) };
    fixture.groups.consumer_heartbeat(GROUP, None, joins).await.unwrap();
    let (groups, running) = Fixture::start(&fixture.broker).await;
    fixture.groups = groups;
    std::mem::replace(&mut fixture.running, running).await.unwrap();
    fixture.create("clicks", 3).await;
    fixture.restart().await;
    until_assigned(&fixture, 7).await;
}

#[tokio::test]
async fn a_regular_expression_follows_created_and_deleted_topics() {
    let mut fixture = Fixture::new().await;
    fixture.create("order", 1).await;
    let pattern = fixture.groups.resolve(None, "order.+").await;
    assert!(matches!(&pattern, Pattern::Resolved { topics, .. } if topics == &["orders".into()]));
    let joins = Heartbeat { topics: None, pattern: Some(pattern), ..heartbeat(0, true) };
    let joined = fixture.groups.consumer_heartbeat(GROUP, None, joins).await.unwrap();
    assert_eq!(joined.assignment.as_ref().map(Assignment::len), Some(4));
    fixture.clock.advance(Duration::from_secs(2));
    fixture.create("orders-eu", 2).await;
    until_assigned(&fixture, 6).await;
    // The expression is stored, and the group continues with it after a restart.
    fixture.restart().await;
    fixture.clock.advance(Duration::from_secs(2));
    let orders = fixture.broker.topics().named("orders").unwrap().id;
    fixture.broker.controller().delete(orders).await.unwrap();
    until_assigned(&fixture, 2).await;
}

async fn delete_orders(fixture: &Fixture) {
    let orders = fixture.broker.topics().named("orders").unwrap().id;
    fixture.broker.controller().delete(orders).await.unwrap();
}

/// Creates `orders` again, and waits until the broker has dealt with the readers of the deleted topic.
async fn create_orders_again(fixture: &Fixture) -> [Option<i64>; 2] {
    fixture.create("orders", 2).await;
    fixture.until(async || fixture.broker.env().notebook.pages().readers.is_empty().then_some(())).await;
    [fixture.committed(0).await, fixture.committed(1).await]
}

#[tokio::test]
async fn a_member_cannot_keep_its_position_in_a_topic_that_was_created_again() {
    let mut fixture = Fixture::new().await;
    let member = fixture.alone().await;
    delete_orders(&fixture).await;
    assert_eq!(create_orders_again(&fixture).await, [Some(0); 2]);
    let refused = fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 50)]).await;
    assert!(matches!(refused, Err(GroupError::Classic(Refusal::UnknownMember))), "{refused:?}");

    // The group goes back only once.
    let member = fixture.alone().await;
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 7)]).await.unwrap();
    fixture.restart().await;
    crate::groups::restarts::restart_readers(&fixture.groups).await.unwrap();
    assert_eq!(fixture.committed(0).await, Some(7));
}

#[tokio::test]
async fn a_member_of_kip_848_begins_a_topic_that_was_created_again_at_its_start() {
    let fixture = Fixture::new().await;
    fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(0, true)).await.unwrap();
    delete_orders(&fixture).await;
    assert_eq!(create_orders_again(&fixture).await, [Some(0); 2]);
}

#[tokio::test]
async fn a_member_with_a_pattern_must_join_again_although_the_pattern_has_not_matched_the_new_topic() {
    let fixture = Fixture::new().await;
    let pattern = Some(fixture.groups.resolve(None, "none.*").await);
    let elsewhere = Heartbeat { topics: Some(Vec::new()), pattern, ..heartbeat(0, true) };
    fixture.groups.consumer_heartbeat(GROUP, None, elsewhere).await.unwrap();
    let restarted = fixture.groups.restart_at(GROUP, vec![fixture.offset(0, 0)], Restart::NewTopic).await;
    assert!(restarted.unwrap(), "the member stays");
}

#[tokio::test]
async fn a_restarted_group_keeps_its_place_in_other_topics_without_a_commit() {
    let fixture = Fixture::new().await;
    let other = fixture.create("other", 2).await;
    let keys = vec![other.offset_key(0), other.offset_key(1)];
    let committed = OffsetRow { key: keys[1], topic_name: other.name.clone(), ..fixture.offset(0, 5) };
    fixture.groups.commit_despite_members(GROUP, vec![committed]).await.unwrap();
    let both = Heartbeat { topics: Some(vec!["orders".into(), "other".into()]), ..heartbeat(0, true) };
    fixture.groups.consumer_heartbeat(GROUP, None, both).await.unwrap();
    delete_orders(&fixture).await;
    create_orders_again(&fixture).await;
    let rows = fixture.groups.fetch_offsets(GROUP, None, keys).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|it| it.offset.0)), [0, 5]);
}

#[tokio::test]
async fn a_deletion_without_a_broker_notes_the_groups_of_the_topic() {
    let fixture = Fixture::new().await;
    let member = fixture.alone().await;
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 50)]).await.unwrap();
    let (storage, env) = (fixture.broker.storage(), fixture.broker.env());
    let rows = storage.topics().load().await.unwrap();
    let doomed = Vec::from_iter(rows.iter().filter(|it| it.name == "orders"));
    crate::note_offline_deletion(storage.groups(), storage.settings(), &doomed, env.clock.wall())
        .await
        .unwrap();
    let text = crate::load_note(env, "consumers").await.unwrap().unwrap();
    let pages: crate::notebook::Pages = serde_json::from_str(&text).unwrap();
    let losses = pages.losses.iter().map(|it| (it.group.as_deref(), it.is_partial));
    assert_eq!(Vec::from_iter(losses), [(Some(GROUP), true)]);
    assert_eq!(Vec::from_iter(pages.readers.iter().map(|it| &*it.group)), [GROUP]);
    assert_eq!(Vec::from_iter(pages.deleted_topics.iter().map(|it| &*it.name)), ["orders"]);
}

#[tokio::test]
async fn only_a_group_that_ran_at_the_deletion_gets_offsets_in_the_new_topic() {
    for (case, expected) in
        [("left later", Some(0)), ("left before", None), ("deleted", None), ("days later", None)]
    {
        let fixture = Fixture::new().await;
        let member = fixture.alone().await;
        fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 50)]).await.unwrap();
        if case == "left before" {
            fixture.leave(member.clone()).await;
        }
        delete_orders(&fixture).await;
        if case != "left before" {
            fixture.leave(member).await;
        }
        match case {
            "deleted" => fixture.groups.delete(GROUP).await.unwrap(),
            "days later" => fixture.clock.advance(Duration::from_secs(2 * 86_400)),
            _ => {}
        }
        fixture.create("orders", 2).await;
        crate::groups::restarts::restart_readers(&fixture.groups).await.unwrap();
        assert_eq!(fixture.committed(1).await, expected, "{case}");
    }
}

#[tokio::test]
async fn invalid_regular_expressions_are_refused() {
    let fixture = Fixture::new().await;
    let joins = async |pattern: &str| {
        let pattern = Some(fixture.groups.resolve(None, pattern).await);
        let joins = Heartbeat { topics: None, pattern, ..heartbeat(0, true) };
        fixture.groups.consumer_heartbeat(GROUP, None, joins).await
    };
    for pattern in ["orders(", "(a{1000}){1000}"] {
        let refused = joins(pattern).await.unwrap_err();
        let is_invalid = matches!(refused, GroupError::Consumer(consumer::Refusal::InvalidPattern { .. }));
        assert!(is_invalid, "{refused}");
    }
    assert_eq!(fixture.groups.resolve(None, "").await, Pattern::None);
    assert!(joins("orders").await.is_ok());
}

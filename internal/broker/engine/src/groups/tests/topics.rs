//! Groups follow changes to topics. KIP-848 groups also do so through regular expressions.

use consumer::Pattern;

use super::*;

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

#[tokio::test]
async fn a_deletion_without_a_broker_notes_the_groups_of_the_topic() {
    let fixture = Fixture::new().await;
    let member = fixture.alone().await;
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 50)]).await.unwrap();
    let storage = fixture.broker.storage();
    let env = fixture.broker.env();
    let rows = storage.topics().load().await.unwrap();
    let doomed = Vec::from_iter(rows.iter().filter(|it| it.name == "orders"));
    crate::note_offline_deletion(storage.groups(), storage.settings(), &doomed, env.clock.wall())
        .await
        .unwrap();
    let text = crate::load_note(env, "consumers").await.unwrap().unwrap();
    let contents: crate::consumers::history::Contents = serde_json::from_str(&text).unwrap();
    let losses = contents.losses.iter().map(|it| (it.group.as_deref(), it.is_partial));
    assert_eq!(Vec::from_iter(losses), [(Some(GROUP), true)]);
    assert_eq!(Vec::from_iter(contents.deleted_topics.iter().map(|it| &*it.name)), ["orders"]);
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

//! KIP-848 groups follow changes to topics, also through regular expressions.

use consumer::Pattern;

use super::*;

/// Sends heartbeats of the group's only member until it has this many partitions.
async fn until_assigned(world: &World, partitions: usize) {
    let assigned = async || {
        let description = world.groups.describe(GROUP).await.unwrap();
        let Some(GroupDescription::Consumer(group)) = description else { panic!("a consumer group") };
        let member = group.members.into_iter().next().expect("a member");
        let accepted = world
            .groups
            .consumer_heartbeat(GROUP, None, heartbeat(member.member_epoch.0, false))
            .await
            .unwrap();
        let got = accepted.assignment.map(|assignment| assignment.len());
        (got == Some(partitions)).then_some(())
    };
    world.until(assigned).await;
}

#[tokio::test]
async fn a_subscribed_topic_is_assigned_when_it_is_created() {
    let world = World::new().await;
    let joins = Heartbeat { topics: Some(vec!["orders".into(), "clicks".into()]), ..heartbeat(0, true) };
    let joined = world.groups.consumer_heartbeat(GROUP, None, joins).await.unwrap();
    assert_eq!(joined.assignment.as_ref().map(Assignment::len), Some(4));
    world.create("clicks", 3).await;
    until_assigned(&world, 7).await;
    let clicks = world.broker.topics().named("clicks").unwrap().id;
    world.broker.delete(clicks).await.unwrap();
    until_assigned(&world, 4).await;
}

#[tokio::test]
async fn topic_changes_during_a_restart_are_detected() {
    let mut world = World::new().await;
    let joins = Heartbeat { topics: Some(vec!["orders".into(), "clicks".into()]), ..heartbeat(0, true) };
    world.groups.consumer_heartbeat(GROUP, None, joins).await.unwrap();
    let (groups, running) = World::start(&world.broker).await;
    world.groups = groups;
    std::mem::replace(&mut world.running, running).await.unwrap();
    world.create("clicks", 3).await;
    world.restart().await;
    until_assigned(&world, 7).await;
}

#[tokio::test]
async fn a_regular_expression_follows_created_and_deleted_topics() {
    let mut world = World::new().await;
    world.create("order", 1).await;
    let pattern = world.groups.resolve(None, "order.+").await;
    assert!(matches!(&pattern, Pattern::Resolved { topics, .. } if topics == &["orders".into()]));
    let joins = Heartbeat { topics: None, pattern: Some(pattern), ..heartbeat(0, true) };
    let joined = world.groups.consumer_heartbeat(GROUP, None, joins).await.unwrap();
    assert_eq!(joined.assignment.as_ref().map(Assignment::len), Some(4));
    world.clock.advance(Duration::from_secs(2));
    world.create("orders-eu", 2).await;
    until_assigned(&world, 6).await;
    // The expression is stored, and the group continues with it after a restart.
    world.restart().await;
    world.clock.advance(Duration::from_secs(2));
    let orders = world.broker.topics().named("orders").unwrap().id;
    world.broker.delete(orders).await.unwrap();
    until_assigned(&world, 2).await;
}

#[tokio::test]
async fn invalid_regular_expressions_are_refused() {
    let world = World::new().await;
    let joins = async |pattern: &str| {
        let pattern = Some(world.groups.resolve(None, pattern).await);
        let joins = Heartbeat { topics: None, pattern, ..heartbeat(0, true) };
        world.groups.consumer_heartbeat(GROUP, None, joins).await
    };
    for pattern in ["orders(", "(a{1000}){1000}"] {
        let refused = joins(pattern).await.unwrap_err();
        let is_invalid = matches!(refused, GroupError::Consumer(consumer::Refusal::InvalidPattern { .. }));
        assert!(is_invalid, "{refused}");
    }
    assert_eq!(world.groups.resolve(None, "").await, Pattern::None);
    assert!(joins("orders").await.is_ok());
}

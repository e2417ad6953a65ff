//! Members join, stay and leave, and continue after a restart.

use super::*;

#[tokio::test]
async fn a_member_continues_after_a_restart_without_a_rebalance() {
    let mut world = World::new().await;
    let member = world.alone().await;
    world.restart().await;
    world.groups.heartbeat(GROUP, member.clone()).await.unwrap();
    world.groups.commit(GROUP, claim(&member), vec![world.offset(1, 7)]).await.unwrap();
    assert_eq!(world.committed(1).await, Some(7));
    let Some(GroupDescription::Classic(described)) = world.groups.describe(GROUP).await.unwrap() else {
        panic!("a classic group")
    };
    assert_eq!((described.state, described.members.len()), (classic::GroupState::Stable, 1));
    assert_eq!(described.members[0].assignment, "all");
}

#[tokio::test]
async fn a_restart_renews_sessions_which_then_time_out() {
    let mut world = World::new().await;
    let member = world.alone().await;
    world.clock.advance(Duration::from_secs(9));
    world.restart().await;
    world.clock.advance(Duration::from_secs(9));
    world.groups.heartbeat(GROUP, member.clone()).await.unwrap();
    world.clock.advance(Duration::from_secs(11));
    world.until_memberless().await;
    let refused = world.groups.heartbeat(GROUP, member).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::UnknownMember)), "{refused}");
    let stored = world.broker.storage().groups().load_group(GROUP).await.unwrap().unwrap();
    assert_eq!((stored.members.len(), stored.row.epoch), (0, 2));
    assert!(stored.row.empty_since.is_some());
}

#[tokio::test]
async fn commits_from_unknown_members_and_old_generations_are_refused() {
    let world = World::new().await;
    world.groups.commit(GROUP, nobody(), vec![world.offset(0, 1)]).await.unwrap();
    let member = world.alone().await;
    let commit = |claim| world.groups.commit(GROUP, claim, vec![world.offset(0, 2)]);
    let refused = commit(nobody()).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::UnknownMember)), "{refused}");
    let refused = commit(CommitClaim { epoch: 7, ..claim(&member) }).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::IllegalGeneration)), "{refused}");
    assert_eq!(world.committed(0).await, Some(1));
    commit(claim(&member)).await.unwrap();
    assert_eq!(world.committed(0).await, Some(2));
}

#[tokio::test]
async fn an_empty_group_is_deleted_with_its_offsets() {
    let world = World::new().await;
    let member = world.alone().await;
    world.groups.commit(GROUP, claim(&member), vec![world.offset(0, 2)]).await.unwrap();
    let refused = world.groups.delete(GROUP).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::NonEmptyGroup)), "{refused}");
    world.leave(member).await;
    world.groups.delete(GROUP).await.unwrap();
    assert_eq!(world.committed(0).await, None);
    assert_eq!(world.broker.storage().groups().load_group(GROUP).await.unwrap(), None);
    assert_eq!(world.alone().await.generation, 1);
}

#[tokio::test]
async fn a_consumer_group_continues_after_a_restart() {
    let mut world = World::new().await;
    let joined = world.groups.consumer_heartbeat(GROUP, None, heartbeat(0, true)).await.unwrap();
    assert_eq!(joined.assignment.as_ref().map(Assignment::len), Some(4));
    let stored = world.broker.storage().groups().load_group(GROUP).await.unwrap().unwrap();
    assert_eq!((stored.row.kind, stored.members.len()), (GroupKind::Consumer, 1));
    world.restart().await;
    let again =
        world.groups.consumer_heartbeat(GROUP, None, heartbeat(joined.member_epoch.0, false)).await.unwrap();
    assert_eq!((again.member_epoch, again.assignment), (joined.member_epoch, None));
    let other = Joining { protocol_type: "connect".into(), ..joining(None, "a") };
    let refused = world.groups.join(GROUP, other).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::InconsistentProtocol)), "{refused}");
    world.groups.consumer_heartbeat(GROUP, None, heartbeat(-1, false)).await.unwrap();
    assert_eq!(world.alone().await.generation, 1);
}

#[tokio::test]
async fn a_refused_request_neither_creates_nor_converts_a_group() {
    let mut world = World::new().await;
    let stranger = heartbeat(7, false);
    world.groups.consumer_heartbeat(GROUP, None, stranger.clone()).await.unwrap_err();
    assert_eq!(world.groups.describe(GROUP).await.unwrap(), None);
    assert_eq!(world.groups.list().await.unwrap(), []);

    let kind = async |world: &World| match world.groups.describe(GROUP).await.unwrap() {
        Some(GroupDescription::Classic(_)) => GroupKind::Classic,
        Some(GroupDescription::Consumer(_)) => GroupKind::Consumer,
        None => panic!("the group is there"),
    };
    let member = world.alone().await;
    world.leave(member).await;
    world.groups.consumer_heartbeat(GROUP, None, stranger).await.unwrap_err();
    assert_eq!(kind(&world).await, GroupKind::Classic);

    world.groups.consumer_heartbeat(GROUP, None, heartbeat(0, true)).await.unwrap();
    world.groups.consumer_heartbeat(GROUP, None, heartbeat(-1, false)).await.unwrap();
    world.groups.join(GROUP, joining(Some("stranger"), "a")).await.unwrap_err();
    assert_eq!(kind(&world).await, GroupKind::Consumer);
    world.restart().await;
    assert_eq!(kind(&world).await, GroupKind::Consumer);
}

#[tokio::test]
async fn groups_without_members_are_evicted_and_loaded_again() {
    let world = World::new().await;
    let member = world.alone().await;
    world.leave(member).await;
    for round in 0..3 {
        for number in 0..20 {
            let group = format!("other-{number}");
            world.groups.commit(&group, nobody(), vec![world.offset(0, round)]).await.unwrap();
        }
    }
    for number in 0..20 {
        let key = world.offset(0, 0).key;
        let group = format!("other-{number}");
        let rows = world.broker.storage().groups().read_offsets(&group, vec![key]).await.unwrap();
        assert_eq!(rows[0].offset, Offset(2));
    }
    // The member left the first generation, which began the second.
    assert_eq!(world.alone().await.generation, 3);
}

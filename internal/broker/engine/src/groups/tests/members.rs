//! Members join, stay and leave, and continue after a restart.

use super::*;

#[tokio::test]
async fn a_member_continues_after_a_restart_without_a_rebalance() {
    let mut fixture = Fixture::new().await;
    let member = fixture.alone().await;
    fixture.restart().await;
    fixture.groups.heartbeat(GROUP, member.clone()).await.unwrap();
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(1, 7)]).await.unwrap();
    assert_eq!(fixture.committed(1).await, Some(7));
    let Some(GroupDescription::Classic(described)) = fixture.groups.describe(GROUP).await.unwrap() else {
        panic!("a classic group")
    };
    assert_eq!((described.state, described.members.len()), (classic::GroupState::Stable, 1));
    assert_eq!(described.members[0].assignment, "all");
}

#[tokio::test]
async fn a_restart_renews_sessions_which_then_time_out() {
    let mut fixture = Fixture::new().await;
    let member = fixture.alone().await;
    fixture.clock.advance(Duration::from_secs(9));
    fixture.restart().await;
    fixture.clock.advance(Duration::from_secs(9));
    fixture.groups.heartbeat(GROUP, member.clone()).await.unwrap();
    fixture.clock.advance(Duration::from_secs(11));
    fixture.until_memberless().await;
    let refused = fixture.groups.heartbeat(GROUP, member).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::UnknownMember)), "{refused}");
    let stored = fixture.broker.storage().groups().load_group(GROUP).await.unwrap().unwrap();
    assert_eq!((stored.members.len(), stored.row.epoch), (0, 2));
    assert!(stored.row.empty_since.is_some());
}

#[tokio::test]
async fn commits_from_unknown_members_and_old_generations_are_refused() {
    let fixture = Fixture::new().await;
    fixture.groups.commit(GROUP, nobody(), vec![fixture.offset(0, 1)]).await.unwrap();
    let member = fixture.alone().await;
    let commit = |claim| fixture.groups.commit(GROUP, claim, vec![fixture.offset(0, 2)]);
    let refused = commit(nobody()).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::UnknownMember)), "{refused}");
    let refused = commit(CommitClaim { epoch: 7, ..claim(&member) }).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::IllegalGeneration)), "{refused}");
    assert_eq!(fixture.committed(0).await, Some(1));
    commit(claim(&member)).await.unwrap();
    assert_eq!(fixture.committed(0).await, Some(2));
}

#[tokio::test]
async fn an_empty_group_is_deleted_with_its_offsets() {
    let fixture = Fixture::new().await;
    let member = fixture.alone().await;
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 2)]).await.unwrap();
    let refused = fixture.groups.delete(GROUP).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::NonEmptyGroup)), "{refused}");
    fixture.leave(member).await;
    fixture.groups.delete(GROUP).await.unwrap();
    assert_eq!(fixture.committed(0).await, None);
    assert_eq!(fixture.broker.storage().groups().load_group(GROUP).await.unwrap(), None);
    assert_eq!(fixture.alone().await.generation, 1);
}

#[tokio::test]
async fn a_consumer_group_continues_after_a_restart() {
    let mut fixture = Fixture::new().await;
    let joined = fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(0, true)).await.unwrap();
    assert_eq!(joined.assignment.as_ref().map(Assignment::len), Some(4));
    let stored = fixture.broker.storage().groups().load_group(GROUP).await.unwrap().unwrap();
    assert_eq!((stored.row.kind, stored.members.len()), (GroupKind::Consumer, 1));
    fixture.restart().await;
    let again = fixture
        .groups
        .consumer_heartbeat(GROUP, None, heartbeat(joined.member_epoch.0, false))
        .await
        .unwrap();
    assert_eq!((again.member_epoch, again.assignment), (joined.member_epoch, None));
    let other = Joining { protocol_type: "connect".into(), ..joining(None, "a") };
    let refused = fixture.groups.join(GROUP, other).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::InconsistentProtocol)), "{refused}");
    fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(-1, false)).await.unwrap();
    assert_eq!(fixture.alone().await.generation, 1);
}

#[tokio::test]
async fn a_refused_request_neither_creates_nor_converts_a_group() {
    let mut fixture = Fixture::new().await;
    let stranger = heartbeat(7, false);
    fixture.groups.consumer_heartbeat(GROUP, None, stranger.clone()).await.unwrap_err();
    assert_eq!(fixture.groups.describe(GROUP).await.unwrap(), None);
    assert_eq!(fixture.groups.list().await.unwrap(), []);

    let kind = async |fixture: &Fixture| match fixture.groups.describe(GROUP).await.unwrap() {
        Some(GroupDescription::Classic(_)) => GroupKind::Classic,
        Some(GroupDescription::Consumer(_)) => GroupKind::Consumer,
        Some(GroupDescription::Share(_)) => GroupKind::Share,
        Some(GroupDescription::Streams(_)) => GroupKind::Streams,
        None => panic!("the group is there"),
    };
    let member = fixture.alone().await;
    fixture.leave(member).await;
    fixture.groups.consumer_heartbeat(GROUP, None, stranger).await.unwrap_err();
    assert_eq!(kind(&fixture).await, GroupKind::Classic);

    fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(0, true)).await.unwrap();
    fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(-1, false)).await.unwrap();
    fixture.groups.join(GROUP, joining(Some("stranger"), "a")).await.unwrap_err();
    assert_eq!(kind(&fixture).await, GroupKind::Consumer);
    fixture.restart().await;
    assert_eq!(kind(&fixture).await, GroupKind::Consumer);
}

#[tokio::test]
async fn groups_without_members_are_evicted_and_loaded_again() {
    let fixture = Fixture::new().await;
    let member = fixture.alone().await;
    fixture.leave(member).await;
    for round in 0..3 {
        for number in 0..20 {
            let group = format!("other-{number}");
            fixture.groups.commit(&group, nobody(), vec![fixture.offset(0, round)]).await.unwrap();
        }
    }
    for number in 0..20 {
        let key = fixture.offset(0, 0).key;
        let group = format!("other-{number}");
        let rows = fixture.broker.storage().groups().read_offsets(&group, vec![key]).await.unwrap();
        assert_eq!(rows[0].offset, Offset(2));
    }
    // The member left the first generation, which began the second.
    assert_eq!(fixture.alone().await.generation, 3);
}

//! Groups that change their protocol while they have members.

use super::*;

fn sync_of(member: &Member, assignments: Vec<(MemberId, Bytes)>) -> SyncRequest {
    SyncRequest { member: member.clone(), protocol_type: None, protocol: None, assignments }
}

async fn kind_and_members(fixture: &Fixture) -> (GroupKind, usize) {
    let stored = fixture.broker.storage().groups().load_group(GROUP).await.unwrap().unwrap();
    (stored.row.kind, stored.members.len())
}

async fn members_of_classic(fixture: &Fixture) -> usize {
    match fixture.groups.describe(GROUP).await.unwrap() {
        Some(GroupDescription::Classic(group)) => group.members.len(),
        _ => 0,
    }
}

async fn check_rebalances(fixture: &Fixture, member: &Member) {
    let told = fixture.groups.heartbeat(GROUP, member.clone()).await.unwrap_err();
    assert!(matches!(told, GroupError::Classic(Refusal::RebalanceInProgress)), "{told}");
}

#[tokio::test]
async fn a_group_changes_its_protocol_back_and_forth_over_restarts() {
    let mut fixture = Fixture::new().await;
    let before = member(&fixture.groups.join(GROUP, joining(None, "a")).await.unwrap());
    let all = Bytes::from_static(&[0, 1, 2, 3]);
    let synced = fixture.groups.sync(GROUP, sync_of(&before, vec![("a".into(), all.clone())])).await.unwrap();
    assert_eq!(synced.assignment, all);
    fixture.groups.commit(GROUP, claim(&before), vec![fixture.offset(0, 5)]).await.unwrap();

    let entered = fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(0, true)).await.unwrap();
    assert_eq!(entered.assignment, Some(Assignment::new()), "the classic member owns all partitions");
    assert_eq!(kind_and_members(&fixture).await, (GroupKind::Consumer, 2));
    fixture.restart().await;
    check_rebalances(&fixture, &before).await;
    fixture.groups.commit(GROUP, claim(&before), vec![fixture.offset(0, 6)]).await.unwrap();
    let mixed = member(&fixture.groups.join(GROUP, joining(Some("a"), "b")).await.unwrap());
    let synced = fixture.groups.sync(GROUP, sync_of(&mixed, vec![])).await.unwrap();
    assert_eq!(synced.assignment.len(), 2);
    let epoch = entered.member_epoch.0;
    let taken = fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(epoch, false)).await.unwrap();
    assert_eq!(taken.assignment.map(|assignment| assignment.len()), Some(2));
    fixture.restart().await;
    fixture.groups.heartbeat(GROUP, mixed.clone()).await.unwrap();

    fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(-1, false)).await.unwrap();
    assert_eq!(kind_and_members(&fixture).await, (GroupKind::Classic, 1));
    fixture.restart().await;
    check_rebalances(&fixture, &mixed).await;
    fixture.groups.commit(GROUP, claim(&mixed), vec![fixture.offset(1, 7)]).await.unwrap();
    let joined = fixture.groups.join(GROUP, joining(Some("a"), "b")).await.unwrap();
    assert_eq!((&joined.leader, joined.members.len()), (&Some("a".into()), 1), "it leads again");
    assert_eq!((fixture.committed(0).await, fixture.committed(1).await), (Some(6), Some(7)));
}

#[tokio::test]
async fn a_refused_kip_848_member_does_not_change_a_classic_group() {
    let fixture = Fixture::new().await;
    let member = fixture.alone().await;
    let stranger = fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(7, false)).await.unwrap_err();
    assert!(matches!(stranger, GroupError::Consumer(consumer::Refusal::UnknownMember { .. })), "{stranger}");
    let invalid = Heartbeat { rebalance_timeout: None, ..heartbeat(0, true) };
    let invalid = fixture.groups.consumer_heartbeat(GROUP, None, invalid).await.unwrap_err();
    assert!(matches!(invalid, GroupError::Consumer(consumer::Refusal::Invalid(_))), "{invalid}");
    assert_eq!(kind_and_members(&fixture).await, (GroupKind::Classic, 1));
    fixture.groups.heartbeat(GROUP, member).await.unwrap();
}

#[tokio::test]
async fn a_waiting_classic_member_must_rejoin_when_the_protocol_changes() {
    let fixture = Fixture::new().await;
    fixture.alone().await;
    let groups = fixture.groups.clone();
    let waiting = tokio::spawn(async move { groups.join(GROUP, joining(None, "b")).await });
    fixture.until(async || (members_of_classic(&fixture).await == 2).then_some(())).await;
    fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(0, true)).await.unwrap();
    let told = waiting.await.unwrap().unwrap_err();
    assert!(matches!(told, GroupError::Classic(Refusal::RebalanceInProgress)), "{told}");
    assert_eq!(fixture.groups.join(GROUP, joining(Some("b"), "c")).await.unwrap().member_id, "b".into());
}

#[tokio::test]
async fn a_static_member_that_changes_its_protocol_gets_free_partitions() {
    let fixture = Fixture::new().await;
    let of_static = |instance: &str, joining| Joining { instance_id: Some(instance.into()), ..joining };
    fixture.groups.join(GROUP, of_static("s1", joining(None, "a"))).await.unwrap();
    let groups = fixture.groups.clone();
    let second = of_static("s2", joining(None, "b"));
    let waiting = tokio::spawn(async move { groups.join(GROUP, second).await });
    fixture.until(async || (members_of_classic(&fixture).await == 2).then_some(())).await;
    let first = fixture.groups.join(GROUP, of_static("s1", joining(Some("a"), "c"))).await.unwrap();
    let second = waiting.await.unwrap().unwrap();
    let halves = [("a", [0, 1]), ("b", [2, 3])];
    let halves = halves.map(|(id, half)| (id.into(), Bytes::copy_from_slice(&half)));
    fixture.groups.sync(GROUP, sync_of(&member(&first), halves.to_vec())).await.unwrap();
    let half = fixture.groups.sync(GROUP, sync_of(&member(&second), vec![])).await.unwrap();
    assert_eq!(half.assignment, Bytes::from_static(&[2, 3]));

    let removed = LeavingMember { member_id: "".into(), instance_id: Some("s1".into()), reason: None };
    assert_eq!(fixture.groups.leave(GROUP, vec![removed]).await.unwrap(), [Ok(())]);
    let back = Heartbeat { instance_id: Some("s2".into()), ..heartbeat(0, true) };
    let back = fixture.groups.consumer_heartbeat(GROUP, None, back).await.unwrap();
    assert_eq!(back.assignment.map(|assignment| assignment.len()), Some(4));
}

//! Groups when the disk or the memory is full.

use ottla_storage::StateStoreError;

use super::*;

fn is_full<T: std::fmt::Debug>(answer: Result<T, GroupError>) {
    assert!(matches!(answer, Err(GroupError::Store(StateStoreError::DiskFull))), "{answer:?}");
}

#[tokio::test]
async fn a_failed_write_refuses_the_request_and_changes_nothing() {
    let fixture = Fixture::new().await;
    let member = fixture.alone().await;
    let store = MemoryStorage::of(fixture.broker.storage()).groups().clone();
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 1)]).await.unwrap();

    store.fail_changes(Some(StateStoreError::DiskFull));
    is_full(fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 2)]).await);
    let leaving = LeavingMember { member_id: member.member_id.clone(), instance_id: None, reason: None };
    is_full(fixture.groups.leave(GROUP, vec![leaving]).await);
    // Reads still work on a full disk. The member is still there, in the same generation.
    assert_eq!(fixture.committed(0).await, Some(1));
    fixture.groups.heartbeat(GROUP, member.clone()).await.unwrap();

    store.fail_changes(None);
    fixture.groups.heartbeat(GROUP, member.clone()).await.unwrap();
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 3)]).await.unwrap();
    fixture.leave(member).await;

    store.fail_changes(Some(StateStoreError::DiskFull));
    is_full(fixture.groups.delete(GROUP).await);
    is_full(fixture.groups.delete_offsets(GROUP, vec![fixture.offset(0, 0).key]).await);
    is_full(fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(0, true)).await);
    assert_eq!(fixture.committed(0).await, Some(3));
    store.fail_changes(None);
    fixture.groups.delete(GROUP).await.unwrap();
    assert_eq!(fixture.committed(0).await, None);
}

#[tokio::test]
async fn waiting_members_get_an_error_if_assignments_cannot_be_stored() {
    let fixture = Fixture::new().await;
    let first = fixture.alone().await;
    let rejoins = Joining { member_id: Some((&*first.member_id).into()), ..joining(None, "unused") };
    let (follower, leader) =
        tokio::join!(fixture.groups.join(GROUP, joining(None, "b")), fixture.groups.join(GROUP, rejoins));
    let leader = leader.unwrap();
    let follower = follower.unwrap();
    MemoryStorage::of(fixture.broker.storage()).groups().fail_changes(Some(StateStoreError::DiskFull));
    let sync = |joined: &Joined, assignments| {
        let member = member(joined);
        fixture.groups.sync(GROUP, SyncRequest { member, protocol_type: None, protocol: None, assignments })
    };
    let all = vec![(leader.member_id.clone(), Bytes::new()), (follower.member_id.clone(), Bytes::new())];
    let (waited, brought) = tokio::join!(sync(&follower, Vec::new()), sync(&leader, all));
    is_full(waited);
    is_full(brought);
    // The group is as it was last stored, in the previous generation.
    let refused = fixture.groups.heartbeat(GROUP, member(&follower)).await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::UnknownMember)), "{refused}");
    fixture.groups.heartbeat(GROUP, first).await.unwrap();
}

#[tokio::test]
async fn full_memory_refuses_new_groups_but_not_existing_members() {
    let mut settings = BrokerSettings::default();
    settings.apply("memory.budget", "32MiB").unwrap();
    let fixture = Fixture::with(settings).await;
    let member = fixture.alone().await;
    let fill = Bytes::from(vec![b'x'; 100_000]);
    let mut joined = 0;
    let refused = loop {
        let protocols = vec![Protocol { name: "range".into(), metadata: fill.clone() }];
        let joins = Joining { protocols, ..joining(None, "a") };
        match fixture.groups.join(&format!("large-{joined}"), joins).await {
            Ok(_) => joined += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, GroupError::NoMemory), "{refused}");
    // Three quarters of a quarter of the budget.
    assert!((55..=63).contains(&joined), "{joined}");
    fixture.groups.heartbeat(GROUP, member.clone()).await.unwrap();
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 1)]).await.unwrap();
    // Memory that a group frees is available to other groups.
    for number in 0..joined {
        let group = format!("large-{number}");
        let leaving = LeavingMember { member_id: "a".into(), instance_id: None, reason: None };
        fixture.groups.leave(&group, vec![leaving]).await.unwrap();
    }
    assert!(fixture.broker.memory().free() > fixture.broker.memory().total() / 2);
    fixture.groups.join("again", joining(None, "a")).await.unwrap();
}

#[tokio::test]
async fn in_full_memory_members_are_told_to_retry_if_they_add_data() {
    let mut settings = BrokerSettings::default();
    settings.apply("memory.budget", "32MiB").unwrap();
    let fixture = Fixture::with(settings).await;
    let saying = |bytes| vec![Protocol { name: "range".into(), metadata: Bytes::from(vec![b'x'; bytes]) }];
    let joins = |member: &str, bytes| Joining { protocols: saying(bytes), ..joining(Some(member), "unused") };
    let assigns = |joined: &Joined, bytes| SyncRequest {
        member: member(joined),
        protocol_type: None,
        protocol: None,
        assignments: vec![(joined.member_id.clone(), Bytes::from(vec![b'x'; bytes]))],
    };
    let subscribes = |epoch, prefix: &str| Heartbeat {
        topics: Some((0..1000).map(|number| format!("{prefix}-{number}").into()).collect()),
        ..heartbeat(epoch, true)
    };
    let first = Joining { protocols: saying(100_000), ..joining(None, "a") };
    let joined = fixture.groups.join(GROUP, first).await.unwrap();
    fixture.groups.sync(GROUP, assigns(&joined, 100_000)).await.unwrap();
    let entered = fixture.groups.consumer_heartbeat("consumers", None, subscribes(0, "topic")).await.unwrap();

    let mut others = 0;
    let refused = loop {
        let joins = Joining { protocols: saying(20_000), ..joining(None, "a") };
        match fixture.groups.join(&format!("other-{others}"), joins).await {
            Ok(_) => others += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, GroupError::NoMemory), "{refused}");

    // Repeated data takes no more memory.
    for _ in 0..3 {
        let joined = fixture.groups.join(GROUP, joins("a", 100_000)).await.unwrap();
        for _ in 0..2 {
            fixture.groups.sync(GROUP, assigns(&joined, 100_000)).await.unwrap();
        }
        let epoch = entered.member_epoch.0;
        fixture.groups.consumer_heartbeat("consumers", None, subscribes(epoch, "topic")).await.unwrap();
    }

    let busy = |refused: GroupError| assert!(matches!(refused, GroupError::Busy), "{refused}");
    busy(fixture.groups.join(GROUP, joins("a", 200_000)).await.unwrap_err());
    let joined = fixture.groups.join(GROUP, joins("a", 100_000)).await.unwrap();
    busy(fixture.groups.sync(GROUP, assigns(&joined, 200_000)).await.unwrap_err());
    let more = subscribes(entered.member_epoch.0, "another");
    busy(fixture.groups.consumer_heartbeat("consumers", None, more).await.unwrap_err());
}

#[tokio::test]
async fn requests_for_unknown_groups_do_not_use_up_memory() {
    let fixture = Fixture::new().await;
    for number in 0..1000 {
        let member = Member { member_id: "m".into(), instance_id: None, generation: 1 };
        fixture.groups.heartbeat(&format!("made-up-{number}"), member).await.unwrap_err();
    }
    assert_eq!(fixture.groups.list().await.unwrap(), []);
    assert!(fixture.broker.memory().free() >= fixture.broker.memory().total() - (4 << 20));
}

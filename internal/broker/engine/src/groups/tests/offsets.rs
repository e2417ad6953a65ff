//! Tests of committed offsets: fetching them, deleting them alone or with their topic, and expiry.

use tokio::task::spawn_blocking;

use super::*;

/// Longer than any offset is kept in these tests.
const LONG: Duration = Duration::from_secs(8 * 24 * 3600);

fn key(fixture: &Fixture, partition: i32) -> OffsetKey {
    fixture.offset(partition, 0).key
}

/// Lets a member join with a protocol type. Its metadata names the topic it subscribes to.
async fn joined(fixture: &Fixture, protocol_type: &str, metadata: &'static str) -> Member {
    let protocols =
        vec![Protocol { name: "range".into(), metadata: Bytes::from_static(metadata.as_bytes()) }];
    let joins = Joining { protocol_type: protocol_type.into(), protocols, ..joining(None, "a") };
    let joined = fixture.groups.join(GROUP, joins).await.unwrap();
    let member = member(&joined);
    let assignments = vec![(joined.member_id, Bytes::new())];
    let request = SyncRequest { member: member.clone(), protocol_type: None, protocol: None, assignments };
    fixture.groups.sync(GROUP, request).await.unwrap();
    member
}

#[tokio::test]
async fn offsets_are_deleted_with_their_topic() {
    let fixture = Fixture::new().await;
    let clicks = fixture.create("clicks", 1).await;
    let other = OffsetRow {
        key: OffsetKey { topic: clicks.id, partition: PartitionIndex(0) },
        topic_name: "clicks".into(),
        ..fixture.offset(0, 5)
    };
    fixture.groups.commit(GROUP, nobody(), vec![fixture.offset(0, 1), other.clone()]).await.unwrap();
    fixture.broker.controller().delete(clicks.id).await.unwrap();
    let page = fixture.groups.fetch_offset_page(GROUP, None, None, 10).await.unwrap();
    assert_eq!(page.rows, [fixture.offset(0, 1)]);
}

#[tokio::test]
async fn a_commit_that_races_with_the_deletion_of_its_topic_leaves_no_offset() {
    let fixture = Fixture::new().await;
    let clicks = fixture.create("clicks", 1).await;
    // The request was read while the topic still existed.
    let late = OffsetRow {
        key: OffsetKey { topic: clicks.id, partition: PartitionIndex(0) },
        topic_name: "clicks".into(),
        ..fixture.offset(0, 5)
    };
    fixture.broker.controller().delete(clicks.id).await.unwrap();
    fixture.groups.commit(GROUP, nobody(), vec![late, fixture.offset(0, 1)]).await.unwrap();
    let page = fixture.groups.fetch_offset_page(GROUP, None, None, 10).await.unwrap();
    assert_eq!(page.rows, [fixture.offset(0, 1)]);
}

#[tokio::test]
async fn remaining_offsets_of_deleted_topics_are_deleted_later() {
    let fixture = Fixture::new().await;
    let topic = fixture.broker.topics().named("orders").unwrap().id;
    fixture.groups.commit(GROUP, nobody(), vec![fixture.offset(0, 1)]).await.unwrap();
    let store = MemoryStorage::of(fixture.broker.storage()).groups().clone();
    store.fail_changes(Some(StateStoreError::DiskFull));
    fixture.broker.controller().delete(topic).await.unwrap();
    assert!(store.has_offsets(GROUP).await.unwrap());
    store.fail_changes(None);
    fixture.clock.advance(Duration::from_secs(24 * 3600));
    fixture.until(async || (!store.has_offsets(GROUP).await.unwrap()).then_some(())).await;
}

#[tokio::test]
async fn offsets_of_deleted_topics_are_deleted_at_startup() {
    let mut fixture = Fixture::new().await;
    let gone = OffsetRow {
        key: OffsetKey { topic: TopicId([9; 16]), partition: PartitionIndex(0) },
        topic_name: "gone".into(),
        ..fixture.offset(0, 5)
    };
    let store = MemoryStorage::of(fixture.broker.storage()).groups().clone();
    store.commit_offsets(GROUP, vec![gone.clone(), fixture.offset(0, 1)]).await.unwrap();
    fixture.restart().await;
    let keys = vec![gone.key, key(&fixture, 0)];
    assert_eq!(fixture.groups.fetch_offsets(GROUP, None, keys).await.unwrap(), [fixture.offset(0, 1)]);
}

#[tokio::test]
async fn kip_848_members_fetch_offsets_in_their_epoch() {
    let fixture = Fixture::new().await;
    let joined = fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(0, true)).await.unwrap();
    let fetch = |claim| fixture.groups.fetch_offsets(GROUP, claim, Vec::new());
    let claim = |member_id: &str, epoch| FetchClaim { member_id: Some(member_id.into()), epoch };
    fetch(None).await.unwrap();
    fetch(Some(FetchClaim { member_id: None, epoch: MemberEpoch(-1) })).await.unwrap();
    fetch(Some(claim("m", joined.member_epoch))).await.unwrap();
    for (member, epoch) in [("m", MemberEpoch(7)), ("stranger", joined.member_epoch)] {
        let refused = fetch(Some(claim(member, epoch))).await.unwrap_err();
        assert!(matches!(refused, GroupError::Offset(_)), "{refused}");
    }
}

#[tokio::test]
async fn offsets_of_subscribed_topics_are_not_deleted() {
    let fixture = Fixture::new().await;
    let delete =
        async || fixture.groups.delete_offsets(GROUP, vec![key(&fixture, 0), key(&fixture, 1)]).await;
    assert!(matches!(delete().await, Err(GroupError::NotFound)));
    fixture.groups.commit(GROUP, nobody(), vec![fixture.offset(0, 1)]).await.unwrap();
    let member = joined(&fixture, "consumer", "orders").await;
    assert_eq!(delete().await.unwrap(), [false, false]);
    assert_eq!(fixture.committed(0).await, Some(1));
    fixture.leave(member).await;
    let member = joined(&fixture, "connect", "orders").await;
    let refused = delete().await.unwrap_err();
    assert!(matches!(refused, GroupError::Classic(Refusal::NonEmptyGroup)), "{refused}");
    fixture.leave(member).await;
    joined(&fixture, "consumer", "clicks").await;
    assert_eq!(delete().await.unwrap(), [true, true]);
    assert_eq!(fixture.committed(0).await, None);
}

#[tokio::test]
async fn the_list_includes_groups_that_are_only_stored() {
    let fixture = Fixture::new().await;
    joined(&fixture, "connect", "").await;
    for number in 0..5 {
        let group = format!("simple-{number}");
        fixture.groups.commit(&group, nobody(), vec![fixture.offset(0, 1)]).await.unwrap();
    }
    fixture.groups.consumer_heartbeat("new", None, heartbeat(0, true)).await.unwrap();
    assert_eq!(fixture.groups.describe("nothing").await.unwrap(), None);
    let listed = fixture.groups.list().await.unwrap();
    let told: Vec<_> =
        listed.iter().map(|group| (&*group.id, group.kind, &*group.protocol_type, group.state)).collect();
    let simple = |id| (id, GroupKind::Classic, "", "Empty");
    let all = [
        ("new", GroupKind::Consumer, "consumer", "Stable"),
        (GROUP, GroupKind::Classic, "connect", "Stable"),
        simple("simple-0"),
        simple("simple-1"),
        simple("simple-2"),
        simple("simple-3"),
        simple("simple-4"),
    ];
    assert_eq!(told, all);
    let Some(GroupDescription::Classic(simple)) = fixture.groups.describe("simple-4").await.unwrap() else {
        panic!("a classic group")
    };
    assert_eq!(simple.state, classic::GroupState::Empty);
    fixture.groups.delete("simple-4").await.unwrap();
    assert!(matches!(fixture.groups.delete("simple-4").await, Err(GroupError::NotFound)));
    assert!(matches!(fixture.groups.delete("nothing").await, Err(GroupError::NotFound)));
}

#[tokio::test]
async fn a_member_commit_to_an_unknown_group_is_refused() {
    let fixture = Fixture::new().await;
    let claim = CommitClaim { member_id: "m".into(), epoch: 3, ..nobody() };
    let refused = fixture.groups.commit(GROUP, claim, vec![fixture.offset(0, 1)]).await.unwrap_err();
    assert!(matches!(refused, GroupError::NotFound), "{refused}");
}

/// An offset that is committed now.
fn now(fixture: &Fixture, partition: i32) -> OffsetRow {
    OffsetRow { committed_at: fixture.broker.clock().wall(), ..fixture.offset(partition, 1) }
}

#[tokio::test]
async fn a_group_without_members_expires_with_its_offsets() {
    let fixture = Fixture::with_retention().await;
    let member = joined(&fixture, "consumer", "orders").await;
    fixture.groups.commit(GROUP, claim(&member), vec![now(&fixture, 0)]).await.unwrap();
    fixture.groups.commit("simple", nobody(), vec![now(&fixture, 0)]).await.unwrap();
    fixture.clock.advance(LONG / 2);
    fixture.until_memberless().await;
    fixture.groups.commit("late", nobody(), vec![now(&fixture, 0)]).await.unwrap();
    fixture.clock.advance(LONG / 2);
    let left = async || {
        let ids: Vec<_> = fixture.groups.list().await.unwrap().into_iter().map(|group| group.id).collect();
        (ids == ["late".into(), GROUP.into()]).then_some(())
    };
    // The member was removed when its session timed out. The retention time of the group's offsets starts
    // then.
    fixture.until(left).await;
    assert_eq!(fixture.committed(0).await, Some(1));
    fixture.clock.advance(LONG);
    fixture.until(async || fixture.groups.list().await.unwrap().is_empty().then_some(())).await;
    assert_eq!(fixture.broker.storage().groups().load_group(GROUP).await.unwrap(), None);
    assert_eq!(fixture.committed(0).await, None);
}

#[tokio::test]
async fn offsets_expire_by_the_time_that_passes_after_the_clock_was_set() {
    let fixture = Fixture::with_retention().await;
    fixture.groups.commit(GROUP, nobody(), vec![now(&fixture, 0)]).await.unwrap();
    fixture.clock.set_wall_by(100 * LONG.as_millis() as i64);
    crate::groups::expiry::sweep(&fixture.groups).await.unwrap();
    assert_eq!(fixture.committed(0).await, Some(1));
    fixture.clock.advance(2 * LONG);
    crate::groups::expiry::sweep(&fixture.groups).await.unwrap();
    assert_eq!(fixture.committed(0).await, None);
}

#[tokio::test]
async fn offsets_from_before_a_correction_of_the_clock_survive_its_confirmation() {
    use crate::settings::{Brokers, SettingChange, SettingChanges};

    let fixture = Fixture::with_retention().await;
    fixture.groups.commit(GROUP, nobody(), vec![now(&fixture, 0)]).await.unwrap();
    fixture.clock.set_wall_by(500 * 86_400_000);
    for (seconds, cases) in [(1, 1), (fixture.broker.clock().wall().0 / 1000, 0)] {
        let change = ("clock.confirmed.at".into(), SettingChange::Set(seconds.to_string()));
        fixture
            .broker
            .controller()
            .alter_broker(Brokers::All, SettingChanges::Some(vec![change]), false)
            .await
            .unwrap();
        assert_eq!(fixture.broker.conditions().cases("clock-wrong").len(), cases);
        crate::groups::expiry::sweep(&fixture.groups).await.unwrap();
        assert_eq!(fixture.committed(0).await, Some(1));
    }
}

#[tokio::test]
async fn offsets_of_unsubscribed_topics_expire() {
    let fixture = Fixture::with_retention().await;
    let clicks = fixture.create("clicks", 1).await;
    let other = OffsetRow {
        key: OffsetKey { topic: clicks.id, partition: PartitionIndex(0) },
        topic_name: "clicks".into(),
        ..now(&fixture, 0)
    };
    fixture.groups.commit(GROUP, nobody(), vec![now(&fixture, 0), other.clone()]).await.unwrap();
    fixture.clock.advance(LONG);
    let joins = Heartbeat { topics: Some(vec!["clicks".into()]), ..heartbeat(0, true) };
    fixture.groups.consumer_heartbeat(GROUP, None, joins).await.unwrap();
    fixture.until(async || fixture.committed(0).await.is_none().then_some(())).await;
    assert_eq!(fixture.groups.fetch_offsets(GROUP, None, vec![other.key]).await.unwrap(), [other]);
}

#[tokio::test]
async fn a_group_without_members_and_offsets_is_deleted() {
    let fixture = Fixture::new().await;
    let member = joined(&fixture, "consumer", "orders").await;
    fixture.leave(member).await;
    assert_eq!(fixture.groups.list().await.unwrap().len(), 1);
    fixture.clock.advance(LONG);
    fixture.until(async || fixture.groups.list().await.unwrap().is_empty().then_some(())).await;
}

#[tokio::test]
async fn concurrent_commits_are_stored_in_order() {
    const COMMITS: i64 = 200;
    let fixture = Fixture::new().await;
    let member = fixture.alone().await;
    // Each partition has its own thread, which does not wait for one commit before it sends the next.
    let committing = (0..4).map(|partition| {
        let groups = fixture.groups.clone();
        let member = member.clone();
        let offsets: Vec<_> = (1..=COMMITS).map(|offset| fixture.offset(partition, offset)).collect();
        spawn_blocking(move || {
            let commit = async |offset| groups.commit(GROUP, claim(&member), vec![offset]).await.unwrap();
            let commits = offsets.into_iter().map(|offset| Box::pin(commit(offset))).collect();
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(join_in_order(commits));
        })
    });
    for committing in committing.collect::<Vec<_>>() {
        committing.await.unwrap();
    }
    for partition in 0..4 {
        assert_eq!(fixture.committed(partition).await, Some(COMMITS));
    }
}

/// Polls all futures in order until all are complete.
async fn join_in_order<F: Future<Output = ()> + Unpin>(mut futures: Vec<F>) {
    std::future::poll_fn(|context| {
        futures.retain_mut(|future| std::pin::Pin::new(future).poll(context).is_pending());
        if futures.is_empty() { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
}

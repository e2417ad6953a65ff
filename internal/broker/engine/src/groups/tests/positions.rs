//! Tests of where a group starts without a commit, and of how long the broker remembers that.

use std::sync::Arc;

use ottla_records::{BatchBuilder, BatchHeader, NewRecord};
use ottla_storage::{GroupChange, NOTE_SETTING, Produced, Stamp, StoredSettings, note_owner};

use super::*;
use crate::{groups::expiry::sweep, load_note};

const DAY: Duration = Duration::from_secs(86_400);
const NOTE_OF_0_6: &str = include_str!("../../consumers/history/consumers-0.6.0.json");

impl Fixture {
    /// The offsets of a group in each partition of a topic. The list of all its offsets must agree.
    async fn positions_of(&self, group: &str, topic: &str) -> Vec<Option<i64>> {
        let topic = self.broker.topics().named(topic).unwrap().clone();
        let keys = Vec::from_iter((0..topic.partitions.len() as i32).map(|it| topic.offset_key(it)));
        let mut listed = self.groups.fetch_offset_page(group, None, None, 1000).await.unwrap().rows;
        listed.retain(|it| it.key.topic == topic.id);
        assert_eq!(self.groups.fetch_offsets(group, None, keys.clone()).await.unwrap(), listed);
        keys.iter().map(|key| listed.iter().find(|it| it.key == *key).map(|it| it.offset.0)).collect()
    }

    async fn positions(&self, topic: &str) -> Vec<Option<i64>> {
        self.positions_of(GROUP, topic).await
    }

    /// The positions that a new member gets.
    async fn positions_of_member(&self, group: &str, topic: &str) -> Vec<Option<i64>> {
        let joining = Heartbeat { member_id: "new".into(), ..subscribing(&[topic]) };
        self.groups.consumer_heartbeat(group, None, joining).await.unwrap();
        self.positions_of(group, topic).await
    }

    async fn delete(&self, name: &str) {
        let id = self.broker.topics().named(name).unwrap().id;
        self.broker.controller().delete(id).await.unwrap();
    }

    async fn commit_now(&self, group: &str, partition: i32, offset: i64) {
        let row = OffsetRow { committed_at: self.broker.clock().wall(), ..self.offset(partition, offset) };
        self.groups.commit(group, nobody(), vec![row]).await.unwrap();
    }

    async fn sweep_after(&self, time: Duration) {
        self.clock.advance(time);
        sweep(&self.groups).await.unwrap();
        // A request waits for the sweep's write.
        self.groups.describe(GROUP).await.unwrap();
    }

    async fn grow_orders(&self, count: i32) {
        self.broker.controller().add_partitions("orders", count, false).await.unwrap();
    }

    async fn store_note(&self, text: &str) {
        let note = StoredSettings::from([(NOTE_SETTING.into(), text.into())]);
        self.broker.storage().settings().replace_settings(note_owner("consumers"), note, 0).await.unwrap();
    }

    /// Starts another broker on the same storage, without a clean stop.
    async fn crash(&mut self) {
        let storage = self.broker.env().storage.clone();
        let random = Arc::new(SeededRandom::new(2));
        let broker = Broker::start(storage, BrokerSettings::default(), self.clock.clone(), random).await;
        self.broker = Arc::new(broker.unwrap());
        self.restart().await;
    }
}

fn subscribing(topics: &[&str]) -> Heartbeat {
    Heartbeat { topics: Some(topics.iter().map(|it| (*it).into()).collect()), ..heartbeat(0, true) }
}

#[tokio::test]
async fn added_partitions_start_at_their_first_record_until_a_client_ends_that() {
    let mut fixture = Fixture::new().await;
    fixture.commit_now(GROUP, 0, 0).await;
    fixture.grow_orders(7).await;
    fixture.crash().await;
    assert_eq!(fixture.positions("orders").await[3..], [None, Some(0), Some(0), Some(0)]);

    fixture.commit_now(GROUP, 4, -1).await;
    fixture.groups.delete_offsets(GROUP, vec![fixture.offset(5, 0).key]).await.unwrap();
    fixture.restart().await;
    assert_eq!(fixture.positions("orders").await[4..], [Some(-1), None, Some(0)]);

    let all = Vec::from_iter([0, 4, 6].map(|it| fixture.offset(it, 0).key));
    fixture.groups.delete_offsets(GROUP, all).await.unwrap();
    assert_eq!(fixture.positions("orders").await, [None; 7]);
    assert_eq!(fixture.groups.list().await.unwrap(), []);
}

#[tokio::test]
async fn a_start_begins_the_interests_of_imported_offsets() {
    let mut fixture = Fixture::new().await;
    let storage = fixture.broker.env().storage.clone();
    storage.groups().commit_offsets(GROUP, vec![fixture.offset(0, 0)]).await.unwrap();
    fixture.restart().await;
    fixture.until(async || storage.groups().load_group(GROUP).await.unwrap()).await;
    fixture.grow_orders(5).await;
    assert_eq!(fixture.positions("orders").await[3..], [None, Some(0)]);
}

#[tokio::test]
async fn the_offset_of_a_new_partition_does_not_replace_the_first_commit_there() {
    let mut fixture = Fixture::new().await;
    fixture.commit_now(GROUP, 0, 0).await;
    fixture.restart().await;
    fixture.grow_orders(6).await;
    fixture.commit_now(GROUP, 4, 9).await;
    fixture.crash().await;
    assert_eq!(fixture.positions("orders").await[3..], [None, Some(9), Some(0)]);
}

#[tokio::test]
async fn the_positions_of_release_0_7_become_offsets_if_the_group_has_committed() {
    for has_committed in [true, false] {
        let mut fixture = Fixture::new().await;
        fixture.leave(fixture.alone().await).await;
        fixture.commit_now(GROUP, 0, 8).await;
        fixture.grow_orders(7).await;
        fixture.positions("orders").await;
        let storage = fixture.broker.env().storage.clone();
        let keys = (usize::from(has_committed)..7).map(|it| fixture.offset(it as i32, 0).key);
        storage.groups().delete_offsets(GROUP, keys.collect()).await.unwrap();
        let mut row = storage.groups().load_group(GROUP).await.unwrap().unwrap().row;
        let mut state: serde_json::Value = serde_json::from_slice(&row.state).unwrap();
        let orders = serde_json::json!({
            "id": fixture.offset(0, 0).key.topic.0,
            "older_partitions": 4,
            "begun_partitions": 6,
            "positions": {"0": 3, "1": 5, "2": 0, "4": -1},
            "assigned_at": 1,
        });
        state["interests"] =
            serde_json::json!({"has_committed": has_committed, "topics": {"orders": orders}});
        row.state = state.to_string().into();
        storage.groups().change_groups(vec![GroupChange::PutGroup(row)]).await.unwrap();
        fixture.restart().await;
        let expected = match has_committed {
            true => [Some(8), Some(5), Some(0), None, None, Some(0), Some(0)],
            false => [None, None, None, None, None, Some(0), Some(0)],
        };
        assert_eq!(fixture.positions("orders").await, expected);
    }
}

#[tokio::test]
async fn a_topic_that_comes_after_the_subscription_or_the_member_starts_at_its_first_record() {
    let fixture = Fixture::new().await;
    let joined = fixture.groups.consumer_heartbeat(GROUP, None, subscribing(&["named"])).await.unwrap();
    fixture.create("named", 1).await;
    fixture.create("matched", 1).await;
    let more =
        Heartbeat { member_epoch: joined.member_epoch, ..subscribing(&["named", "matched", "orders"]) };
    fixture.groups.consumer_heartbeat(GROUP, None, more).await.unwrap();
    for (topic, expected) in [("named", Some(0)), ("matched", Some(0)), ("orders", None)] {
        assert_eq!(fixture.positions(topic).await[0], expected, "{topic}");
    }
}

#[tokio::test]
async fn a_running_group_that_never_commits_loses_its_offset_for_good() {
    let fixture = Fixture::new().await;
    let joined = fixture.groups.consumer_heartbeat(GROUP, None, subscribing(&["later"])).await.unwrap();
    let log = fixture.create("later", 1).await.partitions[0].clone();
    let mut batch = BatchBuilder::new();
    batch.push(&NewRecord::default()).unwrap();
    let bytes = batch.build().unwrap();
    let header = BatchHeader::parse(&bytes).unwrap();
    let batch = Produced { bytes, header, stamp: Stamp::Keep, order_view: None };
    fixture.broker.storage().append_marker(log, batch).await.unwrap();
    let mut epoch = joined.member_epoch;
    let mut offsets = Vec::new();
    for _ in 0..10 {
        fixture.sweep_after(Duration::ZERO).await;
        offsets.extend(fixture.positions("later").await);
        for _ in 0..DAY.as_secs() / 40 {
            fixture.clock.advance(Duration::from_secs(40));
            let beat = fixture.groups.consumer_heartbeat(GROUP, None, heartbeat(epoch.0, false));
            epoch = beat.await.unwrap().member_epoch;
        }
    }
    assert_eq!(offsets, [&[Some(0); 7][..], &[None; 3]].concat());
}

#[tokio::test]
async fn a_group_that_cannot_store_the_offset_of_a_new_partition_still_answers() {
    let mut fixture = Fixture::new().await;
    let member = fixture.alone().await;
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 1)]).await.unwrap();
    let store = MemoryStorage::of(fixture.broker.storage()).groups().clone();
    store.fail_changes(Some(StateStoreError::DiskFull));
    fixture.grow_orders(5).await;
    let refused = fixture.groups.fetch_offsets(GROUP, None, vec![fixture.offset(4, 0).key]).await;
    assert!(matches!(refused, Err(GroupError::Store(StateStoreError::DiskFull))), "{refused:?}");
    fixture.groups.heartbeat(GROUP, member).await.unwrap();

    store.fail_changes(None);
    fixture.restart().await;
    let rows = fixture.groups.fetch_offsets(GROUP, None, vec![fixture.offset(4, 0).key]).await.unwrap();
    // It has the time of the group's last commit in the topic.
    assert_eq!(rows, [fixture.offset(4, 0)]);
}

#[tokio::test]
async fn a_member_cannot_keep_its_position_in_a_topic_that_was_created_again() {
    let mut fixture = Fixture::new().await;
    let member = fixture.alone().await;
    fixture.delete("orders").await;
    fixture.create("orders", 2).await;
    let refused = fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 50)]).await;
    assert!(matches!(refused, Err(GroupError::Classic(Refusal::UnknownMember))), "{refused:?}");
    let member = fixture.alone().await;
    assert_eq!(fixture.positions("orders").await, [Some(0); 2]);

    // The members go only once.
    fixture.restart().await;
    fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 7)]).await.unwrap();
}

#[tokio::test]
async fn a_member_that_was_just_removed_still_reads_its_other_topics() {
    let fixture = Fixture::new().await;
    fixture.create("other", 1).await;
    fixture.groups.consumer_heartbeat(GROUP, None, subscribing(&["orders", "other"])).await.unwrap();
    for name in ["orders", "other"] {
        fixture.delete(name).await;
        fixture.create(name, 1).await;
        let is_empty = async || fixture.groups.list().await.unwrap()[0].members == 0;
        fixture.until(async || is_empty().await.then_some(())).await;
    }
    fixture.groups.consumer_heartbeat(GROUP, None, subscribing(&["orders", "other"])).await.unwrap();
    for name in ["orders", "other"] {
        assert_eq!(fixture.positions(name).await, [Some(0)], "{name}");
    }
}

#[tokio::test]
async fn a_thousand_and_one_readers_survive_a_deletion_that_stores_nothing_for_them_and_a_crash() {
    let mut fixture = Fixture::new().await;
    let groups = Vec::from_iter((0..1001).map(|it| format!("group-{it}")));
    for group in &groups {
        fixture.groups.consumer_heartbeat(group, None, heartbeat(0, true)).await.unwrap();
    }
    // Only this commit of the deletion reaches the disk.
    fixture.broker.storage().topics().mark_deleting(fixture.offset(0, 0).key.topic).await.unwrap();
    fixture.crash().await;
    fixture.create("orders", 1).await;
    for group in &groups {
        assert_eq!(fixture.positions_of_member(group, "orders").await, [Some(0)], "{group}");
    }
}

#[tokio::test]
async fn a_stopped_group_waits_a_day_for_its_deleted_topic() {
    for (case, expected) in [("soon", Some(0)), ("late", None), ("deleted", None)] {
        let fixture = Fixture::new().await;
        let member = fixture.alone().await;
        fixture.groups.commit(GROUP, claim(&member), vec![fixture.offset(0, 0)]).await.unwrap();
        fixture.leave(member).await;
        fixture.delete("orders").await;
        fixture.sweep_after(Duration::ZERO).await;
        fixture.sweep_after(if case == "late" { 2 * DAY } else { DAY / 2 }).await;
        if case == "deleted" {
            fixture.groups.delete(GROUP).await.unwrap();
        }
        fixture.create("orders", 1).await;
        fixture.sweep_after(30 * DAY).await;
        fixture.sweep_after(30 * DAY).await;
        assert_eq!(fixture.positions("orders").await, [expected], "{case}");
        assert_eq!(fixture.groups.list().await.unwrap().len(), usize::from(expected.is_some()), "{case}");
    }
}

#[tokio::test]
async fn stopped_groups_keep_their_offsets_and_the_shortest_lived_go_first() {
    let fixture = Fixture::new().await;
    let groups = Vec::from_iter((0..1002).map(|it| format!("group-{it}")));
    for group in &groups {
        fixture.commit_now(group, 0, 0).await;
    }
    fixture.clock.advance(Duration::from_secs(60));
    for group in groups.iter().filter(|it| !["group-7", "group-900"].contains(&it.as_str())) {
        fixture.commit_now(group, 0, 0).await;
    }
    fixture.sweep_after(6 * DAY).await;
    assert_eq!(fixture.groups.list().await.unwrap().len(), 1002);
    fixture.sweep_after(400 * DAY).await;
    let left = fixture.groups.list().await.unwrap();
    let gone = groups.iter().filter(|id| left.iter().all(|it| *it.id != ***id));
    assert_eq!(Vec::from_iter(gone), ["group-7", "group-900"]);
}

#[tokio::test]
async fn a_reader_that_release_0_6_has_noted_starts_the_next_topic_at_its_first_record() {
    let mut fixture = Fixture::new().await;
    let contents: crate::consumers::history::Contents = serde_json::from_str(NOTE_OF_0_6).unwrap();
    fixture.clock.set_wall_by(contents.readers[0].at - fixture.broker.clock().wall().0);
    fixture.store_note(NOTE_OF_0_6).await;
    fixture.crash().await;
    fixture.create("visits", 1).await;
    assert_eq!(fixture.positions_of_member("tracker", "visits").await, [Some(0)]);
    assert_eq!(fixture.positions_of_member("billing", "visits").await, [None]);
    let contents = fixture.broker.env().consumer_history.contents();
    assert_eq!([contents.losses.len(), contents.faults.len(), contents.deleted_topics.len()], [3, 2, 2]);
}

#[tokio::test]
async fn an_unreadable_note_is_kept_and_reported() {
    let mut fixture = Fixture::new().await;
    fixture.store_note("{\"losses\":7").await;
    fixture.crash().await;
    let env = fixture.broker.env();
    crate::topics::losses::publish(env, &fixture.broker.topics());
    let cases = fixture.broker.conditions().cases("task-failed");
    assert_eq!(Vec::from_iter(cases.iter().map(|it| &*it.subject)), ["reading the history of consumers"]);
    assert_eq!(load_note(env, "consumers.unreadable").await.unwrap().as_deref(), Some("{\"losses\":7"));
}

#[tokio::test]
async fn unreadable_interests_are_never_overwritten() {
    let mut fixture = Fixture::new().await;
    fixture.commit_now(GROUP, 0, 0).await;
    let storage = fixture.broker.env().storage.clone();
    let mut row = storage.groups().load_group(GROUP).await.unwrap().unwrap().row;
    row.state = String::from_utf8_lossy(&row.state).replace("true", "\"yes\"").into();
    storage.groups().change_groups(vec![GroupChange::PutGroup(row.clone())]).await.unwrap();
    fixture.restart().await;
    let refused = fixture.groups.commit(GROUP, nobody(), vec![fixture.offset(0, 1)]).await;
    assert!(matches!(refused, Err(GroupError::Unreadable(_))), "{refused:?}");
    fixture.clock.advance(30 * DAY);
    sweep(&fixture.groups).await.unwrap();
    assert_eq!(storage.groups().load_group(GROUP).await.unwrap().unwrap().row, row);
}

//! The requirements for a store of topics.

use std::collections::{BTreeMap, HashSet};

use ottla_records::{LogId, Offset, ProducerId, TimestampMs, TopicId};
use ottla_storage::{Arrival, CreateTopicError, TopicRow, TopicState, TopicStore};

use super::topic;

/// Checks an empty store.
///
/// # Panics
/// If the store violates a requirement.
pub async fn topics(store: &dyn TopicStore) {
    assert_eq!(rows(store).await, [], "a new store is empty");
    let ids = created_topics_are_loaded(store).await;
    names_of_live_topics_are_unique(store).await;
    let ids = topics_change(store, ids).await;
    deletion_has_two_steps(store, ids).await;
    arrivals_last_as_long_as_their_topic(store).await;
    producer_ids_are_given_once(store).await;
    the_first_cluster_id_stays(store).await;
}

async fn arrivals_last_as_long_as_their_topic(store: &dyn TopicStore) {
    let row = store.create(topic(99, 2)).await.unwrap();
    let [first, second] = [row.logs[0].min(row.logs[1]), row.logs[0].max(row.logs[1])];
    let at = |log, end, at| Arrival { log, end: Offset(end), at: TimestampMs(at) };
    let all = || store.arrivals(vec![second, first, LogId(1 << 40)]);
    assert_eq!(all().await.unwrap(), []);
    let added = vec![at(second, 1, 5), at(first, 9, 7), at(first, 3, 8), at(LogId(1 << 40), 1, 1)];
    store.change_arrivals(Vec::new(), added).await.unwrap();
    store.change_arrivals(vec![at(first, 9, 7)], vec![at(first, 9, 6), at(second, 1, 9)]).await.unwrap();
    assert_eq!(all().await.unwrap(), [at(first, 3, 8), at(first, 9, 6), at(second, 1, 5)]);
    assert_eq!(store.arrivals(vec![second]).await.unwrap(), [at(second, 1, 5)]);

    store.mark_deleting(row.id).await.unwrap();
    store.change_arrivals(Vec::new(), vec![at(first, 10, 9)]).await.unwrap();
    assert_eq!(all().await.unwrap(), []);
    store.drop_deleted(row.id).await.unwrap();
}

/// All rows, sorted by id.
pub(super) async fn rows(store: &dyn TopicStore) -> Vec<TopicRow> {
    let mut rows = store.load().await.unwrap();
    rows.sort_by_key(|row| row.id);
    rows
}

/// Creates topics 1 to 3 and returns their log ids.
async fn created_topics_are_loaded(store: &dyn TopicStore) -> HashSet<LogId> {
    let mut created = Vec::new();
    for (number, partitions) in [(1, 1), (2, 50), (3, 3)] {
        let mut new = topic(number, partitions);
        let settings =
            [("retention.ms", "-1"), ("cleanup.policy", "compact,delete"), ("odd", "\u{1F9A6} '\n")];
        new.settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let row = store.create(new.clone()).await.unwrap();
        assert_eq!((row.id, &row.name, &row.settings), (new.id, &new.name, &new.settings));
        assert_eq!(row.state, TopicState::Live);
        assert_eq!(row.logs.len(), partitions as usize);
        created.push(row);
    }
    let ids: HashSet<LogId> = created.iter().flat_map(|row| row.logs.iter().copied()).collect();
    assert_eq!(ids.len(), 54, "each partition has a log of its own");
    assert!(!ids.contains(&LogId(0)), "log ids start at 1");
    assert_eq!(rows(store).await, created);
    ids
}

async fn names_of_live_topics_are_unique(store: &dyn TopicStore) {
    let before = rows(store).await;
    let again = ottla_storage::NewTopic { id: TopicId([9; 16]), ..topic(1, 1) };
    let refused = store.create(again.clone()).await;
    assert!(matches!(&refused, Err(CreateTopicError::Exists(name)) if *name == again.name), "{refused:?}");
    assert_eq!(rows(store).await, before);

    let upper = ottla_storage::NewTopic { id: TopicId([8; 16]), name: again.name.to_uppercase(), ..again };
    store.create(upper).await.expect("names are case-sensitive");
    assert!(store.mark_deleting(TopicId([8; 16])).await.unwrap());
    store.drop_deleted(TopicId([8; 16])).await.unwrap();

    let same_id = ottla_storage::NewTopic { name: "another".into(), ..topic(1, 1) };
    let refused = store.create(same_id).await;
    assert!(matches!(refused, Err(CreateTopicError::Store(_))), "a topic id was used twice");
    assert_eq!(rows(store).await, before);
}

/// Changes topic 3. Returns the log ids used so far.
async fn topics_change(store: &dyn TopicStore, mut used: HashSet<LogId>) -> HashSet<LogId> {
    let three = topic(3, 1).id;
    let unknown = topic(7, 1).id;
    let settings: BTreeMap<String, String> = [("retention.ms".into(), "7".into())].into();
    assert!(!store.set_settings(unknown, settings.clone(), u64::MAX).await.unwrap());
    assert_eq!(store.add_partitions(unknown, 5).await.unwrap(), None);
    let mut expected = rows(store).await;
    assert!(store.set_settings(three, settings.clone(), u64::MAX).await.unwrap());
    let added = store.add_partitions(three, 5).await.unwrap().unwrap();
    assert_eq!(added.len(), 2);
    assert!(added.iter().all(|log| used.insert(*log)), "a log id was used twice");
    assert_eq!(store.add_partitions(three, 5).await.unwrap(), Some(Vec::new()));
    let row = expected.iter_mut().find(|row| row.id == three).unwrap();
    row.settings = settings;
    row.logs.extend(added);
    assert_eq!(rows(store).await, expected);
    used
}

async fn deletion_has_two_steps(store: &dyn TopicStore, mut used: HashSet<LogId>) {
    let [one, two, unknown] = [topic(1, 1), topic(2, 1), topic(7, 1)];
    assert!(!store.mark_deleting(unknown.id).await.unwrap(), "the topic does not exist");
    store.drop_deleted(two.id).await.unwrap();
    assert_eq!(state(store, two.id).await, Some(TopicState::Live), "only marked topics are removed");

    assert!(store.mark_deleting(one.id).await.unwrap());
    assert!(!store.mark_deleting(one.id).await.unwrap(), "it is no longer live");
    assert_eq!(state(store, one.id).await, Some(TopicState::Deleting));
    let successor = ottla_storage::NewTopic { id: TopicId([77; 16]), ..one.clone() };
    let successor = store.create(successor).await.expect("the name is free");
    assert!(successor.logs.iter().all(|log| used.insert(*log)), "a log id was reused");
    assert_eq!(state(store, one.id).await, Some(TopicState::Deleting));

    store.drop_deleted(one.id).await.unwrap();
    store.drop_deleted(one.id).await.unwrap();
    assert_eq!(state(store, one.id).await, None);
    assert!(store.mark_deleting(successor.id).await.unwrap());
    store.drop_deleted(successor.id).await.unwrap();
    let last = store.create(topic(4, 5)).await.unwrap();
    assert!(last.logs.iter().all(|log| used.insert(*log)), "the log id of a removed topic was reused");
    assert_eq!(last.settings, BTreeMap::new(), "the settings of a removed topic reappeared");
}

async fn producer_ids_are_given_once(store: &dyn TopicStore) {
    let mut next = 0;
    for count in [1, 1000, 1, 0, u32::MAX, 1000] {
        let block = store.reserve_producer_ids(count, ProducerId(0)).await.unwrap();
        assert_eq!(block.count, count);
        assert!(block.first.0 >= next, "{block:?} overlaps with the ones before, which end at {next}");
        next = block.first.0 + i64::from(count);
    }
}

async fn the_first_cluster_id_stays(store: &dyn TopicStore) {
    assert_eq!(store.cluster_id("first").await.unwrap(), "first");
    assert_eq!(store.cluster_id("second").await.unwrap(), "first");
}

async fn state(store: &dyn TopicStore, id: TopicId) -> Option<TopicState> {
    rows(store).await.iter().find(|row| row.id == id).map(|row| row.state)
}

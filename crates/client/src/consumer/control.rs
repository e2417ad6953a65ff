//! Pausing, resuming and seeking, for the reader and for the handles of other tasks.
//!
//! A call changes the shared state at once, and never waits for the reader. The data that the reader has already taken is
//! not in that state. So the call also sets a flag, which the reader checks before each record.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    driver::SharedConsumer,
    partition::{Item, Key, Partition, StartAt},
    state::ConsumerState,
};
use crate::{
    config::ConsumerConfig,
    coordinator::Coordinator,
    error::{Error, ErrorKind},
    kafka::Kafka,
};

/// The part of a consumer that any task can use.
pub(super) struct Control {
    pub(super) kafka: Kafka,
    pub(super) config: Arc<ConsumerConfig>,
    pub(super) shared: Arc<SharedConsumer>,
    /// The coordinator of the last commit without membership, which saves a search in each commit.
    pub(super) coordinator: Mutex<Option<Arc<Coordinator>>>,
    /// Set and cleared only while the state is locked.
    has_changes: AtomicBool,
    reader: AtomicWaker,
}

impl Control {
    pub(super) fn new(kafka: Kafka, config: Arc<ConsumerConfig>, shared: Arc<SharedConsumer>) -> Self {
        let has_changes = AtomicBool::new(false);
        let reader = AtomicWaker::new();
        Self { kafka, config, shared, coordinator: Mutex::new(None), has_changes, reader }
    }

    pub(super) fn seek(&self, topic: &str, partition: i32, to: StartAt) -> Result<(), Error> {
        self.change(topic, partition, |state, key| state.seek(key, to, Instant::now()))
    }

    pub(super) fn pause(&self, topic: &str, partition: i32) -> Result<(), Error> {
        self.change(topic, partition, |state, key| state.pause(key, None))
    }

    pub(super) fn resume(&self, topic: &str, partition: i32) -> Result<(), Error> {
        self.change(topic, partition, ConsumerState::resume)
    }

    pub(super) fn assignment(&self) -> Vec<(Arc<str>, i32)> {
        self.shared.state.lock().partitions.keys().map(Key::to_pair).collect()
    }

    /// Looks at a partition, if it is assigned.
    pub(super) fn of<T>(&self, topic: &str, partition: i32, look: impl FnOnce(&Partition) -> T) -> Option<T> {
        let key = Key { topic: topic.into(), partition };
        self.shared.state.lock().partitions.get(&key).map(look)
    }

    /// Whether the reader must check the data that it has taken.
    #[inline]
    pub(super) fn has_changes(&self) -> bool {
        self.has_changes.load(Ordering::Acquire)
    }

    /// The reader checks its data against this locked state.
    pub(super) fn clear_changes(&self, _locked: &ConsumerState) {
        self.has_changes.store(false, Ordering::Release);
    }

    /// Wakes the reader when there is a change.
    pub(super) fn wait(&self, reader: &Waker) {
        self.reader.register(reader);
        if self.has_changes() {
            self.reader.wake();
        }
    }

    fn change(
        &self,
        topic: &str,
        partition: i32,
        change: impl FnOnce(&mut ConsumerState, &Key),
    ) -> Result<(), Error> {
        let key = Key { topic: topic.into(), partition };
        let mut state = self.shared.state.lock();
        if !state.partitions.contains_key(&key) {
            let error = Error::new(ErrorKind::UnknownTopic, format!("{key} is not assigned"));
            return Err(error.about(&key.topic, Some(partition)));
        }
        change(&mut state, &key);
        self.has_changes.store(true, Ordering::Release);
        drop(state);
        self.shared.changed.notify_one();
        self.reader.wake();
        Ok(())
    }
}

impl ConsumerState {
    /// Continues at another position. An offset belongs to the log that the program knows. If that log has changed before
    /// the offset, the reader gets the report instead, as it does if the change comes just after the seek.
    fn seek(&mut self, key: &Key, to: StartAt, now: Instant) {
        let report = match to {
            StartAt::Offset(offset) => self.partitions.get(key).and_then(|it| it.report_against(offset)),
            _ => None,
        };
        match report {
            Some(place) => self.skip_to(key, place),
            None => self.start(key, to, now),
        }
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.sought = partition.generation;
        }
    }

    /// Drops the items before this place in the queue, and begins a new generation with the others.
    fn skip_to(&mut self, key: &Key, place: usize) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        self.last_generation += 1;
        partition.generation = self.last_generation;
        partition.is_asking = false;
        for item in partition.queue.drain(..place) {
            if let Item::Chunk(chunk) = item {
                partition.untaken -= chunk.size();
                self.untaken -= chunk.size();
            }
        }
        for item in &mut partition.queue {
            if let Item::Chunk(chunk) = item {
                chunk.set_generation(partition.generation);
            }
        }
    }

    /// Whether the program has moved the position since it fetched data in this generation.
    pub(super) fn is_outdated(&self, key: &Key, generation: u64) -> bool {
        self.partitions.get(key).is_none_or(|partition| generation < partition.sought)
    }
}

//! The changes of an import, a repair and a backup in SQL. Each method is one durable transaction.

use std::{collections::BTreeMap, path::PathBuf};

use ottla_records::{LogId, ProducerInstance, TimestampMs, TopicId};
use ottla_storage::{
    NewTopic, OffsetRow, QueueChange, SecurityChange, TopicRow, TopicState, TransactionChange, TransactionRow,
};
use rusqlite::Connection;

use super::{
    error::{RequestError, StateError},
    groups, offsets,
    open::WritableDb,
    queues,
    read_only::ReadOnlyStateDb,
    registry,
    repeats::Repeats,
    security, settings, topics, transactions,
};

/// The id of the deleted topic that has the new logs until they are complete.
pub const PLACEHOLDER: TopicId = TopicId(*b"unfinishedimport");

/// Committed offsets, by group.
pub type GroupOffsets = BTreeMap<String, Vec<OffsetRow>>;

/// Everything that an import adds besides logs.
#[derive(Debug, Default)]
pub struct AdoptedState {
    /// The topics, which have all reserved logs.
    pub topics: Vec<TopicRow>,
    /// The committed offsets of these topics.
    pub offsets: GroupOffsets,
    /// Transactional ids, none of which has an open transaction.
    pub transactions: Vec<TransactionRow>,
    /// Users and permissions.
    pub security: Vec<SecurityChange>,
    /// The cluster id for a directory that has none yet.
    pub cluster_id: Option<String>,
    /// New producers get no lower id.
    pub next_producer_id: i64,
}

/// The state database of a locked data directory.
#[derive(Debug)]
pub struct AdoptingDb {
    path: PathBuf,
    db: WritableDb,
}

impl AdoptingDb {
    /// Opens, creates or migrates the database.
    pub fn open(path: PathBuf) -> Result<Self, StateError> {
        Ok(Self { db: WritableDb::open(&path)?, path })
    }

    /// Opens the database of a backup, which keeps its version and stays a single file.
    pub fn of_copy(path: PathBuf) -> Result<Self, StateError> {
        Ok(Self { db: WritableDb::of_copy(&path)?, path })
    }

    /// Stores an unlimited retention, unless a start has stored its own. Returns whether it did.
    pub fn keep_records_if_unknown(&self) -> Result<bool, StateError> {
        self.transact(&settings::keep_records_if_unknown)
    }

    /// Brings the schema registry of a backup up to a later snapshot of its original, and skips schema ids.
    pub fn complete_registry(
        &self,
        original: ReadOnlyStateDb,
        restored_at: Option<TimestampMs>,
    ) -> Result<(), StateError> {
        self.transact(&|db| registry::complete_copy(db, &original.db, restored_at))
    }

    /// Skips the schema ids that the original of a restored database may have given out.
    pub fn skip_schema_ids(&self, now: TimestampMs) -> Result<(), StateError> {
        self.transact(&|db| registry::skip_ids(db, Some(now)))
    }

    /// Stores a text that the broker reads as its note with this name.
    pub fn store_note(&self, name: &str, text: &str) -> Result<(), StateError> {
        self.transact(&|db| settings::store_note(db, name, text))
    }

    /// Sets `log.retention.paused`, as an operator would.
    pub fn pause_retention(&self) -> Result<(), StateError> {
        self.transact(&settings::pause_retention)
    }

    /// All topics, and the id of the next new log.
    pub fn topics(&self) -> Result<(Vec<TopicRow>, LogId), StateError> {
        self.transact(&|db| Ok((topics::load(db)?, LogId(topics::next_log_id(db)?.cast_unsigned()))))
    }

    pub fn bucket_wait(&self) -> Result<super::BucketWait, StateError> {
        self.transact(&super::bucket_wait::load)
    }

    pub fn has_security(&self) -> Result<bool, StateError> {
        self.transact(&|db| security::load(db).map(|rows| !rows.users.is_empty() || !rows.acls.is_empty()))
    }

    pub fn transaction(&self, id: &str) -> Result<Option<TransactionRow>, StateError> {
        self.transact(&|db| Ok(transactions::load(db, id, 1)?.pop().filter(|row| *row.id == *id)))
    }

    pub fn next_producer_id(&self) -> Result<i64, StateError> {
        self.transact(&topics::next_producer_id)
    }

    /// Returns the placeholder's logs, whose ids are consecutive.
    pub fn add_placeholder(&self, partitions: u32) -> Result<Vec<LogId>, StateError> {
        // No real topic has a space in its name.
        let name = "unfinished import".into();
        let topic = NewTopic { id: PLACEHOLDER, name, partitions, settings: BTreeMap::new(), replicas: None };
        self.transact(&|db| {
            let row = topics::create(db, &topic)?;
            topics::mark_deleting(db, PLACEHOLDER)?;
            Ok(row.map(|row| row.logs).unwrap_or_default())
        })
    }

    pub fn remove_placeholder(&self) -> Result<(), StateError> {
        self.transact(&|db| topics::drop_deleted(db, PLACEHOLDER))
    }

    pub fn replace_placeholder(&self, state: &AdoptedState) -> Result<(), StateError> {
        self.transact(&|db| {
            topics::drop_deleted(db, PLACEHOLDER)?;
            let mut deleted = topics::load(db)?;
            deleted.retain(|it| it.state == TopicState::Deleting);
            for topic in &state.topics {
                free_id(db, topic.id, &deleted)?;
                topics::insert(db, topic)?;
            }
            for (group, rows) in &state.offsets {
                offsets::commit(db, &Repeats::default(), group, rows)?;
            }
            for row in state.transactions.iter().cloned() {
                transactions::change(db, &TransactionChange { row, partitions: Vec::new(), offsets: None })?;
            }
            if let Some(id) = &state.cluster_id {
                topics::cluster_id(db, id)?;
            }
            topics::skip_producer_ids(db, state.next_producer_id)?;
            security::change(db, &state.security)
        })
    }

    /// Makes the consumers of all groups join again.
    pub fn remove_group_members(&self, now: TimestampMs) -> Result<(), StateError> {
        self.transact(&|db| groups::remove_all_members(db, now))
    }

    /// Stores these rows, each with the next epoch of its producer.
    pub fn raise_epochs(&self, rows: &[TransactionRow]) -> Result<(), StateError> {
        self.change_producers(rows, 1)
    }

    /// Stores these rows, each with a new producer id.
    pub fn replace_producers(&self, rows: &[TransactionRow]) -> Result<(), StateError> {
        self.change_producers(rows, i16::MAX)
    }

    fn change_producers(&self, rows: &[TransactionRow], skipped_epochs: i16) -> Result<(), StateError> {
        self.transact(&|db| {
            for row in rows {
                // The greatest epoch is only for markers.
                let producer = match row.producer.epoch.0.saturating_add(skipped_epochs) {
                    i16::MAX => ProducerInstance::new(topics::reserve_producer_ids(db, 1)?.first.0, 0),
                    epoch => ProducerInstance::new(row.producer.id.0, epoch),
                };
                let row = TransactionRow { producer, ..row.clone() };
                transactions::change(db, &TransactionChange { row, partitions: Vec::new(), offsets: None })?;
            }
            Ok(())
        })
    }

    pub(crate) fn transact<T>(
        &self,
        work: &dyn Fn(&Connection) -> Result<T, RequestError>,
    ) -> Result<T, StateError> {
        let mut result = None;
        let done = self.db.transact(&mut |db| work(db).map(|it| result = Some(it)));
        done.map_err(|failure| StateError::of_request(&self.path, failure))?;
        self.db.mark.sync().map_err(|error| StateError::io(&self.path, error))?;
        Ok(result.expect("a transaction that succeeds has run its work"))
    }
}

/// Removes the traces of an earlier copy of a topic. The write-ahead log may still refer to its logs, so they move to a
/// deleted topic with another id.
fn free_id(db: &Connection, id: TopicId, deleted: &[TopicRow]) -> Result<(), RequestError> {
    let mut after = Some(0);
    while let Some(group) = after {
        after = offsets::delete_of_topic(db, id, group)?;
    }
    queues::change(db, &Repeats::default(), &[QueueChange::Forget { group: None, topic: Some(id) }])?;
    topics::drop_deleted(db, id)?;
    if let Some(old) = deleted.iter().find(|it| it.id == id)
        && let Some(log) = old.logs.first()
    {
        // Log ids are never reused.
        let id = TopicId((u128::MAX - u128::from(log.0)).to_be_bytes());
        topics::insert(db, &TopicRow { id, name: "earlier import".into(), ..old.clone() })?;
        topics::mark_deleting(db, id)?;
    }
    Ok(())
}

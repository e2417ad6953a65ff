//! The database's part in `durability = "bucket"`: the stored fact that a broker has that setting, and the commits that must wait.

use std::{collections::HashMap, sync::Arc};

use ottla_budget::block_thread_on;
use ottla_records::Outcome;
use ottla_storage::{OffsetRow, StateStoreError, TransactionChange};
use parking_lot::Mutex;
use rusqlite::Connection;

use super::{
    StateDb,
    error::RequestError,
    offsets,
    pages::PageVersions,
    repeats::Repeats,
    statements::{first_value, run},
};

/// Whether the broker that uses a database acknowledges a change only when the bucket has it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BucketWait {
    Off,
    On,
    /// It does not, but the bucket's newest copy of the database may still say [`On`](Self::On).
    Ending,
}

/// Groups, each with the commit of the database that the bucket needs.
type Groups = Mutex<HashMap<String, u64>>;

/// The groups that could skip records after a restore. The loss of a commit that only moves offsets forward repeats records instead.
pub(super) struct UncopiedCommits {
    versions: PageVersions,
    /// Without their first or backward commit, these could start too late.
    starts: Groups,
    /// If a restore aborts their transaction, a consumer that has seen its offsets would skip its input.
    transactions: Groups,
}

impl UncopiedCommits {
    /// Call it before the offsets are stored.
    pub(super) fn note_offsets(
        &self,
        db: &Connection,
        repeats: &Repeats,
        group: &str,
        new: &[OffsetRow],
    ) -> Result<(), RequestError> {
        let old = offsets::read(db, repeats, group, &Vec::from_iter(new.iter().map(|it| it.key)))?;
        let is_forward = old.len() == new.len()
            && old.iter().zip(new).all(|(old, new)| (0..=new.offset.0).contains(&old.offset.0));
        if !is_forward {
            self.add(&self.starts, group.into());
        }
        Ok(())
    }

    /// Call it before the change is stored.
    pub(super) fn note_transaction(
        &self,
        db: &Connection,
        change: &TransactionChange,
    ) -> Result<(), RequestError> {
        if change.row.outcome == Some(Outcome::Commit) {
            let mut select = db.prepare_cached(
                "SELECT DISTINCT groups.id FROM transactions JOIN pending_offsets ON transaction_number = transactions.number
                 JOIN groups ON groups.number = group_number WHERE transactions.id = ?1",
            )?;
            for group in select.query_map([&*change.row.id], |row| row.get(0))? {
                self.add(&self.transactions, group?);
            }
        }
        Ok(())
    }

    fn add(&self, groups: &Groups, group: String) {
        let running_commit = self.versions.last_commit() + 1;
        groups.lock().insert(group, running_commit);
    }
}

impl StateDb {
    /// This blocks.
    pub fn bucket_wait(&self) -> Result<BucketWait, StateStoreError> {
        block_thread_on(self.request(load))
    }

    /// This blocks.
    pub fn set_bucket_wait(&self, wait: BucketWait) -> Result<(), StateStoreError> {
        block_thread_on(self.request(move |db| match wait {
            BucketWait::Off => run(db, "DELETE FROM meta WHERE key = 'waits_for_bucket'", []),
            _ => run(
                db,
                "INSERT OR REPLACE INTO meta VALUES ('waits_for_bucket', ?1)",
                [wait == BucketWait::On],
            ),
        }))
    }

    /// Begins to note the commits for [`has_uncopied_commit`](Self::has_uncopied_commit).
    pub fn track_commits(&self) {
        if let Some(versions) = self.versions.clone() {
            self.uncopied_commits.get_or_init(|| {
                Arc::new(UncopiedCommits {
                    versions,
                    starts: Mutex::default(),
                    transactions: Mutex::default(),
                })
            });
        }
    }

    /// Whether the bucket lacks a first or a backward commit of the group.
    pub fn has_uncopied_commit(&self, group: &str) -> bool {
        self.uncopied_commits.get().is_some_and(|it| it.starts.lock().contains_key(group))
    }

    /// Whether a restore could abort a transaction that has committed offsets of the group.
    pub fn has_uncopied_transaction(&self, group: &str) -> bool {
        self.uncopied_commits.get().is_some_and(|it| it.transactions.lock().contains_key(group))
    }

    /// Notes that the bucket has this commit of the database.
    pub fn note_copied(&self, commit: u64) {
        if let Some(uncopied) = self.uncopied_commits.get() {
            for groups in [&uncopied.starts, &uncopied.transactions] {
                groups.lock().retain(|_, needed| *needed > commit);
            }
        }
    }
}

pub(super) fn load(db: &Connection) -> Result<BucketWait, RequestError> {
    Ok(match first_value(db, "SELECT value FROM meta WHERE key = 'waits_for_bucket'", [])? {
        None => BucketWait::Off,
        Some(true) => BucketWait::On,
        Some(false) => BucketWait::Ending,
    })
}

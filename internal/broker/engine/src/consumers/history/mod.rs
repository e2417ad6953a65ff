//! Keeps the losses, faults and usual pauses of consumers across restarts and takeovers.
//!
//! | module | contents |
//! |---|---|
//! | `contents` | the contents, and the changes to them |
//! | `offline` | notes a deletion of topics while no broker runs |
//!
//! Invariant: a change shows at once, even while the store cannot take it. A full disk is a likely cause of losses.

mod contents;
mod offline;

use std::mem;

use ottla_storage::StateStoreError;
use parking_lot::{Mutex, MutexGuard};

use self::contents::NOTE;
pub(crate) use self::contents::{
    Basis, Change, Contents, Deletion, GroupKey, Loss, LossCause, PairKey, Tracked,
};
pub use self::offline::note_offline_deletion;
use crate::metadata::notes::Notes;

/// While the store fails, further changes stay only in memory.
const PENDING_MAX: usize = 10_000;
/// The note that keeps the last text that the broker could not read.
const UNREADABLE_NOTE: &str = "consumers.unreadable";

pub(crate) struct ConsumerHistory {
    notes: Notes,
    /// The stored contents with the pending changes.
    contents: Mutex<Contents>,
    pending: Mutex<Vec<Change>>,
    /// The version of the settings at which the contents were read. It is held while the store is used.
    version: tokio::sync::Mutex<Option<u64>>,
    /// The error of an unreadable text, until it is reported.
    damage: Mutex<Option<String>>,
}

impl ConsumerHistory {
    pub(crate) fn new(notes: Notes) -> Self {
        let (contents, pending, version, damage) = Default::default();
        Self { notes, contents, pending, version, damage }
    }

    pub(crate) fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock()
    }

    pub(crate) fn take_damage(&self) -> Option<String> {
        self.damage.lock().take()
    }

    pub(crate) fn change(&self, change: Change) {
        let mut pending = self.pending.lock();
        self.contents().apply(&change);
        if pending.len() < PENDING_MAX {
            pending.push(change);
        }
    }

    /// Stores the pending changes, and reads those of other brokers. If it is dropped, a later call may count a loss twice.
    pub(crate) async fn synchronize(&self) -> Result<(), StateStoreError> {
        let current = self.notes.ownership.view().versions.settings;
        let mut version = self.version.lock().await;
        let changes = self.pending.lock().clone();
        if changes.is_empty() && *version == Some(current) {
            return Ok(());
        }
        let mut stored = Contents::default();
        let mut saved = None::<String>;
        loop {
            let mut unreadable = None;
            let change = |text: Option<&str>| {
                stored = match Contents::read(text.filter(|it| Some(*it) != saved.as_deref())) {
                    Ok(contents) => contents,
                    Err(error) => {
                        unreadable = text.map(|it| (it.to_owned(), error));
                        return None;
                    }
                };
                changes.iter().for_each(|it| stored.apply(it));
                serde_json::to_string(&stored).ok().filter(|_| !changes.is_empty() || saved.is_some())
            };
            self.notes.update(NOTE, change).await?;
            let Some((text, error)) = unreadable else { break };
            let why =
                format!("earlier losses are unknown, and the note {UNREADABLE_NOTE} keeps the text: {error}");
            *self.damage.lock() = Some(why);
            self.notes.update(UNREADABLE_NOTE, |_| Some(text.clone())).await?;
            saved = Some(text);
        }
        let mut pending = self.pending.lock();
        pending.drain(..changes.len());
        pending.iter().for_each(|it| stored.apply(it));
        *self.contents() = mem::take(&mut stored);
        *version = Some(current);
        Ok(())
    }
}

//! Moves consumer groups back after a crash with `durability=os`.
//!
//! Commits of offsets are always synced, so they can outlive their records. New records then get offsets that a group has passed.
//! Only a start can tell them from the lost ones, because no producer has written yet. After any other stop, a client has
//! chosen such an offset, and it stays.

use ottla_storage::{
    Clock, Log,
    conditions::{Case, catalogue::STORAGE_LOST_UNSYNCED_RECORDS},
};
use ottla_storage_state::StateDb;

use super::LogStore;

/// An error does not prevent the start, because the operator may have to delete topics.
pub(super) fn rewind_groups(store: &LogStore, state: &StateDb) {
    if !store.may_lack_unsynced {
        return;
    }
    let ends = store.logs.lock().iter().map(|(id, log)| (*id, log.bounds().high_watermark)).collect();
    let detail = match state.rewind_offsets(ends, store.time.wall()) {
        Ok(0) => return,
        Ok(count) => {
            format!("the start has moved committed offsets back to the ends of their partitions ({count})")
        }
        Err(error) => format!("the start cannot move groups back, so they may skip new records: {error}"),
    };
    store.conditions.raise(&STORAGE_LOST_UNSYNCED_RECORDS, Case::new("groups", &detail));
}

//! Stores a change of logs, and then applies it in memory.
//!
//! A change stores the state of its logs, because it may drop the objects whose notes that state follows from. A merge leaves out
//! the logs whose rows have that state already.

use ottla_records::LogId;

use crate::{
    cache::Cache,
    format::Directory,
    incarnation::Incarnation,
    meta::{Change, Lost, ObjectRow, SegmentRow},
    state::{Snapshot, State},
};

/// The objects that a change adds.
pub(super) enum Addition {
    Merged(ObjectRow, Directory),
    Segment(SegmentRow),
    /// Segments that replace others of one log. They may have fewer records.
    Cleaned(LogId, Vec<SegmentRow>),
}

/// Stores logs, and an object with some of their runs. Returns `false`, and changes nothing, if one of them has moved.
pub(super) async fn save(
    state: &State,
    cache: &Cache,
    incarnation: &Incarnation,
    logs: Vec<Snapshot>,
    addition: Option<Addition>,
) -> Result<bool, Lost> {
    state.wait_for(|state| !logs.iter().any(|log| log.is_ahead(state))).await;
    let _staying = incarnation.moving.read().await;
    let Some(number) = state.begin_change(&logs) else { return Ok(false) };
    let mut _swap = None;
    let mut merged = None;
    let mut change = Change { logs: Snapshot::changed_rows(&logs).cloned().collect(), ..Change::default() };
    match &addition {
        Some(Addition::Merged(row, directory)) => {
            (change.object, merged) = (Some(row.clone()), Some((row, directory)))
        }
        Some(Addition::Segment(row)) => change.segments.push(*row),
        Some(Addition::Cleaned(log, rows)) => {
            let turn = incarnation.swapping.lock().await;
            _swap = Some((cache.begin_swap(*log), turn));
            change.segments.clone_from(rows);
        }
        None => {}
    }
    let mut existing = incarnation.meta.change(change).await?;
    existing.sort();
    state.apply_change(number, &logs, merged, &existing);
    Ok(true)
}

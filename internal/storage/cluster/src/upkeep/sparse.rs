//! Finds the sparse objects: those whose live runs are worth copying, so that their dead bytes can go.
//!
//! After a handover, several brokers have runs in one object. A broker counts the runs of the others as live until they clear
//! their bits in its row. So a handover alone causes no copies.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    mem,
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::plan::CUT_AGE;
use crate::{
    bucket::decode_directory,
    incarnation::Incarnation,
    meta::Lost,
    objects::ObjectId,
    state::{Logs, State, Stored},
};

/// An object must lose no run for this long. Otherwise cuts may be about to take the rest.
const STEADY_FOR: Duration = Duration::from_secs(3);
/// Fewer dead bytes are not worth an upload.
const DEAD_BYTES_MIN: u64 = 1 << 20;
/// How often the rows of shared objects are read.
const MEASURE_INTERVAL: Duration = Duration::from_secs(30);

/// The sparse objects at the last look, with their live bytes.
#[derive(Default)]
pub(super) struct SparseObjects {
    seen: BTreeMap<ObjectId, u32>,
    seen_at: Option<Instant>,
}

impl SparseObjects {
    /// The objects whose runs should be copied now, into objects of this size.
    pub(super) fn due(&mut self, logs: &Logs, merged_bytes: usize) -> BTreeSet<ObjectId> {
        let mut due = BTreeSet::new();
        let mut gain = 0;
        if self.seen_at.is_some_and(|at| at.elapsed() < STEADY_FOR) {
            return due;
        }
        self.seen_at = Some(Instant::now());
        let earlier = mem::take(&mut self.seen);
        for (id, object) in logs.objects().iter().filter(|(_, object)| is_sparse(logs, object)) {
            self.seen.insert(*id, object.live_bytes);
            if earlier.get(id) == Some(&object.live_bytes) {
                due.insert(*id);
                gain += u64::from(dead_bytes(object));
            }
        }
        if gain < DEAD_BYTES_MIN.min(merged_bytes as u64) { BTreeSet::new() } else { due }
    }
}

/// Keeps [`Stored::foreign_bytes`] up to date, while it decides whether an object is sparse.
pub(super) async fn keep_measuring(
    state: &State,
    retention_interval: Duration,
    incarnation: &Incarnation,
) -> Result<Infallible, Lost> {
    loop {
        sleep(MEASURE_INTERVAL.min(retention_interval).max(STEADY_FOR)).await;
        let (mut unsure, shards) = {
            let state = state.read();
            let unsure = state.logs.objects().iter().filter(|(_, object)| {
                !is_sparse(&state.logs, object)
                    && is_sparse(&state.logs, &Stored { foreign_bytes: 0, ..**object })
            });
            (BTreeSet::from_iter(unsure.map(|(id, _)| *id)), *state.shards.served())
        };
        while let Some(first) = unsure.first().copied() {
            let rows = incarnation.meta.objects(shards, ObjectId { seq: first.seq - 1, ..first }).await?;
            for row in rows.iter().filter(|row| unsure.remove(&row.id)) {
                let directory = row.directory.as_ref().map(|copy| decode_directory(row.id, row.size, copy));
                if let Some(Ok(directory)) = directory {
                    state.measure_object(row, &directory);
                }
            }
            unsure.remove(&first);
        }
    }
}

/// Whether a copy saves space over time. The dead bytes go up to [`CUT_AGE`] earlier, but the copy stays for the deletion delay too.
fn is_sparse(logs: &Logs, object: &Stored) -> bool {
    let cost = 1.0 + logs.deletion_delay().div_duration_f64(CUT_AGE);
    object.live_bytes > 0 && f64::from(dead_bytes(object)) > f64::from(object.live_bytes) * cost
}

fn dead_bytes(object: &Stored) -> u32 {
    object.size.saturating_sub(object.live_bytes).saturating_sub(object.foreign_bytes)
}

//! Ends the built-in retention's waiting for readers before the disk would refuse a producer.

use std::{cmp::Reverse, ops::Range};

use ottla_records::Offset;
use ottla_storage::{Log, deletion_notes, gaps::records_in};

use super::Retention;
use crate::{log::LocalLog, space::DiskUsage};

impl Retention {
    /// Deletes the expired records of the logs that keep the most of them for readers, until the disk has enough space.
    pub(super) fn end_waiting_if_short(&mut self) {
        let logs = self.logs.all().into_iter().map(|log| (awaited_bytes(&log), log));
        let mut waiting = Vec::from_iter(logs.filter(|(bytes, _)| *bytes > 0));
        if waiting.is_empty() {
            return self.queues.retention.watch_waiting(None);
        }
        // The check of the disk's use reports a failure.
        let Ok(usage) = self.cleaner.files.usage() else { return };
        let percent = self.disk_limit.as_ref().map(|it| it.percent);
        let plan =
            DiskUsage { freeing: self.queues.removals.temporary_bytes(), percent, ..usage }.plan().waiting;
        self.queues.retention.watch_waiting(Some(plan.step_bytes));

        waiting.sort_by_key(|(bytes, _)| Reverse(*bytes));
        let mut left = waiting.iter().map(|(bytes, _)| bytes).sum::<u64>();
        let mut missing = plan.missing_bytes;
        let mut moves = Vec::new();
        for (bytes, log) in waiting {
            if missing == 0 || left <= plan.spared_bytes {
                break;
            }
            left -= bytes;
            let end = log.settings().expirable_end_without_readers(deletion_notes(&*log));
            if let Some(moved) = self.expire(log, end, &mut Vec::new()) {
                missing = missing.saturating_sub(bytes);
                moves.push(moved);
            }
        }
        if !moves.is_empty() {
            self.finish(moves);
            self.queues.removals.hurry();
        }
    }
}

/// The size of the expired records that stay only because a reader waits for them. Those of a tiered log need no disk.
fn awaited_bytes(log: &LocalLog) -> u64 {
    let holds = deletion_notes(log).built_in_holds();
    if holds.awaited >= holds.young || log.is_deleted() {
        return 0;
    }
    let settings = log.settings();
    if !settings.built_in.retention || settings.tiering.is_some() {
        return 0;
    }
    bytes_of(log, Offset::ZERO..settings.cleanable_end(holds.young))
}

/// Estimates the size of the records at these offsets, as if all records had the same size.
pub(super) fn bytes_of(log: &LocalLog, offsets: Range<Offset>) -> u64 {
    let bounds = log.bounds();
    let part = records_in(log, offsets.start.max(bounds.log_start)..offsets.end).unsigned_abs();
    let all = records_in(log, bounds.log_start..bounds.high_watermark).unsigned_abs().max(part).max(1);
    (u128::from(log.size()) * u128::from(part) / u128::from(all)) as u64
}

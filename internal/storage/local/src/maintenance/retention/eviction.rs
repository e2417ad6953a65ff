//! Tiered storage: decides which segments leave the disk, because of their local retention or because space is short.
//!
//! Only a closed segment that a confirmed base has can leave. A full disk cannot close segments, and a base takes time. So both
//! happen early: the active segments stay small, and a base is requested while most of the free space is left.

use std::{cmp::Reverse, io, slice, sync::Arc, time::Duration};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{
    Clock, Log, Tiering,
    conditions::{Case, catalogue::RETENTION_FAILS},
};
use ottla_storage_files::segment::Part;

use super::{Retention, TIERING};
use crate::{
    bucket::RemoteFiles,
    log::LocalLog,
    segment::Segment,
    space::{DiskUsage, EvictionPlan, URGENT_BYTES_MIN},
    work_queues::{TieredGrowth, disk_bytes},
};

/// Each segment costs memory for as long as the bucket has it, so local retention closes no smaller one.
const CLOSED_BYTES_MIN: u64 = 1 << 20;
/// The time between two requests for a base, unless space is short.
const BASE_PAUSE: Duration = Duration::from_secs(60);
/// The same for unchanged segments while space is short. The earlier request may have met a base that was nearly complete.
const URGENT_BASE_PAUSE: Duration = Duration::from_secs(10);

/// The state of eviction between two checks.
pub(crate) struct Eviction {
    remote: Arc<RemoteFiles>,
    /// `log.retention.disk.percent`.
    percent: Option<u8>,
    /// When a base was last requested, and for which segments.
    requested: Option<(Duration, Waiting)>,
}

/// The work that a check has left.
#[derive(Default)]
pub(super) struct Unevicted {
    /// The space of the segments that can leave after the next base.
    pub(super) waiting_bytes: u64,
    /// Whether unsorted records must become segments, so that they can follow.
    pub(super) needs_sorting: bool,
}

/// The closed segments that need a base before they can leave.
#[derive(Clone, Copy, Default, PartialEq)]
struct Waiting {
    bytes: u64,
    newest: Option<(LogId, Offset)>,
    /// Whether any of them should leave now.
    is_due: bool,
}

impl Eviction {
    pub(crate) fn new(remote: Arc<RemoteFiles>, percent: Option<u8>) -> Self {
        Self { remote, percent, requested: None }
    }

    /// Whether to request a base now. Segments that no base accepts must not cause one base after another.
    fn requests_base(&mut self, waiting: Waiting, waiting_max: u64, now: Duration) -> bool {
        let is_urgent = waiting.bytes > waiting_max;
        let pause = if is_urgent { URGENT_BASE_PAUSE } else { BASE_PAUSE };
        let is_allowed =
            |(at, before): (Duration, Waiting)| now >= at + pause || (is_urgent && waiting != before);
        let requests = (is_urgent || waiting.is_due) && self.requested.is_none_or(is_allowed);
        if requests {
            self.requested = Some((now, waiting));
        }
        requests
    }
}

/// A closed segment of a tiered log that is on the disk.
struct Candidate<'a> {
    log: &'a Arc<LocalLog>,
    segment: Arc<Segment>,
    /// The greatest time of this and the earlier candidates of its log, so that they leave in order.
    time: TimestampMs,
    exceeds_local_retention: bool,
}

impl Retention {
    /// Evicts the segments that are due.
    pub(super) fn evict_segments(&mut self) -> Unevicted {
        let mut left = Unevicted::default();
        if let Some(mut eviction) = self.eviction.take() {
            match self.check_tiered_logs(&mut eviction, &mut left) {
                Ok(()) => self.conditions.clear(&RETENTION_FAILS, TIERING),
                Err(error) => self.conditions.raise(&RETENTION_FAILS, Case::new(TIERING, &error)),
            }
            self.eviction = Some(eviction);
        }
        left
    }

    /// Closes an active segment that exceeds the local retention by itself.
    pub(super) fn close_for_local_retention(&mut self, log: &Arc<LocalLog>) {
        if self.eviction.is_some()
            && let Some(tiering) = log.tiering().filter(|it| !it.is_paused)
            && let Some(active) = log.view(|view| view.segments.last().cloned())
            && active.len() >= CLOSED_BYTES_MIN.min(log.settings().segment_bytes.into())
            && self.exceeds(tiering, active.len(), self.time_of(log, &active))
        {
            self.close(log, &active);
        }
    }

    fn check_tiered_logs(&mut self, eviction: &mut Eviction, left: &mut Unevicted) -> io::Result<()> {
        let mut logs = self.logs.all();
        logs.retain(|log| !log.is_deleted() && log.tiering().is_some_and(|it| !it.is_paused));
        let files = self.cleaner.files.clone();
        let freeing = self.queues.removals.temporary_bytes();
        let plan = DiskUsage { freeing, percent: eviction.percent, ..files.usage()? }.plan().evict;
        let segment_bytes = self.keep_active_segments_small(&logs, &plan);
        self.queues
            .retention
            .limit_tiered_growth(TieredGrowth { step_bytes: plan.step_bytes, segment_bytes });

        let mut excess = plan.excess;
        let mut waiting = Waiting::default();
        let mut result = Ok(());
        for Candidate { log, segment, exceeds_local_retention, .. } in self.candidates(&logs) {
            let bytes = disk_bytes(&segment);
            let is_due = exceeds_local_retention || excess > 0;
            let evicted = match (segment.is_copied(), is_due && !self.queues.retention.is_stopped()) {
                (true, true) => {
                    eviction.remote.evict(&files, &self.queues.removals, log, slice::from_ref(&segment))
                }
                (true, false) => continue,
                (false, _) => Ok(0),
            };
            match evicted {
                Ok(0) => {
                    let newest = Some((log.id(), segment.base()));
                    waiting =
                        Waiting { bytes: waiting.bytes + bytes, newest, is_due: waiting.is_due || is_due };
                }
                Ok(_) => excess = excess.saturating_sub(bytes),
                Err(_) if log.is_deleted() => {}
                Err(error) => result = Err(io::Error::other(format!("{}: {error}", log.name()))),
            }
        }
        if eviction.requests_base(waiting, plan.waiting_max, self.time.monotonic()) {
            self.queues.retention.want_base();
        }
        if !logs.is_empty() && self.queues.removals.temporary_bytes() > plan.temporary_max {
            self.queues.removals.hurry();
        }
        left.waiting_bytes = waiting.bytes;
        left.needs_sorting =
            excess > waiting.bytes && logs.iter().any(|log| log.view(|view| view.unsorted.is_some()));
        result
    }

    /// Closes the largest active segments if they hold too much together. Returns the size at which writers must close one.
    fn keep_active_segments_small(&mut self, logs: &[Arc<LocalLog>], plan: &EvictionPlan) -> u32 {
        let bytes_max = plan.active_bytes_max(logs.iter().map(|log| log.local_size()).sum());
        let mut active =
            Vec::from_iter(logs.iter().filter_map(|log| {
                log.view(|view| Some((view.active?.len, log, view.segments.last()?.clone())))
            }));
        active.sort_by_key(|(len, ..)| Reverse(*len));
        let mut bytes = active.iter().map(|(len, ..)| len).sum::<u64>();
        let mut segment_bytes = bytes_max / 2;
        for (len, log, segment) in active {
            if bytes <= bytes_max || len < URGENT_BYTES_MIN {
                break;
            }
            bytes -= len;
            // Only its writer can close a busy segment.
            if self.close(log, &segment).is_none() {
                segment_bytes = segment_bytes.min(len);
            }
        }
        u32::try_from(segment_bytes.max(URGENT_BYTES_MIN)).unwrap_or(u32::MAX)
    }

    /// The candidates of these logs, oldest first.
    fn candidates<'a>(&self, logs: &'a [Arc<LocalLog>]) -> Vec<Candidate<'a>> {
        let mut candidates = Vec::new();
        for log in logs {
            let mut later_bytes = log.local_size();
            let mut time = TimestampMs::NONE;
            let closed = log.view(|view| {
                let kept = view.segments.windows(2).filter(|pair| pair[1].base() > view.log_start);
                Vec::from_iter(
                    kept.map(|pair| &pair[0]).filter(|it| !it.is_remote() && !it.is_kept_local()).cloned(),
                )
            });
            for segment in closed {
                later_bytes = later_bytes.saturating_sub(segment.len());
                time = time.max(self.time_of(log, &segment));
                let exceeds_local_retention =
                    log.tiering().is_some_and(|it| self.exceeds(it, later_bytes, time));
                candidates.push(Candidate { log, segment, time, exceeds_local_retention });
            }
        }
        candidates.sort_by_key(|it| (it.time, it.segment.base()));
        candidates
    }

    /// Whether these bytes or this time reach the local retention. Eviction deletes no record, so it trusts any clock.
    fn exceeds(&self, tiering: Tiering, bytes: u64, time: TimestampMs) -> bool {
        let age =
            Duration::from_millis(u64::try_from(self.time.wall().0.saturating_sub(time.0)).unwrap_or(0));
        tiering.local_bytes.is_some_and(|max| bytes >= max) || tiering.local_age.is_some_and(|max| age >= max)
    }

    /// The time of a segment's newest record. If that is unknown or lies in the future, the time of its last write counts.
    fn time_of(&self, log: &LocalLog, segment: &Arc<Segment>) -> TimestampMs {
        let files = &self.cleaner.files;
        let now = self.time.wall();
        let written_at = || files.disk().modified(&files.path(log.id(), segment.base(), Part::Log)).ok();
        self.readers
            .segment_time(log, segment)
            .ok()
            .filter(|time| *time <= now)
            .or_else(written_at)
            .unwrap_or(now)
    }
}

//! The cleaner: removes the records of compacted logs that have a later record with the same key.
//!
//! | module | contents |
//! |---|---|
//! | `plan` | hands the segments to the planner, and decides whether runs must become a segment first |
//! | `round` | one round: maps the keys of the new records, then replaces the segments in order |
//! | `cleaning` | its pace, memory and metrics |
//! | `copies` | limits the replaced segments that wait for their deletion |
//! | `source`, `output` | read the old segments, and write the new ones |
//!
//! [`ottla_storage::compaction`] decides when a round is due, and which records and markers stay.
//!
//! The cleaner cleans only segments, and one log at a time. The rows of the segments have all its progress.

mod cleaning;
mod copies;
mod output;
mod plan;
mod round;
mod source;

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use ottla_budget::UnreadableBatch;
use ottla_health::catalogue::COMPACTION_FAILS;
use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::{
    CleanerPace, Log, Read, ReadError, TombstoneSearch, compaction::CLEANER_PAUSE_MIN, conditions::Case,
};
use tokio::time::Instant;

pub(crate) use self::cleaning::Cleaning;
use self::{copies::CopyAllowance, plan::LogPlan};
use super::{Upkeep, erase::erase_head};
use crate::{
    bucket::FetchError,
    incarnation::Incarnation,
    meta::{Lost, SegmentQuery, SegmentRow},
    read::ClusterLog,
    state::{Content, State},
};

/// The longest pause while a log waits for a segment or for its next round.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// How many segments one query returns.
const PAGE: usize = 1000;

/// Cleans the compacted logs that this broker serves. Each pass gives every log one round.
pub(super) async fn keep_compacting(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let mut watched = BTreeMap::<LogId, Watched>::new();
    let mut passed_at = Instant::now();
    loop {
        let is_busy = watched.values().any(|it| it.next != Next::Pass);
        let pause = |pace: CleanerPace| {
            let left = pace.backoff.saturating_sub(passed_at.elapsed());
            if is_busy { left.min(BUSY_PAUSE) } else { left }.max(CLEANER_PAUSE_MIN)
        };
        let pace = upkeep.cleaning.pause(pause).await;
        let is_pass = passed_at.elapsed() >= pace.pause();
        if is_pass {
            watched = compacted_logs(upkeep, watched);
            *upkeep.cleaning.logs.lock().await = watched.keys().copied().collect();
        }
        for log in watched.values_mut().filter(|it| is_pass || it.next != Next::Pass) {
            let wait = pace.pause_after_error();
            if upkeep.bucket.is_failing() || log.failure.as_ref().is_some_and(|(at, _)| at.elapsed() < wait) {
                continue;
            }
            log.failure = None;
            let Err(stop) = log.visit(upkeep, incarnation, pace.pause(), is_pass).await else { continue };
            log.next = Next::Pass;
            match stop {
                Stop::Lost(lost) => return Err(lost),
                Stop::Failed(why) if !log.served.log.is_deleted() => {
                    let case = upkeep.bucket.with_check(Case::of_log(&log.served.log.name(), &why));
                    upkeep.conditions.raise(&COMPACTION_FAILS, case.clone());
                    log.failure = Some((Instant::now(), Box::new(case)));
                }
                Stop::Failed(_) | Stop::Interrupted => {}
            }
        }
        if is_pass {
            passed_at = Instant::now();
        }
        let cases =
            Vec::from_iter(watched.values().filter_map(|it| it.failure.clone()).map(|(_, case)| *case));
        upkeep.cleaning.metrics.lock().set_compaction_failures(&cases);
        upkeep.conditions.set(&COMPACTION_FAILS, cases);
    }
}

/// Why the work on a log has ended early.
#[derive(Clone, Debug)]
enum Stop {
    /// The log has moved, is deleted, or is no longer compacted.
    Interrupted,
    Failed(String),
    Lost(Lost),
}

impl From<Lost> for Stop {
    fn from(lost: Lost) -> Self {
        Self::Lost(lost)
    }
}

impl From<FetchError> for Stop {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::Lost(lost) => Self::Lost(lost),
            error => Self::Failed(error.to_string()),
        }
    }
}

impl From<UnreadableBatch> for Stop {
    fn from(error: UnreadableBatch) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Moved | ReadError::Deleted => Self::Interrupted,
            error => Self::Failed(error.to_string()),
        }
    }
}

/// A log in one leader epoch. No other broker changes its segments within that.
struct Served {
    log: Arc<ClusterLog>,
    epoch: LeaderEpoch,
}

impl Served {
    fn state(&self) -> &State {
        &self.log.reader.state
    }

    /// Looks at the content, unless the cleaner must leave the log alone.
    fn look<T>(&self, look: impl FnOnce(&Content) -> T) -> Result<T, Stop> {
        let id = self.log.id();
        let state = self.state().read();
        let is_wanted =
            state.epoch(id) == Some(self.epoch) && self.log.opened.settings.lock().compaction.is_some();
        state.logs.get(id).filter(|_| is_wanted).map(look).ok_or(Stop::Interrupted)
    }
}

/// The event that a log waits for.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Next {
    Pass,
    /// The segment that it has asked for.
    Cut,
    /// Another round, because some keys did not fit into memory.
    Round,
}

/// The cleaner's state for one log.
struct Watched {
    served: Served,
    next: Next,
    /// Its segments, and the start and cut for which they were read. So a pass over quiet logs makes no queries.
    segments: Vec<SegmentRow>,
    listed: Option<(Offset, Offset)>,
    copies: CopyAllowance,
    tombstones: TombstoneSearch,
    /// The time and the error of the latest visit, if it failed.
    failure: Option<(Instant, Box<Case>)>,
}

impl Watched {
    /// Asks for a new segment or runs a round, if one is due.
    async fn visit(
        &mut self,
        upkeep: &Upkeep,
        incarnation: &Incarnation,
        backoff: Duration,
        is_pass: bool,
    ) -> Result<(), Stop> {
        if erase_head(upkeep, incarnation, self.served.log.id()).await? {
            self.listed = None;
        }
        let (start, cut, awaits_cut) = self.served.look(|it| (it.start, it.cut, it.awaits_cut()))?;
        if awaits_cut && !is_pass {
            return Ok(());
        }
        self.list_segments(incarnation, start, cut).await?;
        self.search_tombstones(upkeep).await?;
        let plan = LogPlan::of(&self.served, &self.segments, self.tombstones.pending())?;
        // A round follows each cut. Otherwise a busy log could ask for one cut after the other.
        if self.next == Next::Pass
            && let Some(end) = plan.wanted_cut(&self.served, backoff)
        {
            self.next = Next::Cut;
            upkeep.state.want_cut(self.served.log.id(), self.served.epoch, end);
            return self.served.look(|_| ());
        }
        self.next = if awaits_cut { Next::Cut } else { Next::Pass };
        let has_allowance = self.copies.renew(upkeep.state.read().logs.deletion_delay());
        if let Some(dirty) = plan.round().filter(|dirty| has_allowance || !plan.may_wait(dirty)) {
            self.listed = None;
            if round::clean(upkeep, &self.served, incarnation, plan, dirty, &mut self.copies).await? {
                self.next = Next::Round;
            }
        }
        Ok(())
    }

    /// Runs the search if it is due.
    async fn search_tombstones(&mut self, upkeep: &Upkeep) -> Result<(), Stop> {
        let plan = LogPlan::of(&self.served, &self.segments, None)?;
        let clean_end = plan.cleanable.clean_end();
        self.tombstones.limit_wait(plan.compaction.scope, &*upkeep.time);
        while let Some(request) =
            self.tombstones.next_read(self.served.look(Content::bounds)?, clean_end, &*upkeep.time)
        {
            let read = self.served.log.clone().read(request).await;
            let bytes = read.as_ref().map_or(0, Read::bytes);
            let mut search = self.tombstones.clone();
            let workers = upkeep.reader.workers.clone();
            let time = upkeep.time.clone();
            let examine = move || {
                search.examine(read, &workers, &*time);
                Ok(search)
            };
            self.tombstones = round::compute(examine).await?;
            upkeep.cleaning.pause(|pace| pace.time_for(bytes)).await;
        }
        Ok(())
    }

    async fn list_segments(
        &mut self,
        incarnation: &Incarnation,
        start: Offset,
        cut: Offset,
    ) -> Result<(), Stop> {
        if self.listed.take() != Some((start, cut)) {
            self.segments = Vec::new();
            let mut next = start;
            while next < cut {
                let rows = incarnation
                    .meta
                    .segments(&[SegmentQuery::after(self.served.log.id(), next)], PAGE)
                    .await?;
                let before = next;
                for row in rows.into_iter().take_while(|row| row.end <= cut) {
                    if row.base > next {
                        break;
                    }
                    next = row.end;
                    self.segments.push(row);
                }
                if next == before {
                    // Unless retention has taken them, rows were lost. A new segment would hide that.
                    let is_deleted = self.served.look(|content| content.next_start > next)?;
                    let lost = || Stop::Failed(format!("no row of the database has offset {next}"));
                    return Err(if is_deleted { Stop::Interrupted } else { lost() });
                }
            }
        }
        self.listed = Some((start, cut));
        Ok(())
    }
}

/// The compacted logs that this broker serves, each with its state from `known`.
fn compacted_logs(upkeep: &Upkeep, mut known: BTreeMap<LogId, Watched>) -> BTreeMap<LogId, Watched> {
    let state = upkeep.state.read();
    let watch = |id: &LogId| {
        let epoch = state.epoch(*id)?;
        let opened = state.open.get(*id)?;
        opened.settings.lock().compaction?;
        let new = || {
            let log = Arc::new(ClusterLog { reader: upkeep.reader.clone(), opened: opened.clone() });
            Watched {
                served: Served { log, epoch },
                next: Next::Pass,
                segments: Vec::new(),
                listed: None,
                copies: CopyAllowance::new(),
                tombstones: TombstoneSearch::new(&*upkeep.time),
                failure: None,
            }
        };
        let is_same = |it: &Watched| it.served.epoch == epoch && Arc::ptr_eq(&it.served.log.opened, opened);
        Some((*id, known.remove(id).filter(is_same).unwrap_or_else(new)))
    };
    state.logs.all().keys().filter_map(watch).collect()
}

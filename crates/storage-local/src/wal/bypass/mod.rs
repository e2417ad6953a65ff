//! Large runs of one log bypass the WAL, so that their bytes are written once.
//!
//! 1. The WAL thread looks up the offsets that the batches will get, and holds back the log's later appends.
//! 2. A thread of [`threads`] writes the log's tail and the run to the segment, and syncs it.
//! 3. An ordinary commit takes the offsets, and records each batch's header and its place in the segment.
//! 4. That commit publishes and acknowledges the batches. The later appends go on.
//!
//! Before step 3, the run lies beyond the recorded length of its segment, so a crash removes it. Commits of other logs
//! go on meanwhile.

pub(crate) mod threads;
mod trial;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    io, mem,
    sync::Arc,
    time::Duration,
};

use ottla_records::LogId;
use ottla_storage::{BLOCK, Clock, Log};

use self::{
    threads::{BypassThreads, Run},
    trial::Trial,
};
use super::{
    intake::{Append, Parcel},
    sequencer::{Placed, Sequencer},
};
use crate::{
    arena::{Arena, Piece},
    full_disk::is_full,
    log::LocalLog,
    segment::run_writer::RUN_BATCHES,
};

/// By default, a run starts when this many bytes wait for one log.
const LONG_RUN_BYTES: usize = 256 << 10;
/// The same, while the [`Trial`] allows short runs. A full batch of Java's producer is enough.
const SHORT_RUN_BYTES: usize = 12 << 10;
/// About how many bytes go into one run. More would delay its first batches.
const RUN_BYTES: usize = 8 << 20;
/// The most logs with a run at a time. Others use the WAL.
const RUNS_MAX: usize = 64;
/// How long all batches use the WAL after a run has found the disk full.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(1);

/// The runs, as the WAL thread sees them.
pub(crate) struct Bypass {
    /// Replaces both defaults.
    run_bytes_min: Option<usize>,
    trial: Trial,
    threads: BypassThreads,
    arena: Arena,
    clock: Arc<dyn Clock>,
    /// For each log with a run: its later appends.
    held: HashMap<LogId, Vec<Parcel>>,
    /// Logs whose last run was not committed. A record that found the disk full may still be valid. So their bytes stay,
    /// and no run starts, until the next record has replaced it.
    refused: Vec<Arc<LocalLog>>,
    /// Memory for parcels that are split.
    spare: Option<Piece>,
    /// Whether appends had to wait for the last run.
    is_behind: bool,
    paused_until: Duration,
}

impl Bypass {
    /// Begins without runs.
    pub(crate) fn new(
        run_bytes_min: Option<usize>,
        threads: BypassThreads,
        arena: Arena,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let (held, paused_until) = (HashMap::new(), Duration::ZERO);
        Self {
            run_bytes_min,
            trial: Trial::default(),
            threads,
            arena,
            clock,
            held,
            refused: Vec::new(),
            spare: None,
            is_behind: false,
            paused_until,
        }
    }

    /// Whether no log has a run.
    pub(super) fn is_idle(&self) -> bool {
        self.held.is_empty()
    }

    /// Whether [`advance`](Self::advance) has written runs to collect.
    pub(super) fn has_written(&self) -> bool {
        !self.is_idle() && self.threads.has_written()
    }

    /// Adds the headers of written runs to the backlog, and starts new runs. Afterwards, the backlog has no other
    /// appends for a log with a run.
    ///
    /// # Errors
    /// A write or a sync has failed, and the store must stop.
    pub(super) fn advance(
        &mut self,
        backlog: &mut VecDeque<Parcel>,
        sequencer: &mut Sequencer,
    ) -> io::Result<()> {
        while let Some((Run { log, parcels, .. }, outcome)) = self.threads.take_written() {
            self.held.entry(log.id()).or_default().splice(..0, parcels);
            match outcome {
                Ok(Some(headers)) => backlog.push_front(headers),
                Ok(None) => self.end_run(&log, false, backlog),
                Err(error) if is_full(&error) => {
                    self.paused_until = self.clock.monotonic() + FULL_DISK_PAUSE;
                    self.end_run(&log, false, backlog);
                }
                Err(error) => return Err(error),
            }
        }
        let new = self.choose(backlog, sequencer);
        if self.is_idle() {
            self.spare = None;
            return Ok(());
        }
        for parcel in mem::take(backlog) {
            self.route(parcel, backlog);
        }
        for (log, places) in new {
            let parcels = mem::take(self.held.entry(log.id()).or_default());
            self.threads.write(Run { log, parcels, places });
        }
        Ok(())
    }

    /// Call it after each successful write of a record, which began at `start`.
    pub(super) fn committed(&mut self, bytes: usize, start: Duration) {
        self.refused.drain(..).filter(|log| !log.is_deleted()).for_each(|log| self.threads.discard(&log));
        self.trial.committed(bytes, start, self.clock.monotonic());
    }

    /// Lets the appends of a log go on, after its run was committed or refused.
    pub(super) fn end_run(
        &mut self,
        log: &Arc<LocalLog>,
        is_committed: bool,
        backlog: &mut VecDeque<Parcel>,
    ) {
        if !is_committed {
            self.refused.push(log.clone());
        }
        log.set_bypassing(false);
        for parcel in self.held.remove(&log.id()).into_iter().flatten().rev() {
            self.is_behind = true;
            backlog.push_front(parcel);
        }
    }

    /// Waits for the threads, and returns all appends that have no answer.
    pub(super) fn stop(mut self) -> Vec<Parcel> {
        self.threads.stop();
        let mut parcels = Vec::from_iter(self.held.into_values().flatten());
        while let Some((run, outcome)) = self.threads.take_written() {
            parcels.extend(run.parcels.into_iter().chain(outcome.ok().flatten()));
        }
        parcels
    }

    /// Marks the logs that get a new run, and returns them with the places of its batches.
    fn choose(
        &mut self,
        backlog: &VecDeque<Parcel>,
        sequencer: &mut Sequencer,
    ) -> Vec<(Arc<LocalLog>, Vec<Placed>)> {
        let default = if self.trial.allows_short_runs() { SHORT_RUN_BYTES } else { LONG_RUN_BYTES };
        let least = self.run_bytes_min.unwrap_or(default);
        let waiting = || backlog.iter().flat_map(|parcel| &parcel.appends);
        // A run needs two syncs. So a single batch is acknowledged sooner through the WAL.
        let is_busy =
            mem::take(&mut self.is_behind) || !self.is_idle() || waiting().nth(1).is_some() || least < BLOCK;
        if !is_busy
            || !self.refused.is_empty()
            || backlog.iter().map(|parcel| parcel.piece.len()).sum::<usize>() < least
        {
            return Vec::new();
        }
        // Small batches do not count, because their headers fill the WAL anyway.
        let mut sizes: BTreeMap<LogId, (&Arc<LocalLog>, usize)> = BTreeMap::new();
        let counts =
            |it: &&Append| it.header.length >= BLOCK.min(least) && !it.is_paired() && !it.log.is_bypassing();
        for append in waiting().filter(counts) {
            sizes.entry(append.log.id()).or_insert((&append.log, 0)).1 += append.header.length;
        }
        let large = sizes.into_values().filter(|(log, bytes)| *bytes >= least && !log.is_deleted());
        let mut new = Vec::new();
        for (log, _) in large.take(RUNS_MAX - self.held.len()) {
            let mut bytes = 0;
            let headers = waiting()
                .filter(|it| Arc::ptr_eq(&it.log, log))
                .map(|it| (&it.header, it.stamp))
                .take(RUN_BATCHES);
            // Replay reads the outcome of a marker from the WAL, so a marker ends the run.
            let headers = headers.take_while(|(header, _)| {
                bytes += header.length;
                bytes - header.length < RUN_BYTES && !header.is_control()
            });
            let places = sequencer.preview(log.id(), headers);
            if !places.is_empty()
                && self.clock.monotonic() >= self.paused_until
                && self.threads.grow(self.held.len() + 1)
            {
                log.set_bypassing(true);
                self.held.insert(log.id(), Vec::new());
                new.push((log.clone(), places));
            }
        }
        new
    }

    /// Holds back the appends of logs that have a run, and adds the others to the backlog.
    fn route(&mut self, parcel: Parcel, backlog: &mut VecDeque<Parcel>) {
        let is_headers = parcel.bypassed.is_some();
        let holder = |append: &Append| (append.log.is_bypassing() && !is_headers).then(|| append.log.id());
        let first = parcel.appends.first().and_then(holder);
        if parcel.appends.iter().all(|append| holder(append) == first) {
            return match first {
                Some(log) => self.held.entry(log).or_default().push(parcel),
                None => backlog.push_back(parcel),
            };
        }
        let mut groups: BTreeMap<_, Vec<Append>> = BTreeMap::new();
        parcel.appends.into_iter().for_each(|append| groups.entry(holder(&append)).or_default().push(append));
        for appends in groups.into_values() {
            let part = self.copy(&parcel.piece, appends);
            self.route(part, backlog);
        }
    }

    /// Copies some batches of a piece into a new parcel.
    fn copy(&mut self, from: &Piece, mut appends: Vec<Append>) -> Parcel {
        let len = appends.iter().map(|append| append.header.length).sum::<usize>().next_multiple_of(BLOCK);
        self.spare.take_if(|spare| spare.len() < len);
        let mut piece = self.spare.get_or_insert_with(|| self.arena.piece(len)).split_to(len);
        let mut at = 0;
        for append in &mut appends {
            let batch = &from.as_slice()[append.range()];
            append.at = at;
            piece.as_mut_slice()[append.range()].copy_from_slice(batch);
            at += batch.len();
        }
        piece.as_mut_slice()[at..].fill(0);
        Parcel { piece, appends, bypassed: None }
    }
}

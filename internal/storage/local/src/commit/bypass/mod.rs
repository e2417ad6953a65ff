//! Runs of batches bypass the WAL, so that their bytes are written once.
//!
//! 1. The WAL thread holds back the log's appends. When a thread is free, it looks up the offsets that they will get.
//! 2. That thread of [`threads`] writes the log's tail and the run to the segment, and syncs it.
//! 3. An ordinary commit takes the offsets, and records each batch's header and its place in the segment.
//! 4. That commit publishes and acknowledges the batches. The later appends go on.
//!
//! Before step 3, the run lies beyond the recorded length of its segment, so a crash removes it. Commits of other logs
//! go on meanwhile.

mod threads;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    io, mem,
    sync::Arc,
    time::Duration,
};

use ottla_records::LogId;
use ottla_storage::{BLOCK, Clock, Log};
use ottla_storage_files::disk::is_full;

pub(crate) use self::threads::BypassThreads;
use self::threads::{Outcome, Run};
use super::{
    append_queue::{Append, Chunk},
    sequencer::Sequencer,
};
use crate::{
    flush::{RUN_BATCHES, can_bypass},
    log::LocalLog,
    wal::{Arena, Piece},
};

/// By default, a run starts when this many bytes wait for one log.
const LONG_RUN_BYTES: usize = 256 << 10;
/// About how many bytes go into one run. More would delay its first batches.
const RUN_BYTES: usize = 8 << 20;
/// The most logs that have a run or wait for one. Others use the WAL.
const LOGS_MAX: usize = 1024;
/// How long all batches use the WAL after a run has found the disk full.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(1);

/// The runs, as the WAL thread sees them.
pub(crate) struct Bypass {
    /// A run starts when this many bytes wait for one log.
    run_bytes_min: usize,
    threads: BypassThreads,
    arena: Arena,
    clock: Arc<dyn Clock>,
    /// For each log that has a run or waits for one: its appends that are in no run.
    held: HashMap<LogId, Vec<Chunk>>,
    /// The logs that wait for a thread, oldest first.
    waiting: VecDeque<Arc<LocalLog>>,
    /// Logs whose last run was not committed. A record that found the disk full may still be valid. So their bytes stay,
    /// and no run starts, until the next record has replaced it.
    refused: Vec<Arc<LocalLog>>,
    /// Memory for chunks that are split.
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
        Self {
            run_bytes_min: run_bytes_min.unwrap_or(LONG_RUN_BYTES),
            threads,
            arena,
            clock,
            held: HashMap::new(),
            waiting: VecDeque::new(),
            refused: Vec::new(),
            spare: None,
            is_behind: false,
            paused_until: Duration::ZERO,
        }
    }

    /// Whether no log has a run or waits for one.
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
        backlog: &mut VecDeque<Chunk>,
        sequencer: &mut Sequencer,
    ) -> io::Result<()> {
        while let Some((run, outcome)) = self.threads.take_written() {
            self.collect(run, outcome, backlog)?;
        }
        self.choose(backlog);
        if self.is_idle() {
            self.spare = None;
            return Ok(());
        }
        for chunk in mem::take(backlog) {
            self.route(chunk, backlog);
        }
        self.start_runs(backlog, sequencer);
        Ok(())
    }

    /// Adds the headers of a written run to the backlog. If it found the disk full, its batches use the WAL.
    fn collect(&mut self, run: Run, outcome: Outcome, backlog: &mut VecDeque<Chunk>) -> io::Result<()> {
        self.held.entry(run.log.id()).or_default().splice(..0, run.chunks);
        match outcome {
            Ok(Some(headers)) => backlog.push_front(headers),
            Ok(None) => self.end_run(&run.log, true, backlog),
            Err(error) if is_full(&error) => {
                self.paused_until = self.clock.monotonic() + FULL_DISK_PAUSE;
                self.end_run(&run.log, false, backlog);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Call it after each successful write of a record.
    pub(super) fn committed(&mut self) {
        self.refused.drain(..).filter(|log| !log.is_deleted()).for_each(|log| self.threads.discard(&log));
    }

    /// Lets the appends of a log go on, after its run was committed or refused. A run that has not begun counts as committed.
    pub(super) fn end_run(&mut self, log: &Arc<LocalLog>, is_committed: bool, backlog: &mut VecDeque<Chunk>) {
        if !is_committed {
            self.refused.push(log.clone());
        }
        log.set_bypassing(false);
        for chunk in self.held.remove(&log.id()).into_iter().flatten().rev() {
            self.is_behind = true;
            backlog.push_front(chunk);
        }
    }

    /// Waits for the threads, and returns all appends that have no answer.
    pub(super) fn stop(mut self) -> Vec<Chunk> {
        self.threads.stop();
        let mut chunks = Vec::from_iter(self.held.into_values().flatten());
        while let Some((run, outcome)) = self.threads.take_written() {
            chunks.extend(run.chunks);
            chunks.extend(outcome.ok().flatten());
        }
        chunks
    }

    /// Marks the logs whose appends will bypass the WAL, and lets them wait for a thread.
    fn choose(&mut self, backlog: &VecDeque<Chunk>) {
        let least = self.run_bytes_min;
        let appends = || backlog.iter().flat_map(|chunk| &chunk.appends);
        // A run needs two syncs. So a single batch is acknowledged sooner through the WAL.
        let is_busy =
            mem::take(&mut self.is_behind) || !self.is_idle() || appends().nth(1).is_some() || least < BLOCK;
        if !is_busy
            || backlog.iter().map(|chunk| chunk.piece.len()).sum::<usize>() < least
            || self.is_paused()
        {
            return;
        }
        // Small batches do not count, because their headers fill the WAL anyway.
        let mut sizes: BTreeMap<LogId, (&Arc<LocalLog>, usize)> = BTreeMap::new();
        let counts =
            |it: &&Append| it.header.length >= BLOCK.min(least) && !it.is_paired() && !it.log.is_bypassing();
        for append in appends().filter(counts) {
            sizes.entry(append.log.id()).or_insert((&append.log, 0)).1 += append.header.length;
        }
        let large = sizes.into_values().filter(|(log, bytes)| *bytes >= least && can_bypass(log));
        for (log, _) in large.take(LOGS_MAX - self.held.len()) {
            log.set_bypassing(true);
            self.held.insert(log.id(), Vec::new());
            self.waiting.push_back(log.clone());
        }
    }

    /// Whether all batches must use the WAL now.
    fn is_paused(&self) -> bool {
        !self.refused.is_empty() || self.clock.monotonic() < self.paused_until
    }

    /// Gives the waiting logs to the idle threads.
    fn start_runs(&mut self, backlog: &mut VecDeque<Chunk>, sequencer: &mut Sequencer) {
        while self.threads.has_idle()
            && let Some(log) = self.waiting.pop_front()
        {
            match self.run_of(&log, sequencer) {
                Some(run) => self.threads.write(run),
                None => self.end_run(&log, true, backlog),
            }
        }
    }

    /// Takes the appends of a waiting log. `None` if the first of them must use the WAL.
    fn run_of(&mut self, log: &Arc<LocalLog>, sequencer: &mut Sequencer) -> Option<Run> {
        if !can_bypass(log) || self.is_paused() || !self.threads.grow() {
            return None;
        }
        let chunks = self.held.get_mut(&log.id())?;
        let mut bytes = 0;
        // Replay reads the outcome of a marker from the WAL, so a marker ends the run.
        let appends = chunks.iter().flat_map(|chunk| &chunk.appends).take(RUN_BATCHES).take_while(|it| {
            bytes += it.header.length;
            bytes - it.header.length < RUN_BYTES && !it.header.is_control()
        });
        let places = sequencer.preview(log.id(), appends.map(|it| (&it.header, it.stamp)));
        (!places.is_empty()).then(|| Run { log: log.clone(), chunks: mem::take(chunks), places })
    }

    /// Holds back the appends of logs that have a run, and adds the others to the backlog.
    fn route(&mut self, chunk: Chunk, backlog: &mut VecDeque<Chunk>) {
        let is_headers = chunk.is_headers();
        let holder = |append: &Append| (append.log.is_bypassing() && !is_headers).then(|| append.log.id());
        let first = chunk.appends.first().and_then(holder);
        if chunk.appends.iter().all(|append| holder(append) == first) {
            return match first {
                Some(log) => self.held.entry(log).or_default().push(chunk),
                None => backlog.push_back(chunk),
            };
        }
        let mut groups: BTreeMap<_, Vec<Append>> = BTreeMap::new();
        chunk.appends.into_iter().for_each(|append| groups.entry(holder(&append)).or_default().push(append));
        for appends in groups.into_values() {
            let part = self.copy(&chunk.piece, appends);
            self.route(part, backlog);
        }
    }

    /// Copies some batches of a piece into a new chunk.
    fn copy(&mut self, from: &Piece, mut appends: Vec<Append>) -> Chunk {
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
        Chunk::new(piece, appends)
    }
}

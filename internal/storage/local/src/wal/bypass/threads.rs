//! The threads that write runs past the WAL. They start when they are first needed.

use std::{
    collections::VecDeque,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::{self, JoinHandle},
};

use ottla_records::batch::HEADER_SIZE;
use ottla_storage::Log;
use parking_lot::{Condvar, Mutex};

use crate::{
    arena::Piece,
    faults::panicked,
    flusher::{round::NewBatches, run_writer::RunWriter},
    log::LocalLog,
    segment::rolling::UnflushedBatch,
    wal::{
        intake::{Append, Parcel},
        sequencer::Placed,
    },
    wal_files::doorbell::Doorbell,
};

/// Batches for the end of a log.
pub(super) struct Run {
    pub(super) log: Arc<LocalLog>,
    /// After the write, these are the batches that were not written.
    pub(super) parcels: Vec<Parcel>,
    /// The places of the first batches. Only these are written.
    pub(super) places: Vec<Placed>,
}

/// Runs of different logs that one thread writes and syncs together.
pub(super) struct Round {
    pub(super) runs: Vec<Run>,
    /// Whether it is a round of short runs.
    pub(super) is_shared: bool,
}

/// The headers of the batches of a round that are durable now. It has none for a deleted log.
pub(super) type Outcome = io::Result<Parcel>;

/// The threads. Dropping them waits for their runs.
pub(crate) struct BypassThreads {
    new_writer: Box<dyn Fn() -> RunWriter + Send>,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    max: usize,
    /// How many rounds have begun and were not taken yet.
    rounds: usize,
}

struct Shared {
    queues: Mutex<Queues>,
    wake: Condvar,
    doorbell: Arc<Doorbell>,
}

#[derive(Default)]
struct Queues {
    waiting: VecDeque<Round>,
    written: VecDeque<(Round, Outcome)>,
    is_stopping: bool,
}

impl BypassThreads {
    /// At most `max` threads will start. They ring the doorbell after each round.
    pub(crate) fn new(
        max: usize,
        new_writer: impl Fn() -> RunWriter + Send + 'static,
        doorbell: Arc<Doorbell>,
    ) -> Self {
        let shared = Arc::new(Shared { queues: Mutex::default(), wake: Condvar::new(), doorbell });
        Self { new_writer: Box::new(new_writer), shared, threads: Vec::new(), max, rounds: 0 }
    }

    /// How many more rounds can begin now.
    pub(super) fn idle(&self) -> usize {
        self.max.saturating_sub(self.rounds)
    }

    /// Starts another thread if the next round needs one. Returns whether there is any.
    pub(super) fn grow(&mut self) -> bool {
        if self.threads.len() < self.max.min(self.rounds + 1) {
            let (shared, writer) = (self.shared.clone(), (self.new_writer)());
            self.threads
                .extend(thread::Builder::new().name("bypass".into()).spawn(move || shared.serve(writer)));
        }
        !self.threads.is_empty()
    }

    pub(super) fn write(&mut self, round: Round) {
        self.grow();
        self.rounds += 1;
        self.shared.queues.lock().waiting.push_back(round);
        self.shared.wake.notify_one();
    }

    /// See [`RunWriter::discard_run`].
    pub(super) fn discard(&self, log: &LocalLog) {
        (self.new_writer)().discard_run(log);
    }

    pub(super) fn has_written(&self) -> bool {
        !self.shared.queues.lock().written.is_empty()
    }

    pub(super) fn take_written(&mut self) -> Option<(Round, Outcome)> {
        self.shared.queues.lock().written.pop_front().inspect(|_| self.rounds -= 1)
    }

    pub(super) fn stop(&mut self) {
        self.shared.queues.lock().is_stopping = true;
        self.shared.wake.notify_all();
        // The threads report a panic as the outcome of its round.
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

impl Drop for BypassThreads {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn serve(&self, mut writer: RunWriter) {
        while let Some(mut round) = self.next() {
            let outcome = catch_unwind(AssertUnwindSafe(|| round.write(&mut writer)));
            let outcome = outcome.unwrap_or_else(|panic| Err(panicked(panic.as_ref())));
            self.queues.lock().written.push_back((round, outcome));
            self.doorbell.ring();
        }
    }

    fn next(&self) -> Option<Round> {
        let mut queues = self.queues.lock();
        self.wake.wait_while(&mut queues, |queues| queues.waiting.is_empty() && !queues.is_stopping);
        queues.waiting.pop_front()
    }
}

impl Round {
    fn write(&mut self, writer: &mut RunWriter) -> Outcome {
        self.runs.iter_mut().for_each(Run::set_places);
        let written = writer.write_round(&Vec::from_iter(self.runs.iter().map(Run::new_batches)))?;
        let count: usize = written.iter().flatten().map(|(count, _)| count).sum();
        let mut headers = Parcel::new(Piece::standalone(count * HEADER_SIZE), Vec::with_capacity(count));
        for (run, written) in self.runs.iter_mut().zip(written) {
            if let Some((count, reached)) = written {
                run.move_headers(count, &mut headers);
                headers.bypassed.insert(run.log.id(), reached);
            }
        }
        Ok(headers)
    }
}

impl Run {
    fn set_places(&mut self) {
        let mut places = self.places.iter();
        for Parcel { piece, appends, .. } in &mut self.parcels {
            appends.iter_mut().zip(&mut places).for_each(|(append, placed)| append.set_place(piece, *placed));
        }
    }

    fn new_batches(&self) -> NewBatches<'_> {
        let appended_at = self.log.with(|view| view.appended_at);
        let batches = self.parcels.iter().flat_map(|parcel| {
            parcel.appends.iter().map(move |append| UnflushedBatch {
                base: append.header.base_offset,
                next: append.header.next_offset(),
                max_timestamp: append.header.max_timestamp,
                appended_at,
                bytes: &parcel.piece.as_slice()[append.range()],
            })
        });
        NewBatches { log: &self.log, batches: batches.take(self.places.len()).collect() }
    }

    /// Moves the first `count` appends into a parcel of headers.
    fn move_headers(&mut self, mut count: usize, into: &mut Parcel) {
        for parcel in &mut self.parcels {
            for append in parcel.appends.drain(..parcel.appends.len().min(count)) {
                let (at, header) = (into.appends.len() * HEADER_SIZE, &parcel.piece.as_slice()[append.at..]);
                into.piece.as_mut_slice()[at..][..HEADER_SIZE].copy_from_slice(&header[..HEADER_SIZE]);
                into.appends.push(Append { at, ..append });
                count -= 1;
            }
        }
        self.parcels.retain(|parcel| !parcel.appends.is_empty());
    }
}

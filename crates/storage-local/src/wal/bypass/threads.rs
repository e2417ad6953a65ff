//! The threads that write runs past the WAL. They start when they are first needed.

use std::{
    collections::VecDeque,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::{self, JoinHandle},
};

use ottla_records::batch::HEADER_SIZE;
use parking_lot::{Condvar, Mutex};

use crate::{
    arena::Piece,
    faults::panicked,
    log::LocalLog,
    segment::{rolling::UnflushedBatch, run_writer::RunWriter},
    wal::{
        doorbell::Doorbell,
        intake::{Append, Parcel},
        sequencer::Placed,
    },
};

/// While some threads copy or sync, the disk writes for the others.
const THREADS_MAX: usize = 4;

/// Batches for the end of a log.
pub(super) struct Run {
    pub(super) log: Arc<LocalLog>,
    /// After the write, these are the batches that were not written.
    pub(super) parcels: Vec<Parcel>,
    /// The places of the first batches. Only these are written.
    pub(super) places: Vec<Placed>,
}

/// The headers of the batches that are durable now. `None` if the log is deleted.
type Outcome = io::Result<Option<Parcel>>;

/// The threads. Dropping them waits for their runs.
pub(crate) struct BypassThreads {
    new_writer: Box<dyn Fn() -> RunWriter + Send>,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    queues: Mutex<Queues>,
    wake: Condvar,
    doorbell: Arc<Doorbell>,
}

#[derive(Default)]
struct Queues {
    waiting: VecDeque<Run>,
    written: VecDeque<(Run, Outcome)>,
    is_stopping: bool,
}

impl BypassThreads {
    /// The threads will ring the doorbell after each run.
    pub(crate) fn new(new_writer: impl Fn() -> RunWriter + Send + 'static, doorbell: Arc<Doorbell>) -> Self {
        let shared = Arc::new(Shared { queues: Mutex::default(), wake: Condvar::new(), doorbell });
        Self { new_writer: Box::new(new_writer), shared, threads: Vec::new() }
    }

    /// Starts another thread if this many runs need one. Returns whether there is any.
    pub(super) fn grow(&mut self, runs: usize) -> bool {
        if self.threads.len() < runs.min(THREADS_MAX) {
            let (shared, writer) = (self.shared.clone(), (self.new_writer)());
            self.threads
                .extend(thread::Builder::new().name("bypass".into()).spawn(move || shared.serve(writer)));
        }
        !self.threads.is_empty()
    }

    pub(super) fn write(&self, run: Run) {
        self.shared.queues.lock().waiting.push_back(run);
        self.shared.wake.notify_one();
    }

    /// Removes the bytes of a run that will not be committed. Otherwise a repair could take them for records.
    pub(super) fn discard(&self, log: &LocalLog) {
        (self.new_writer)().trim(log, true);
    }

    pub(super) fn has_written(&self) -> bool {
        !self.shared.queues.lock().written.is_empty()
    }

    pub(super) fn take_written(&self) -> Option<(Run, Outcome)> {
        self.shared.queues.lock().written.pop_front()
    }

    pub(super) fn stop(&mut self) {
        self.shared.queues.lock().is_stopping = true;
        self.shared.wake.notify_all();
        // The threads report a panic as the outcome of its run.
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
        while let Some(mut run) = self.next() {
            let outcome = catch_unwind(AssertUnwindSafe(|| run.write(&mut writer)));
            let outcome = outcome.unwrap_or_else(|panic| Err(panicked(panic.as_ref())));
            self.queues.lock().written.push_back((run, outcome));
            self.doorbell.ring();
        }
    }

    fn next(&self) -> Option<Run> {
        let mut queues = self.queues.lock();
        self.wake.wait_while(&mut queues, |queues| queues.waiting.is_empty() && !queues.is_stopping);
        queues.waiting.pop_front()
    }
}

impl Run {
    fn write(&mut self, writer: &mut RunWriter) -> Outcome {
        let mut places = self.places.iter();
        for Parcel { piece, appends, .. } in &mut self.parcels {
            appends.iter_mut().zip(&mut places).for_each(|(append, placed)| append.set_place(piece, *placed));
        }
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
        let batches = Vec::from_iter(batches.take(self.places.len()));
        let Some((count, reached)) = writer.write_durably(&self.log, &batches)? else { return Ok(None) };

        let (mut piece, mut appends) = (Piece::standalone(count * HEADER_SIZE), Vec::with_capacity(count));
        for parcel in &mut self.parcels {
            for append in parcel.appends.drain(..parcel.appends.len().min(count - appends.len())) {
                let at = appends.len() * HEADER_SIZE;
                let header = &parcel.piece.as_slice()[append.at..][..HEADER_SIZE];
                piece.as_mut_slice()[at..][..HEADER_SIZE].copy_from_slice(header);
                appends.push(Append { at, ..append });
            }
        }
        self.parcels.retain(|parcel| !parcel.appends.is_empty());
        Ok(Some(Parcel { piece, appends, bypassed: Some(reached) }))
    }
}

//! The threads that write runs past the WAL. They start when they are first needed.

use std::{
    collections::VecDeque,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::{self, JoinHandle},
};

use ottla_records::batch::HEADER_SIZE;
use ottla_storage_files::faults::panicked;
use parking_lot::{Condvar, Mutex};

use crate::{
    commit::{
        append_queue::{Append, Chunk},
        sequencer::Placed,
    },
    flush::RunWriter,
    log::LocalLog,
    segment::UnflushedBatch,
    wal::{Piece, Wakeup},
};

/// Batches for the end of a log.
pub(super) struct Run {
    pub(super) log: Arc<LocalLog>,
    /// After the write, these are the batches that were not written.
    pub(super) chunks: Vec<Chunk>,
    /// The places of the first batches. Only these are written.
    pub(super) places: Vec<Placed>,
}

/// The headers of the batches that are durable now. `None` if the log takes no run, so that nothing was written.
pub(super) type Outcome = io::Result<Option<Chunk>>;

/// The threads. Dropping them waits for their runs.
pub(crate) struct BypassThreads {
    new_writer: Box<dyn Fn() -> RunWriter + Send>,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    max: usize,
    /// How many runs have begun and were not taken yet.
    runs: usize,
}

struct Shared {
    append_queues: Mutex<Queues>,
    wake: Condvar,
    wakeup: Arc<Wakeup>,
}

#[derive(Default)]
struct Queues {
    waiting: VecDeque<Run>,
    written: VecDeque<(Run, Outcome)>,
    is_stopping: bool,
}

impl BypassThreads {
    /// At most `max` threads will start. They wake the WAL thread after each run.
    pub(crate) fn new(
        max: usize,
        new_writer: impl Fn() -> RunWriter + Send + 'static,
        wakeup: Arc<Wakeup>,
    ) -> Self {
        let shared = Arc::new(Shared { append_queues: Mutex::default(), wake: Condvar::new(), wakeup });
        Self { new_writer: Box::new(new_writer), shared, threads: Vec::new(), max, runs: 0 }
    }

    /// Whether another run can begin now.
    pub(super) fn has_idle(&self) -> bool {
        self.runs < self.max
    }

    /// Starts another thread if the next run needs one. Returns whether there is any.
    pub(super) fn grow(&mut self) -> bool {
        if self.threads.len() < self.max.min(self.runs + 1) {
            let shared = self.shared.clone();
            let writer = (self.new_writer)();
            self.threads
                .extend(thread::Builder::new().name("bypass".into()).spawn(move || shared.serve(writer)));
        }
        !self.threads.is_empty()
    }

    pub(super) fn write(&mut self, run: Run) {
        self.runs += 1;
        self.shared.append_queues.lock().waiting.push_back(run);
        self.shared.wake.notify_one();
    }

    /// See [`RunWriter::discard_run`].
    pub(super) fn discard(&self, log: &LocalLog) {
        (self.new_writer)().discard_run(log);
    }

    pub(super) fn has_written(&self) -> bool {
        !self.shared.append_queues.lock().written.is_empty()
    }

    pub(super) fn take_written(&mut self) -> Option<(Run, Outcome)> {
        self.shared.append_queues.lock().written.pop_front().inspect(|_| self.runs -= 1)
    }

    pub(super) fn stop(&mut self) {
        self.shared.append_queues.lock().is_stopping = true;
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
            self.append_queues.lock().written.push_back((run, outcome));
            self.wakeup.wake();
        }
    }

    fn next(&self) -> Option<Run> {
        let mut append_queues = self.append_queues.lock();
        self.wake.wait_while(&mut append_queues, |append_queues| {
            append_queues.waiting.is_empty() && !append_queues.is_stopping
        });
        append_queues.waiting.pop_front()
    }
}

impl Run {
    fn write(&mut self, writer: &mut RunWriter) -> Outcome {
        self.set_places();
        let written = writer.write_bypassed(&self.log, &self.new_batches())?;
        Ok(written.map(|(count, reached)| Chunk { bypassed: Some(reached), ..self.take_headers(count) }))
    }

    fn set_places(&mut self) {
        let mut places = self.places.iter();
        for Chunk { piece, appends, .. } in &mut self.chunks {
            appends.iter_mut().zip(&mut places).for_each(|(append, placed)| append.set_place(piece, *placed));
        }
    }

    fn new_batches(&self) -> Vec<UnflushedBatch<'_>> {
        let appended_at = self.log.view(|view| view.appended_at);
        let batches = self.chunks.iter().flat_map(|chunk| {
            chunk.appends.iter().map(move |append| UnflushedBatch {
                base: append.header.base_offset,
                next: append.header.next_offset(),
                max_timestamp: append.header.max_timestamp,
                appended_at,
                bytes: &chunk.piece.as_slice()[append.range()],
            })
        });
        batches.take(self.places.len()).collect()
    }

    /// Moves the first `count` appends into a chunk of headers.
    fn take_headers(&mut self, mut count: usize) -> Chunk {
        let mut into = Chunk::new(Piece::standalone(count * HEADER_SIZE), Vec::with_capacity(count));
        for chunk in &mut self.chunks {
            for append in chunk.appends.drain(..chunk.appends.len().min(count)) {
                let at = into.appends.len() * HEADER_SIZE;
                let header = &chunk.piece.as_slice()[append.at..];
                into.piece.as_mut_slice()[at..][..HEADER_SIZE].copy_from_slice(&header[..HEADER_SIZE]);
                into.appends.push(Append { at, ..append });
                count -= 1;
            }
        }
        self.chunks.retain(|chunk| !chunk.appends.is_empty());
        into
    }
}

//! Reads the input into a queue in memory, so that the program before the pipe does not wait for the disk.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, ErrorKind},
    mem,
    os::unix::fs::FileTypeExt,
    path::Path,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, UNIX_EPOCH},
};

use super::{frame::Line, multiline::Joiner};
use crate::{
    failure::Result,
    interrupt::Interrupt,
    produce::{
        input::{self, Next, Splitter},
        sender, unreadable,
    },
};

const BYTES_MAX: usize = 6 << 20;
const CHUNK_BYTES: usize = 64 << 10;
/// A full queue drops new lines once its oldest line has this age. Until then the input waits, because a program such
/// as `cat` is faster than a healthy disk.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long the program before the pipe may log after a signal. systemd waits as long by default.
const SHUTDOWN_TIME: Duration = Duration::from_secs(90);

#[derive(Default)]
pub struct Intake {
    queue: Mutex<Queue>,
    changed: Condvar,
}

/// Consecutive lines for one write.
pub struct Chunk {
    pub frames: Vec<u8>,
    pub lines: u64,
    /// The number of lines that were dropped after these.
    pub dropped: u64,
    queued_at: Instant,
}

#[derive(Default)]
struct Queue {
    chunks: VecDeque<Chunk>,
    bytes: usize,
    /// How the input has ended.
    outcome: Option<Result>,
}

impl Intake {
    /// Reads the input to its end.
    pub fn fill(&self, file: File, splitter: Splitter, joiner: Option<Joiner>, interrupt: &Interrupt) {
        self.end(self.read(file, splitter, joiner, interrupt));
    }

    /// Passes on all chunks, and returns how the input has ended.
    pub fn drain(&self, mut store: impl FnMut(Chunk)) -> Result {
        loop {
            let queue =
                self.changed.wait_while(self.lock(), |it| it.chunks.is_empty() && it.outcome.is_none());
            let mut queue = queue.unwrap_or_else(PoisonError::into_inner);
            let Some(chunk) = queue.chunks.pop_front() else { return queue.outcome.take().unwrap_or(Ok(())) };
            queue.bytes -= chunk.frames.len();
            drop(queue);
            self.changed.notify_one();
            store(chunk);
        }
    }

    fn read(
        &self,
        file: File,
        mut splitter: Splitter,
        mut joiner: Option<Joiner>,
        interrupt: &Interrupt,
    ) -> Result {
        let is_pipe = file.metadata().is_ok_and(|it| it.file_type().is_fifo() || it.file_type().is_socket());
        let patience = if is_pipe { PATIENCE } else { Duration::MAX };
        let mut reader = input::reader(file, false);
        let mut frames = Vec::new();
        let mut pushed = 0;
        let mut number = 0;
        let mut read_at_ms = 0;
        let mut interrupted_at = None;
        let mut outcome = Ok(());
        let mut has_paused = false;
        loop {
            let next = splitter.next()?;
            let record = match (&next, &mut joiner) {
                (Next::Piece(text), None) => Some((text.clone(), read_at_ms)),
                (Next::Piece(text), Some(joiner)) => joiner.push(text, read_at_ms),
                (Next::NeedsInput, _) if !has_paused => None,
                (_, joiner) => joiner.as_mut().and_then(Joiner::take),
            };
            if let Some((text, read_at_ms)) = record {
                Line { number, read_at_ms, text }.encode(&mut frames);
                number += 1;
            }
            if matches!(next, Next::Piece(_)) && frames.len() < CHUNK_BYTES {
                continue;
            }
            if !frames.is_empty() {
                self.push(&frames, number - mem::replace(&mut pushed, number), patience);
                frames.clear();
            }
            match next {
                Next::Piece(_) => continue,
                Next::End => return outcome,
                Next::NeedsInput => {}
            }
            // Shells and systemd signal both ends of a pipe at once, and the program logs while it shuts down.
            if interrupt.has_arrived()
                && (!is_pipe || interrupted_at.get_or_insert_with(Instant::now).elapsed() > SHUTDOWN_TIME)
            {
                outcome = Err(sender::interrupted());
            }
            if outcome.is_err() {
                // This keeps an unfinished last line.
                reader = Box::new(io::empty());
            }
            let filled = splitter.fill(&mut reader);
            has_paused = filled.is_err();
            if let Err(error) = filled
                && !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
            {
                outcome = Err(unreadable(Path::new(input::STANDARD), error));
            }
            read_at_ms = UNIX_EPOCH.elapsed().map_or(0, |it| it.as_millis() as i64);
        }
    }

    fn push(&self, frames: &[u8], lines: u64, patience: Duration) {
        let is_full = |queue: &mut Queue| queue.bytes >= BYTES_MAX;
        let queue = self.lock();
        let age = queue.chunks.front().map_or(Duration::ZERO, |it| it.queued_at.elapsed());
        let waited = self.changed.wait_timeout_while(queue, patience.saturating_sub(age), is_full);
        let (mut queue, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        match queue.chunks.back_mut() {
            Some(last) if wait.timed_out() => {
                last.dropped += lines;
                return;
            }
            Some(last) if last.dropped == 0 && last.frames.len() + frames.len() <= CHUNK_BYTES => {
                last.frames.reserve_exact(CHUNK_BYTES - last.frames.len());
                last.frames.extend_from_slice(frames);
                last.lines += lines;
            }
            _ => queue.chunks.push_back(Chunk {
                frames: frames.to_vec(),
                lines,
                dropped: 0,
                queued_at: Instant::now(),
            }),
        }
        queue.bytes += frames.len();
        drop(queue);
        self.changed.notify_one();
    }

    fn end(&self, outcome: Result) {
        self.lock().outcome = Some(outcome);
        self.changed.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pushes 8,000 lines of 1 KiB.
    fn fill(intake: &Intake, patience: Duration) {
        (0..8000).for_each(|_| intake.push(&[0; 1024], 1, patience));
        intake.end(Ok(()));
    }

    fn kept_and_dropped(intake: &Intake) -> (u64, u64) {
        let mut sums = (0, 0);
        intake.drain(|it| sums = (sums.0 + it.lines, sums.1 + it.dropped)).unwrap();
        sums
    }

    #[test]
    fn only_a_hanging_disk_drops_lines() {
        let intake = Intake::default();
        fill(&intake, Duration::from_millis(1));
        assert_eq!(kept_and_dropped(&intake), (6144, 1856));
        std::thread::scope(|scope| {
            scope.spawn(|| fill(&intake, Duration::MAX));
            assert_eq!(kept_and_dropped(&intake), (8000, 0));
        });
    }
}

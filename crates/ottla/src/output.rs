//! Standard output and standard error of the commands that serve clients. A reader that stalls cannot hang them.
//!
//! Lines for a pipe, a socket or a terminal wait in a bounded queue, and a thread writes them. A file has no reader, so the
//! caller writes to it at once. This module never logs and never raises a condition, because the table logs under its lock.

use std::{
    collections::VecDeque,
    os::fd::{BorrowedFd, RawFd},
    sync::OnceLock,
    thread,
    time::Duration,
};

use ottla_storage::Counter;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::{
    fs::{FileType, fstat},
    io::Errno,
};
use tokio::sync::Notify;

pub static STDOUT: Output = Output::new(libc::STDOUT_FILENO);
pub static STDERR: Output = Output::new(libc::STDERR_FILENO);

/// How long a running broker waits for the reader.
pub const PATIENCE: Duration = Duration::from_millis(100);
/// How long the end of the process waits for each reader.
pub const EXIT_PATIENCE: Duration = Duration::from_secs(3);
/// The space for ordinary lines. Important lines have as much again.
const QUEUE_BYTES: usize = 1 << 20;
const STACK_BYTES: usize = 128 << 10;

pub struct Output {
    /// The dropped lines since the start.
    pub dropped: Counter,
    /// Signals a change of [`gap`](Self::gap).
    pub gap_changed: Notify,
    descriptor: RawFd,
    has_thread: OnceLock<bool>,
    queue: Mutex<Queue>,
    queue_changed: Condvar,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Priority {
    Ordinary,
    /// A flood of ordinary lines cannot take the space of these.
    Important,
}

/// Dropped lines that the reader has not been told about.
#[derive(Clone, Copy)]
pub struct Gap {
    pub lines: u64,
    /// `None` if the reader is too slow.
    pub error: Option<Errno>,
}

/// Dropping it gives the readers time for the last lines, also during a panic.
pub struct FlushAtExit;

struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// Also counts the line that the thread is writing.
    bytes: usize,
    /// Lasts until the queue is empty, so that a slow reader causes few waits and few gaps.
    is_overflowing: bool,
    gap: Gap,
}

impl Output {
    const fn new(descriptor: RawFd) -> Self {
        let gap = Gap { lines: 0, error: None };
        Self {
            dropped: Counter::new(),
            gap_changed: Notify::const_new(),
            descriptor,
            has_thread: OnceLock::new(),
            queue: Mutex::new(Queue { lines: VecDeque::new(), bytes: 0, is_overflowing: false, gap }),
            queue_changed: Condvar::new(),
        }
    }

    /// Writes an important text, and a line break.
    pub fn say(&'static self, text: &str) {
        self.write(format!("{text}\n").as_bytes(), Priority::Important);
    }

    pub fn write(&'static self, line: &[u8], priority: Priority) {
        let has_thread = *self.has_thread.get_or_init(|| self.start_thread());
        let mut queue = self.queue.lock();
        if !has_thread {
            return self.deliver(&mut queue, line);
        }
        if queue.bytes >= QUEUE_BYTES && !queue.is_overflowing {
            // The reader may be healthy, and only lack a core during a burst.
            let is_full = |queue: &mut Queue| queue.bytes > QUEUE_BYTES / 2;
            self.queue_changed.wait_while_for(&mut queue, is_full, PATIENCE);
            queue.is_overflowing = is_full(&mut queue);
        }
        if queue.is_overflowing && (priority == Priority::Ordinary || queue.bytes >= 2 * QUEUE_BYTES) {
            return self.note_dropped(&mut queue, None);
        }
        queue.bytes += queued_bytes(line);
        queue.lines.push_back(line.into());
        self.queue_changed.notify_all();
    }

    /// Waits until all lines are written, unless that takes too long.
    pub fn flush(&self, patience: Duration) {
        self.queue_changed.wait_while_for(&mut self.queue.lock(), |queue| queue.bytes > 0, patience);
    }

    pub fn gap(&self) -> Gap {
        self.queue.lock().gap
    }

    /// Tries to report the gap after a failed write. A full disk may have space again.
    pub fn retry(&'static self) {
        if self.queue.lock().bytes == 0 {
            self.write(b"", Priority::Important);
        }
    }

    /// Returns `false` if callers must write by themselves.
    fn start_thread(&'static self) -> bool {
        let kind = fstat(self.stream()).map(|stat| FileType::from_raw_mode(stat.st_mode));
        let thread = thread::Builder::new().name("output".into()).stack_size(STACK_BYTES);
        kind != Ok(FileType::RegularFile) && thread.spawn(|| self.run()).is_ok()
    }

    fn run(&self) {
        let mut queue = self.queue.lock();
        loop {
            while let Some(line) = queue.lines.pop_front() {
                self.deliver(&mut queue, &line);
                queue.bytes -= queued_bytes(&line);
                self.queue_changed.notify_all();
            }
            queue.lines.shrink_to_fit();
            self.queue_changed.wait(&mut queue);
        }
    }

    /// Writes a line. If no other waits, it also reports the gap.
    fn deliver(&self, queue: &mut MutexGuard<'_, Queue>, line: &[u8]) {
        if let Err(error) = MutexGuard::unlocked(queue, || self.write_all(line)) {
            self.note_dropped(queue, Some(error));
        }
        if !queue.lines.is_empty() {
            return;
        }
        queue.is_overflowing = false;
        let lines = queue.gap.lines;
        if lines > 0 {
            let report = format!("ottla: dropped lines that could not be written here: {lines}\n");
            if MutexGuard::unlocked(queue, || self.write_all(report.as_bytes())).is_ok() {
                // Two callers that write to a file can report the same gap.
                queue.gap.lines = queue.gap.lines.saturating_sub(lines);
                self.gap_changed.notify_one();
            }
        }
    }

    fn note_dropped(&self, queue: &mut Queue, error: Option<Errno>) {
        self.dropped.add(1);
        queue.gap = Gap { lines: queue.gap.lines + 1, error };
        if queue.gap.lines == 1 {
            self.gap_changed.notify_one();
        }
    }

    /// It bypasses the standard library, whose lock a stalled write would hold.
    fn write_all(&self, mut bytes: &[u8]) -> Result<(), Errno> {
        while !bytes.is_empty() {
            match rustix::io::write(self.stream(), bytes) {
                Ok(0) => return Err(Errno::IO),
                Ok(written) => bytes = &bytes[written..],
                Err(Errno::INTR) => {}
                // The parent process may have made the pipe non-blocking.
                Err(Errno::AGAIN) => {
                    let mut wanted = libc::pollfd { fd: self.descriptor, events: libc::POLLOUT, revents: 0 };
                    // SAFETY: the pointer is valid for one element.
                    unsafe { libc::poll(&raw mut wanted, 1, -1) };
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn stream(&self) -> BorrowedFd<'static> {
        // SAFETY: Rust opens missing standard streams before `main`, and nothing closes them.
        unsafe { BorrowedFd::borrow_raw(self.descriptor) }
    }
}

impl Drop for FlushAtExit {
    fn drop(&mut self) {
        STDOUT.flush(EXIT_PATIENCE);
        STDERR.flush(EXIT_PATIENCE);
    }
}

fn queued_bytes(line: &[u8]) -> usize {
    line.len() + size_of::<Vec<u8>>()
}

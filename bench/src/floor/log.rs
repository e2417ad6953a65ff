//! The floor's file, and its commits. A commit is one durable write of all requests since the last one.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io, mem,
    os::{fd::BorrowedFd, unix::fs::FileExt},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use ottla_bench_harness::disk::{self, ALIGNMENT, Aligned};
use rustix::fs::{FallocateFlags, OFlags};

use super::{aio::Aio, copier::Copier};

/// The name of the file.
pub const FILE: &str = "commits";
/// The most bytes in a commit.
const COMMIT_MAX: usize = 32 << 20;
/// A commit of this many bytes does not wait for the other connections that have data.
const COMMIT_LARGE: usize = (1 << 20) / 3;

/// How the log writes.
#[derive(Clone, Copy)]
pub struct Settings {
    /// The length of the file.
    pub file_bytes: u64,
    /// Whether commits go to space that was only allocated. Otherwise, they overwrite the file again and again.
    pub appends: bool,
    /// The most commits that are written at a time.
    pub in_flight_max: usize,
    /// The time from the start of a commit until an idle log takes further requests.
    pub gap: Duration,
    /// A commit of up to this size blocks the thread.
    pub blocking_bytes_max: usize,
    /// Whether a [`Copier`] writes each byte a second time.
    pub copies: bool,
}

/// The log. Each request has a `T`, which the log returns when the request is durable.
pub struct Log<T> {
    /// It comes first, so that its drop waits for the writes before their buffers are freed.
    aio: Aio,
    settings: Settings,
    path: PathBuf,
    file: File,
    position: u64,
    next: Commit<T>,
    /// The commits that have started and were not returned yet, oldest first.
    started: VecDeque<Commit<T>>,
    /// The number of the first of them.
    oldest: u64,
    spare: Vec<Commit<T>>,
    last_start: Instant,
    copier: Option<Copier>,
}

impl<T> Log<T> {
    /// Prepares the file in `dir`.
    pub fn create(dir: &Path, settings: Settings) -> io::Result<Log<T>> {
        let path = dir.join(FILE);
        Ok(Log {
            aio: Aio::new()?,
            file: prepare(&path, settings)?,
            settings,
            path,
            position: 0,
            next: Commit::new(),
            started: VecDeque::new(),
            oldest: 0,
            spare: Vec::new(),
            last_start: Instant::now(),
            copier: settings.copies.then(|| Copier::start(dir)).transpose()?,
        })
    }

    /// Signals that [`Log::collect`] has work.
    pub fn completions(&self) -> BorrowedFd<'_> {
        self.aio.completions()
    }

    /// How long to wait before reading further requests.
    pub fn rest_of_gap(&self) -> Duration {
        if self.started.is_empty() {
            self.settings.gap.saturating_sub(self.last_start.elapsed())
        } else {
            Duration::ZERO
        }
    }

    /// Whether the next commit can take this many more bytes.
    pub fn has_space(&self, bytes: usize) -> bool {
        self.next.len + bytes <= COMMIT_MAX
    }

    /// Whether the next commit should start without further requests.
    pub fn has_large_commit(&self) -> bool {
        self.next.len >= COMMIT_LARGE
    }

    /// Adds a request to the next commit.
    pub fn add(&mut self, request: &[u8], tag: T) {
        self.next.memory.bytes()[self.next.len..][..request.len()].copy_from_slice(request);
        self.next.len += request.len();
        self.next.tags.push(tag);
    }

    /// Starts the next commit, unless it is empty or too many are in flight.
    pub fn commit(&mut self, durable: &mut Vec<T>) -> io::Result<()> {
        let in_flight = self.started.iter().filter(|commit| !commit.is_durable).count();
        if self.next.len == 0 || in_flight >= self.settings.in_flight_max {
            return Ok(());
        }
        self.last_start = Instant::now();
        let mut commit = mem::replace(&mut self.next, self.spare.pop().unwrap_or_else(Commit::new));
        let len = commit.padded_len();
        commit.memory.bytes()[commit.len..len].fill(0);
        let position = self.reserve(len as u64)?;
        let bytes = &commit.memory.bytes()[..len];
        commit.is_durable = len <= self.settings.blocking_bytes_max;
        if commit.is_durable {
            self.file.write_all_at(bytes, position)?;
        } else {
            // SAFETY: the memory is on the heap, and stays unchanged in `started` until its write is complete.
            unsafe { self.aio.write(&self.file, bytes, position, self.oldest + self.started.len() as u64)? };
        }
        self.started.push_back(commit);
        self.release(durable)
    }

    /// Notes the writes that are complete.
    pub fn collect(&mut self, durable: &mut Vec<T>) -> io::Result<()> {
        for (number, written) in self.aio.completed()? {
            let commit = &mut self.started[(number - self.oldest) as usize];
            if written? != commit.padded_len() {
                return Err(io::Error::other("the disk took only a part of a commit"));
            }
            commit.is_durable = true;
        }
        self.release(durable)
    }

    fn release(&mut self, durable: &mut Vec<T>) -> io::Result<()> {
        while let Some(mut commit) = self.started.pop_front_if(|commit| commit.is_durable) {
            let len = mem::take(&mut commit.len);
            if let Some(copier) = &mut self.copier {
                copier.add(len)?;
            }
            durable.append(&mut commit.tags);
            self.spare.push(commit);
            self.oldest += 1;
        }
        Ok(())
    }

    /// The position for a commit of `len` bytes.
    fn reserve(&mut self, len: u64) -> io::Result<u64> {
        if self.position + len > self.settings.file_bytes {
            self.position = 0;
            if self.settings.appends {
                fs::remove_file(&self.path)?;
                let full = mem::replace(&mut self.file, prepare(&self.path, self.settings)?);
                // Closing the file frees its space, which takes long.
                thread::spawn(move || drop(full));
            }
        }
        self.position += len;
        Ok(self.position - len)
    }
}

struct Commit<T> {
    memory: Aligned,
    len: usize,
    tags: Vec<T>,
    is_durable: bool,
}

impl<T> Commit<T> {
    fn new() -> Commit<T> {
        Commit { memory: Aligned::new(COMMIT_MAX), len: 0, tags: Vec::new(), is_durable: false }
    }

    fn padded_len(&self) -> usize {
        self.len.next_multiple_of(ALIGNMENT)
    }
}

fn prepare(path: &Path, settings: Settings) -> io::Result<File> {
    File::create(path)?;
    let (file, _) = disk::open_direct(path, OFlags::DSYNC)?;
    if settings.appends {
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, settings.file_bytes)?;
    } else {
        let piece = settings.file_bytes.min(16 << 20) as usize;
        let mut zeros = Aligned::new(piece);
        for position in (0..settings.file_bytes).step_by(piece) {
            file.write_all_at(zeros.bytes(), position)?;
        }
    }
    Ok(file)
}

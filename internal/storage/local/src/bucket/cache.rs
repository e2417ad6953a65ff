//! Reads the files of the catalog from the bucket, and keeps recent ranges in memory.
//!
//! An extent is the range of one request. Requests run in the background, so read-ahead needs no thread. It stays within a
//! [`ReadAheadWindow`], so with many consumers, some read without it.
//!
//! A fetch announces the reads of its next partitions. They start in that order as the memory allows, and have precedence over guesses.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use ottla_storage::{
    Clock,
    read_ahead::{ANNOUNCED_KEPT_FOR, ANNOUNCED_WAIT_MAX, ReadAheadWindow},
};
use ottla_storage_files::disk::RemoteError;
use ottla_storage_state::catalog::{Catalog, FileId, ObjectId, Piece};
use parking_lot::Mutex;

use super::turns::Turns;

/// The unit in which the bucket checks an object. A shorter read costs as much.
const BLOCK: u64 = 64 << 10;
const EXTENT_MAX: u64 = 1 << 20;
/// Limits the requests that run in the background.
const AHEAD_EXTENTS_MAX: usize = 32;
/// An unused extent stays for this long.
const KEPT_FOR: Duration = Duration::from_secs(30);
/// By then, the fetch of an announced read has probably ended. It gives way if another announced read has had to go without memory.
const ANNOUNCED_STALE_AFTER: Duration = Duration::from_millis(500);
/// The announcements of one fetch can overtake each other by this much.
const ANNOUNCED_DISORDER: Duration = Duration::from_millis(100);
const ANNOUNCED_MAX: usize = 64;
/// A search for the end of damage reads the same blocks many times.
const DAMAGE_KEPT_FOR: Duration = Duration::from_secs(1);

/// Waits for the answer of a request. Dropping it cancels the request.
pub type PendingRead = Box<dyn FnOnce() -> Result<Bytes, RemoteError> + Send>;

/// Tells without waiting whether a read is worth another attempt. Dropping it ends its requests.
pub type Probe = Box<dyn Fn() -> bool + Send>;

/// The data objects of a bucket.
pub trait ObjectSource: Send + Sync + 'static {
    /// Begins to read exactly this range, within a time limit. Does not wait.
    fn start_read(&self, object: ObjectId, range: Range<u64>) -> PendingRead;

    /// Begins to send small requests for this object, or else for the bucket itself, until one gets an answer. Does not wait.
    fn probe(&self, object: Option<ObjectId>) -> Probe;
}

pub(super) struct ExtentCache {
    source: Arc<dyn ObjectSource>,
    catalog: Catalog,
    clock: Arc<dyn Clock>,
    max_bytes: u64,
    window: Mutex<ReadAheadWindow>,
    /// The least recently used one comes first.
    extents: Mutex<VecDeque<Extent>>,
    announced: Mutex<Announced>,
    /// For short requests and for long ones. A quick answer to a short one says nothing about the bandwidth.
    turns: [Arc<Turns>; 2],
}

#[derive(Default)]
struct Announced {
    /// The ranges that wait for memory, each with the end of its wait.
    waiting: VecDeque<(FileId, Range<u64>, Duration)>,
    /// Until then, guesses get little memory, because an announced read has lacked it.
    short_until: Duration,
}

/// Why an extent is requested.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Need {
    Now,
    /// The memory stays taken until a reader reaches the end.
    Ahead,
    /// The same for bytes that a consumer will probably ask for.
    Guess,
    /// The memory stays taken until the first use. A fetch of many partitions would otherwise fill it with unread ends.
    Announced,
}

#[derive(Clone)]
struct Extent {
    file: FileId,
    range: Range<u64>,
    answer: Arc<LazyLock<Result<Bytes, RemoteError>, PendingRead>>,
    /// Becomes [`Need::Now`] when the extent no longer keeps its memory from read-ahead.
    need: Need,
    is_damaged: bool,
    /// `None` once a reader has had the answer.
    requested_at: Option<Duration>,
    expires_at: Duration,
}

impl Extent {
    fn is_ahead(&self) -> bool {
        self.need != Need::Now
    }

    fn cost(&self) -> u64 {
        (self.range.end - self.range.start).next_multiple_of(BLOCK)
    }
}

impl ExtentCache {
    pub(super) fn new(
        source: Arc<dyn ObjectSource>,
        catalog: Catalog,
        clock: Arc<dyn Clock>,
        max_bytes: usize,
    ) -> Self {
        let max_bytes = (max_bytes as u64).max(ReadAheadWindow::MIN);
        let window = Mutex::new(ReadAheadWindow::new(max_bytes, EXTENT_MAX));
        let (extents, announced, turns) = Default::default();
        Self { source, catalog, clock, max_bytes, window, extents, announced, turns }
    }

    /// Reads the first bytes of a range. Also returns where these bytes end, or the damage.
    pub(super) fn read(&self, file: FileId, range: Range<u64>) -> (Result<Bytes, RemoteError>, u64) {
        let at = range.start;
        let mut end = range.end;
        let mut is_second = false;
        // A read begins with a header. If its announcement still waits, the same request can bring the batches.
        for (id, announced, _) in &self.announced.lock().waiting {
            if *id == file && announced.contains(&at) {
                end = end.max(announced.end);
            }
        }
        loop {
            let extent = match self.find(file, at).map_or_else(|| self.request(file, at..end, Need::Now), Ok)
            {
                Ok(extent) => extent,
                Err(error) => return (Err(error), end.min(range.end)),
            };
            let until = range.end.min(extent.range.end);
            if !is_second {
                self.read_ahead(file, until..range.end);
            }
            let within = (at - extent.range.start) as usize..(until - extent.range.start) as usize;
            let answer = LazyLock::force(&extent.answer).clone().map(|bytes| bytes.slice(within));
            self.adapt_window(&extent, &answer);
            let is_damaged = matches!(answer, Err(RemoteError::Damaged(_)));
            if extent.is_damaged {
                return (answer, until);
            }
            self.extents.lock().retain(|it| !Arc::ptr_eq(&it.answer, &extent.answer));
            // The error of read-ahead may be old. A missing piece may have moved, and damage may lie in a later block.
            if answer.is_err() && !is_second && (is_damaged || extent.is_ahead()) {
                end = at + 1;
                is_second = true;
                continue;
            }
            if answer.is_ok() || is_damaged {
                let expires_at = self.clock.monotonic() + if is_damaged { DAMAGE_KEPT_FOR } else { KEPT_FOR };
                let is_used_up = extent.need == Need::Announced || until == extent.range.end;
                let need = if is_used_up { Need::Now } else { extent.need };
                self.keep(Extent { need, is_damaged, requested_at: None, expires_at, ..extent });
            }
            if answer.is_ok() {
                self.skip_announced(file, at..until);
                self.start_announced();
            }
            return (answer, until);
        }
    }

    /// Begins to load a range. Returns `false` if the memory was not enough for all of it.
    pub(super) fn read_ahead(&self, file: FileId, range: Range<u64>) -> bool {
        self.load(file, range, Need::Ahead).is_empty()
    }

    /// Begins to load a range that may be needed, as far as the memory allows.
    pub(super) fn guess_ahead(&self, file: FileId, range: Range<u64>) {
        self.load(file, range, Need::Guess);
    }

    /// Begins to load a range as soon as the memory allows.
    pub(super) fn announce(&self, file: FileId, range: Range<u64>) {
        let mut announced = self.announced.lock();
        if announced.waiting.len() < ANNOUNCED_MAX {
            announced.waiting.push_back((file, range, self.clock.monotonic() + ANNOUNCED_WAIT_MAX));
        }
        drop(announced);
        self.start_announced();
    }

    pub(super) fn drop_expired(&self) {
        let now = self.clock.monotonic();
        self.extents.lock().retain(|it| it.expires_at > now);
    }

    pub(super) fn bytes(&self) -> usize {
        self.extents.lock().iter().map(Extent::cost).sum::<u64>() as usize
    }

    pub(super) fn clear(&self) {
        self.extents.lock().clear();
    }

    pub(super) fn extent_max(&self) -> u64 {
        self.window.lock().request_bytes()
    }

    pub(super) fn piece_at(&self, file: FileId, at: u64) -> Result<Piece, RemoteError> {
        let pieces =
            self.catalog.pieces(file, at, 1).map_err(|error| RemoteError::Unavailable(error.to_string()))?;
        let piece = pieces.into_iter().find(|it| (it.position..it.position + it.len).contains(&at));
        piece.ok_or_else(|| RemoteError::Unavailable("the catalog no longer has this file".into()))
    }

    fn adapt_window(&self, extent: &Extent, answer: &Result<Bytes, RemoteError>) {
        let Some(requested_at) = extent.requested_at else { return };
        let time = self.clock.monotonic().saturating_sub(requested_at);
        let mut window = self.window.lock();
        match answer {
            Ok(_) => window.note_answer(extent.cost(), time),
            Err(RemoteError::Unavailable(_)) => window.note_failure(time),
            Err(_) => {}
        }
    }

    /// Notes that a range was read. If it still waited for memory, the earlier announcements were probably in vain.
    fn skip_announced(&self, file: FileId, read: Range<u64>) {
        let now = self.clock.monotonic();
        let mut announced = self.announced.lock();
        let is_read = |(id, range, _): &(FileId, Range<u64>, _)| {
            *id == file && range.start < read.end && read.start < range.end
        };
        let Some(at) = announced.waiting.iter().position(is_read) else { return };
        let (_, range, wait_end) = &mut announced.waiting[at];
        range.start = read.end;
        let stale_before = wait_end
            .saturating_sub(ANNOUNCED_WAIT_MAX + ANNOUNCED_DISORDER)
            .min(now.saturating_sub(ANNOUNCED_STALE_AFTER));
        announced.waiting.retain(|(.., wait_end)| *wait_end >= stale_before + ANNOUNCED_WAIT_MAX);
        drop(announced);
        for it in self.extents.lock().iter_mut() {
            if it.need == Need::Announced && it.expires_at < stale_before + ANNOUNCED_KEPT_FOR {
                it.need = Need::Now;
            }
        }
    }

    fn start_announced(&self) {
        let now = self.clock.monotonic();
        let next = || self.announced.lock().waiting.pop_front();
        while let Some((file, range, wait_end)) = next() {
            if now < wait_end
                && let rest = self.load(file, range, Need::Announced)
                && !rest.is_empty()
            {
                let mut announced = self.announced.lock();
                announced.waiting.push_front((file, rest, wait_end));
                announced.short_until = now + KEPT_FOR;
                return;
            }
        }
    }

    /// Returns the part of the range for which the memory was not enough.
    fn load(&self, file: FileId, mut range: Range<u64>, need: Need) -> Range<u64> {
        while !range.is_empty() {
            range.start = match self.find(file, range.start) {
                Some(found) if need != Need::Announced || found.is_ahead() || found.is_damaged => {
                    found.range.end
                }
                _ if !self.has_room(need) => break,
                // Otherwise the reads before the announced one could evict it.
                Some(found) => {
                    for it in
                        self.extents.lock().iter_mut().filter(|it| Arc::ptr_eq(&it.answer, &found.answer))
                    {
                        it.need = need;
                        it.expires_at = self.clock.monotonic() + ANNOUNCED_KEPT_FOR;
                    }
                    found.range.end
                }
                None => match self.request(file, range.clone(), need) {
                    Ok(extent) => extent.range.end,
                    Err(_) => break,
                },
            };
        }
        range
    }

    fn has_room(&self, need: Need) -> bool {
        let window = *self.window.lock();
        let extent_max = window.request_bytes();
        let is_short = need == Need::Guess && self.clock.monotonic() < self.announced.lock().short_until;
        let extents = self.extents.lock();
        let ahead = || extents.iter().filter(|it| it.is_ahead());
        let guesses = || ahead().filter(|it| it.need == Need::Guess);
        let fits_guess = || {
            guesses().count() < AHEAD_EXTENTS_MAX / 4
                && guesses().map(Extent::cost).sum::<u64>() + extent_max <= window.bytes() / 4
        };
        ahead().count() < AHEAD_EXTENTS_MAX
            && window.has_room(ahead().map(Extent::cost).sum(), extent_max)
            && (!is_short || fits_guess())
    }

    fn find(&self, file: FileId, at: u64) -> Option<Extent> {
        self.drop_expired();
        self.extents.lock().iter().rfind(|it| it.file == file && it.range.contains(&at)).cloned()
    }

    /// Requests the start of a range, in whole blocks of its piece.
    fn request(&self, file: FileId, range: Range<u64>, need: Need) -> Result<Extent, RemoteError> {
        let piece = self.piece_at(file, range.start)?;
        let in_object = |position: u64| position - piece.position + piece.at;
        let in_file = |at: u64| at - piece.at + piece.position;
        let block = in_object(range.start) / BLOCK * BLOCK;
        let start = block.max(piece.at);
        let end = in_object(range.end)
            .next_multiple_of(BLOCK)
            .min(block + self.extent_max())
            .min(piece.at + piece.len);
        let turn = (need == Need::Now)
            .then(|| self.turns[usize::from(end - block >= BLOCK / 2)].wait())
            .transpose()?;
        // Another reader may have been quicker.
        if let Some(found) = turn.as_ref().and_then(|_| self.find(file, range.start)) {
            return Ok(found);
        }
        let clock = self.clock.clone();
        let began = self.clock.monotonic();
        let pending = self.source.start_read(piece.object, start..end);
        let answer: PendingRead = Box::new(move || {
            let answer = pending();
            if let Some(turn) = turn {
                turn.finish(clock.monotonic().saturating_sub(began), answer.as_ref().err());
            }
            answer
        });
        let extent = Extent {
            file,
            range: in_file(start)..in_file(end),
            answer: Arc::new(LazyLock::new(answer)),
            need,
            is_damaged: false,
            requested_at: Some(began),
            expires_at: self.clock.monotonic()
                + if need == Need::Announced { ANNOUNCED_KEPT_FOR } else { KEPT_FOR },
        };
        self.keep(extent.clone());
        Ok(extent)
    }

    fn keep(&self, extent: Extent) {
        let mut extents = self.extents.lock();
        extents.push_back(extent);
        while extents.iter().map(Extent::cost).sum::<u64>() > self.max_bytes {
            let oldest = extents.iter().position(|it| !it.is_ahead()).unwrap_or(0);
            extents.remove(oldest);
        }
    }
}

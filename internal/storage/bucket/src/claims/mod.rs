//! Decides which data directory may write to a bucket. A *claim* is a numbered object, and each start creates the next one.
//!
//! Invariants:
//! - Only a takeover, or a directory that the operator lets take its bucket back, may follow the claim of another directory.
//! - Claims are never deleted. A frozen broker could otherwise win a number again.
//!   If a rule of the bucket deletes them, only the directory that has taken the newest cut claims again.
//! - The directory notes a claim or a cut before the bucket can have it. So it recognises its own objects after a crash.

mod error;
mod folder;
mod journal;
mod note;
mod offline;
mod stored;
mod take_back;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_storage::Disk;
use ottla_storage_files::data_dir::is_incomplete;
use ottla_storage_local::{Environment, formats::state_file};
use parking_lot::Mutex;

pub use self::{
    error::ClaimError,
    folder::shares_file_system,
    note::BUCKET_FILE,
    offline::{keep, leave, take_back},
    stored::check_kind,
};
use self::{folder::refuse_nested, note::Note, stored::Found};
pub(crate) use self::{
    journal::{CopiedLogs, Journal},
    stored::{
        PREFIX as CLAIMS, announce_after, find_damage, is_announcement, newest as newest_claim, reserve,
    },
    take_back::take_back_if_asked,
};
use crate::{
    bucket::{Bucket, BucketError},
    cuts::{Chain, ChainError, CutId, Target, steps::Step},
};

/// The longest time between a running broker's looks for an announcement, and the time for its requests.
/// A restore does not know that broker's interval, so it waits for the sum.
pub(crate) const CLONE_WAIT: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(2));
/// A start waits this long for an answer from its own bucket.
const START_PATIENCE: Duration = Duration::from_secs(3);
/// After this many calls of [`Claim::watch`], the next one also looks for the broker's own claim.
const QUICK_WATCHES: u32 = 19;

/// The URL of the bucket in which the directory has a claim.
pub fn bucket_of(disk: &dyn Disk, dir: &Path) -> Result<Option<String>, ClaimError> {
    if is_incomplete(dir) {
        return Ok(None);
    }
    let note = Note::read(disk, dir)?;
    Ok(note.has_claim().then_some(note.url))
}

/// Refuses a start with the wrong bucket. This writes nothing. An outage of the directory's own bucket is no reason to refuse.
pub fn check(disk: &dyn Disk, dir: &Path, bucket: &Bucket) -> Result<(), ClaimError> {
    if is_incomplete(dir) {
        return Err(ClaimError::Incomplete { dir: dir.into() });
    }
    let note = Note::read(disk, dir)?;
    // The storage itself refuses a directory that has lost only some parts.
    if note.has_claim() && state_file(dir).is_ok_and(|path| !path.exists()) {
        return Err(ClaimError::NoData { url: note.url });
    }
    if !note.has_claim() || note.url != bucket.url() {
        refuse_nested(dir, bucket.url())?;
        return compare(note, disk, dir, bucket).map(drop);
    }
    match compare(note, disk, dir, &bucket.with_time_limit(START_PATIENCE)) {
        Err(error) if error.is_fatal() => Err(error),
        _ => Ok(()),
    }
}

/// Checks that the bucket has nothing later than the directory, which may be a copy. This writes nothing, and reports an outage.
pub fn check_newest(disk: &dyn Disk, dir: &Path, bucket: &Bucket) -> Result<(), ClaimError> {
    compare_history(Note::read(disk, dir)?, disk, dir, &bucket.with_time_limit(START_PATIENCE)).map(drop)
}

/// Announces a start, unless the directory's last broker has stopped. Returns whether the caller must wait before it takes its claim.
///
/// A clone of a running broker's disk looks like the disk after a crash. But then that broker sees the announcement, and takes
/// the next number first.
pub(crate) fn announce(disk: &dyn Disk, dir: &Path, bucket: &Bucket) -> Result<bool, ClaimError> {
    let note = Note::read(disk, dir)?;
    if !note.has_claim() || (Journal { disk, dir }).has_stop(note.claim) {
        return Ok(false);
    }
    let (note, newest) = compare(note, disk, dir, bucket)?;
    if newest == note.claim {
        note.write(disk, dir)?;
        stored::reserve(bucket)?;
        // If another claim is quicker, the next comparison finds it.
        stored::create(bucket, note.claim + 1, note.announcement_token())?;
    }
    Ok(true)
}

/// The right of a running broker to write to the bucket.
pub struct Claim {
    environment: Environment,
    dir: PathBuf,
    bucket: Bucket,
    /// Only one thread changes it.
    note: Mutex<Note>,
    /// Whether the next number is the directory's own announcement.
    is_announced: bool,
    quick_watches_left: AtomicU32,
    has_expired: AtomicBool,
}

impl Claim {
    /// Takes the number after the directory's last claim. The caller holds the directory's lock, and may repeat a failed call.
    pub fn take(environment: &Environment, dir: &Path, bucket: &Bucket) -> Result<Self, ClaimError> {
        // This repeats `check`, which may have met an outage. The original of a clone may also have cut during the recovery.
        let disk = &*environment.disk;
        let (note, newest) = compare(Note::read(disk, dir)?, disk, dir, bucket)?;
        let claim = Self::of(note, environment, dir, bucket);
        claim.move_to(newest + 1).map(|()| claim)
    }

    /// Takes the number after the bucket's last claim. The broker that has that claim then stops.
    pub fn take_over(environment: &Environment, dir: &Path, bucket: &Bucket) -> Result<Self, ClaimError> {
        check_kind(bucket)?;
        Self::take_after(Newest::find(bucket)?.number(), environment, dir, bucket)
    }

    /// Like [`take_over`](Self::take_over), but fails if another claim already follows this number.
    pub(crate) fn take_after(
        number: u64,
        environment: &Environment,
        dir: &Path,
        bucket: &Bucket,
    ) -> Result<Self, ClaimError> {
        refuse_nested(dir, bucket.url())?;
        let claim = Self::of(Note::default(), environment, dir, bucket);
        claim.move_to(number + 1).map(|()| claim)
    }

    /// The claim that the directory already has. This writes nothing. Only a new claim may add objects.
    pub(crate) fn last(environment: &Environment, dir: &Path, bucket: &Bucket) -> Result<Self, ClaimError> {
        let disk = &*environment.disk;
        let (note, newest) = compare(Note::read(disk, dir)?, disk, dir, bucket)?;
        Ok(Self { is_announced: newest > note.claim, ..Self::of(note, environment, dir, bucket) })
    }

    /// Its number, from 1. Only [`defend`](Self::defend) changes it.
    pub fn number(&self) -> u64 {
        self.note.lock().claim
    }

    pub(crate) fn journal(&self) -> Journal<'_> {
        Journal { disk: &*self.environment.disk, dir: &self.dir }
    }

    /// Notes a cut before its head is written. An earlier snapshot of the disk lacks the note, and cannot continue the copy.
    pub fn note_cut(&self, number: u64) -> Result<(), ClaimError> {
        self.save(Note { cut: number, step: 0, ..self.note() })
    }

    /// The same for a step of the last cut.
    pub(crate) fn note_step(&self, number: u64) -> Result<(), ClaimError> {
        self.save(Note { step: number, ..self.note() })
    }

    /// Checks that the bucket has this claim and no later one. Every successor then sees all objects that were stored before.
    pub fn confirm(&self) -> Result<(), ClaimError> {
        self.confirm_in(&self.bucket)
    }

    /// Like [`confirm`](Self::confirm), but the caller's handle sets the time limit.
    pub(crate) fn confirm_in(&self, bucket: &Bucket) -> Result<(), ClaimError> {
        self.quick_watches_left.store(0, Ordering::Relaxed);
        let note = self.note();
        let own = stored::start_find(bucket, note.claim, note.token);
        self.refuse_successor(&note, bucket)?;
        if !is_own(own.wait()?, &note, bucket)? {
            compare(note.clone(), &*self.environment.disk, &self.dir, bucket)?;
            stored::reserve(bucket)?;
            if !stored::create(bucket, note.claim, note.token)? {
                return Err(taken(&note, bucket));
            }
            self.has_expired.store(true, Ordering::Relaxed);
        }
        self.quick_watches_left.store(QUICK_WATCHES, Ordering::Relaxed);
        Ok(())
    }

    /// The cheaper check of an idle broker. It usually looks only for a successor.
    pub fn watch(&self) -> Result<(), ClaimError> {
        match self
            .quick_watches_left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
        {
            Ok(_) => self.refuse_successor(&self.note(), &self.bucket),
            Err(_) => self.confirm(),
        }
    }

    /// Answers [`ClaimError::Contested`]: takes the number that the clone is about to take.
    pub(crate) fn defend(&self) -> Result<(), ClaimError> {
        let note = self.note();
        // A store without conditional writes would overwrite the clone's claim.
        match stored::find(&self.bucket, note.claim + 2, note.pending_token)? {
            Found::Missing | Found::Own => self.move_to(note.claim + 2),
            Found::Foreign | Found::Damaged => Err(taken(&note, &self.bucket)),
        }
    }

    /// Whether the claim was missing from the bucket, and was created again, since the last call.
    pub(crate) fn take_expiry(&self) -> bool {
        self.has_expired.swap(false, Ordering::Relaxed)
    }

    /// Checks that no later claim exists.
    fn refuse_successor(&self, note: &Note, bucket: &Bucket) -> Result<(), ClaimError> {
        match stored::find(bucket, note.claim + 1 + u64::from(self.is_announced), note.announcement_token())?
        {
            Found::Missing => Ok(()),
            Found::Own => Err(ClaimError::Contested { url: self.bucket.url().into() }),
            Found::Foreign | Found::Damaged => Err(taken(note, bucket)),
        }
    }

    fn move_to(&self, number: u64) -> Result<(), ClaimError> {
        stored::reserve(&self.bucket)?;
        let mut note = Note { url: self.bucket.url().into(), ..self.note() };
        // An earlier attempt may still arrive, so this one must have the same token.
        if note.pending_token == 0 {
            note.pending_token = self.environment.random.next_u64().max(1);
        }
        self.save(note.clone())?;
        if !stored::create(&self.bucket, number, note.pending_token)? {
            return Err(taken(&note, &self.bucket));
        }
        self.save(note.with_pending_as(number))
    }

    fn note(&self) -> Note {
        self.note.lock().clone()
    }

    fn save(&self, note: Note) -> Result<(), ClaimError> {
        let inode = note.write(&*self.environment.disk, &self.dir)?;
        *self.note.lock() = Note { inode, ..note };
        Ok(())
    }

    fn of(note: Note, environment: &Environment, dir: &Path, bucket: &Bucket) -> Self {
        Self {
            environment: environment.clone(),
            dir: dir.into(),
            bucket: bucket.clone(),
            note: Mutex::new(note),
            is_announced: false,
            quick_watches_left: QUICK_WATCHES.into(),
            has_expired: false.into(),
        }
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Claim").field(&self.note()).finish()
    }
}

/// The latest objects of a bucket. The number 0 means none.
struct Newest {
    claim: u64,
    /// The last cut that exists, or that a later object needs.
    cut: CutId,
    /// The time of that cut, if it exists.
    time: Option<TimestampMs>,
}

impl Newest {
    fn find(bucket: &Bucket) -> Result<Self, BucketError> {
        let (cut, time) = match Chain::find(bucket, Target::Newest) {
            Ok(chain) => (chain.last().id, Some(chain.last().time)),
            Err(ChainError::Gap { missing, .. }) => (missing, None),
            Err(ChainError::Bucket(error)) => return Err(error),
            Err(_) => (CutId { claim: 0, number: 0 }, None),
        };
        Ok(Self { claim: stored::newest(bucket)?, cut, time })
    }

    /// The highest claim that the bucket has, or that a cut names.
    fn number(&self) -> u64 {
        self.claim.max(self.cut.claim)
    }

    /// Whether the directory, whose claim is missing, has taken the newest cut.
    fn is_own_after_expiry(&self, note: &Note, journal: Journal<'_>) -> bool {
        // Claims expire in their order. So an earlier one belongs to a broker that has found the bucket empty.
        !(1..note.claim).contains(&self.claim)
            && match journal.time_of(self.cut).zip(self.time) {
                Some((own, found)) => own == found,
                // The directory's own backup would have that base.
                None if journal.begins_after(self.cut) => false,
                // The last noted cut may not have arrived.
                None => self.cut.claim == note.claim && self.cut.number + 1 >= note.cut,
            }
    }
}

/// Checks that the directory may continue the bucket's copy. Returns its note, with the pending claim if that has arrived, and
/// the highest number in use. That is the number of its claim, or of its announcement.
fn compare(note: Note, disk: &dyn Disk, dir: &Path, bucket: &Bucket) -> Result<(Note, u64), ClaimError> {
    if note.is_copy(dir) {
        return Err(ClaimError::Copied { url: note.url });
    }
    compare_history(note, disk, dir, bucket)
}

/// Like [`compare`], but accepts a copy of the directory.
fn compare_history(
    mut note: Note,
    disk: &dyn Disk,
    dir: &Path,
    bucket: &Bucket,
) -> Result<(Note, u64), ClaimError> {
    check_kind(bucket)?;
    let mut is_missing = note.has_claim() && !has_own(&note, bucket)?;
    let newest = Newest::find(bucket)?;
    let url = bucket.url().to_owned();
    let is_own = |number, token| stored::find(bucket, number, token).map(|found| found == Found::Own);
    if newest.number() > note.claim {
        if is_own(newest.number(), note.pending_token)? {
            note = note.with_pending_as(newest.number());
            is_missing = false;
        } else if !note.has_claim() || !is_own(note.claim + 1, note.announcement_token())? {
            return Err(taken(&note, bucket));
        } else if newest.number() > note.claim + 1 {
            return Err(ClaimError::Cloned { url });
        }
    }
    let newest_cut = if newest.cut.claim == note.claim { newest.cut.number } else { 0 };
    let has_later_step =
        || Step::list(bucket, newest.cut).map(|all| all.last().is_some_and(|it| it.number > note.step));
    if newest_cut > note.cut || (newest_cut > 0 && newest_cut == note.cut && has_later_step()?) {
        return Err(ClaimError::Behind { url });
    }
    if is_missing && !newest.is_own_after_expiry(&note, Journal { disk, dir }) {
        return Err(ClaimError::Emptied { url });
    }
    // The last noted cut may not have arrived.
    if url != note.url && newest_cut + 1 < note.cut {
        return Err(ClaimError::OtherUrl { own: note.url, url });
    }
    let highest = newest.number().max(note.claim);
    Ok((note, highest))
}

/// Returns `false` if the directory's own bucket lacks its claim.
fn has_own(note: &Note, bucket: &Bucket) -> Result<bool, ClaimError> {
    is_own(stored::find(bucket, note.claim, note.token)?, note, bucket)
}

/// Like [`has_own`], for a claim that was already read.
fn is_own(found: Found, note: &Note, bucket: &Bucket) -> Result<bool, ClaimError> {
    let url = bucket.url().to_owned();
    match found {
        Found::Own => Ok(true),
        _ if url != note.url => Err(ClaimError::OtherUrl { own: note.url.clone(), url }),
        // A damaged claim still holds its number, and must not end the copy.
        Found::Damaged => Ok(true),
        Found::Missing => Ok(false),
        Found::Foreign => Err(ClaimError::InUse { url }),
    }
}

/// The error for a bucket with the later claim of another directory.
fn taken(note: &Note, bucket: &Bucket) -> ClaimError {
    let url = bucket.url().into();
    if note.has_claim() { ClaimError::Replaced { url } } else { ClaimError::InUse { url } }
}

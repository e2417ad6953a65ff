//! Decides which data directory may write to a bucket. A *claim* is a numbered object, and each start creates the next one.
//!
//! Invariants:
//! - Only a takeover may follow the claim of another directory.
//! - Claims are never deleted. A frozen broker could otherwise win a number again.
//! - The directory notes a claim or a cut before the bucket can have it. So it recognises its own objects after a crash.

mod error;
mod folder;
mod note;
mod offline;
mod stored;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use ottla_storage::Disk;
use ottla_storage_files::data_dir::is_incomplete;
use ottla_storage_local::{Environment, formats::state_file};

pub use self::{
    error::ClaimError,
    folder::shares_file_system,
    note::BUCKET_FILE,
    offline::{keep, leave},
    stored::check_kind,
};
use self::{folder::refuse_nested, note::Note, stored::Found};
use crate::{
    bucket::{Bucket, BucketError},
    cuts::{Chain, ChainError, CutId, Target},
};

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
        return compare(note, dir, bucket).map(drop);
    }
    match compare(note, dir, &bucket.with_time_limit(START_PATIENCE)) {
        Err(error) if error.is_fatal() => Err(error),
        _ => Ok(()),
    }
}

/// The right of a running broker to write to the bucket.
pub struct Claim {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bucket: Bucket,
    note: Note,
    quick_watches_left: AtomicU32,
}

impl Claim {
    /// Takes the number after the directory's last claim. The caller holds the directory's lock, and may repeat a failed call.
    pub fn take(environment: &Environment, dir: &Path, bucket: &Bucket) -> Result<Self, ClaimError> {
        // This repeats `check`, which may have met an outage. The original of a clone may also have cut during the recovery.
        let note = compare(Note::read(&*environment.disk, dir)?, dir, bucket)?;
        Self::create(environment, dir, bucket, note.claim + 1, note)
    }

    /// Takes the number after the bucket's last claim. The broker that has that claim then stops.
    pub fn take_over(environment: &Environment, dir: &Path, bucket: &Bucket) -> Result<Self, ClaimError> {
        refuse_nested(dir, bucket.url())?;
        check_kind(bucket)?;
        let (newest_claim, _) = newest(bucket)?;
        Self::create(environment, dir, bucket, newest_claim + 1, Note::default())
    }

    /// The claim that the directory already has. This writes nothing. Only a new claim may add objects.
    pub(crate) fn last(environment: &Environment, dir: &Path, bucket: &Bucket) -> Result<Self, ClaimError> {
        let note = compare(Note::read(&*environment.disk, dir)?, dir, bucket)?;
        Ok(Self::of(note, environment.disk.clone(), dir, bucket))
    }

    /// Its number, from 1.
    pub fn number(&self) -> u64 {
        self.note.claim
    }

    /// Notes a cut before its head is written. An earlier snapshot of the disk lacks the note, and cannot continue the copy.
    pub fn note_cut(&self, number: u64) -> Result<(), ClaimError> {
        Note { cut: number, ..self.note.clone() }.write(&*self.disk, &self.dir)
    }

    /// Checks that the bucket has this claim and no later one. Every successor then sees all objects that were stored before.
    pub fn confirm(&self) -> Result<(), ClaimError> {
        self.quick_watches_left.store(0, Ordering::Relaxed);
        self.refuse_successor()?;
        find_own(&self.note, &self.bucket)?;
        self.quick_watches_left.store(QUICK_WATCHES, Ordering::Relaxed);
        Ok(())
    }

    /// The cheaper check of an idle broker. It usually looks only for a successor.
    pub fn watch(&self) -> Result<(), ClaimError> {
        match self
            .quick_watches_left
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
        {
            Ok(_) => self.refuse_successor(),
            Err(_) => self.confirm(),
        }
    }

    fn refuse_successor(&self) -> Result<(), ClaimError> {
        match stored::find(&self.bucket, self.number() + 1, self.note.token)? {
            Found::Missing => Ok(()),
            _ => Err(taken(&self.note, &self.bucket)),
        }
    }

    fn create(
        environment: &Environment,
        dir: &Path,
        bucket: &Bucket,
        number: u64,
        mut note: Note,
    ) -> Result<Self, ClaimError> {
        let disk = environment.disk.clone();
        stored::reserve(bucket)?;
        // An earlier attempt may still arrive, so this one must have the same token.
        if note.pending_token == 0 {
            note.pending_token = environment.random.next_u64().max(1);
        }
        note.url = bucket.url().into();
        note.write(&*disk, dir)?;
        if !stored::create(bucket, number, note.pending_token)? {
            return Err(taken(&note, bucket));
        }
        let note = note.with_pending_as(number);
        note.write(&*disk, dir)?;
        Ok(Self::of(note, disk, dir, bucket))
    }

    fn of(note: Note, disk: Arc<dyn Disk>, dir: &Path, bucket: &Bucket) -> Self {
        Self { disk, dir: dir.into(), bucket: bucket.clone(), note, quick_watches_left: QUICK_WATCHES.into() }
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Claim").field(&self.note).finish()
    }
}

/// Checks that the directory may continue the bucket's copy. Returns its note, with the pending claim if that has arrived.
fn compare(mut note: Note, dir: &Path, bucket: &Bucket) -> Result<Note, ClaimError> {
    if note.is_copy(dir) {
        return Err(ClaimError::Copied { url: note.url });
    }
    check_kind(bucket)?;
    if note.has_claim() {
        find_own(&note, bucket)?;
    }
    let (newest_claim, newest_cut) = newest(bucket)?;
    if newest_claim > note.claim {
        if stored::find(bucket, newest_claim, note.pending_token)? != Found::Own {
            return Err(taken(&note, bucket));
        }
        note = note.with_pending_as(newest_claim);
    }
    let url = bucket.url().to_owned();
    if newest_cut > note.cut {
        return Err(ClaimError::Behind { url });
    }
    // The last noted cut may not have arrived.
    if url != note.url && newest_cut + 1 < note.cut {
        return Err(ClaimError::OtherUrl { own: note.url, url });
    }
    Ok(note)
}

fn find_own(note: &Note, bucket: &Bucket) -> Result<(), ClaimError> {
    let url = bucket.url().to_owned();
    match stored::find(bucket, note.claim, note.token)? {
        Found::Own => Ok(()),
        _ if url != note.url => Err(ClaimError::OtherUrl { own: note.url.clone(), url }),
        // A damaged claim still holds its number, and must not end the copy.
        Found::Damaged => Ok(()),
        Found::Missing => Err(ClaimError::Emptied { url }),
        Found::Foreign => Err(ClaimError::InUse { url }),
    }
}

/// The highest claim that the bucket has or that a cut names, and the last known cut of that claim. 0 means none.
fn newest(bucket: &Bucket) -> Result<(u64, u64), BucketError> {
    let cut = match Chain::find(bucket, Target::Newest) {
        Ok(chain) => chain.last().id,
        Err(ChainError::Gap { missing, .. }) => missing,
        Err(ChainError::Bucket(error)) => return Err(error),
        Err(_) => CutId { claim: 0, number: 0 },
    };
    Ok((cut.claim, cut.number).max((stored::newest(bucket)?, 0)))
}

/// The error for a bucket with the later claim of another directory.
fn taken(note: &Note, bucket: &Bucket) -> ClaimError {
    let url = bucket.url().into();
    if note.has_claim() { ClaimError::Replaced { url } } else { ClaimError::InUse { url } }
}

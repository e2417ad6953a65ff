//! Uploads the files of a base as pieces, and lists them in the catalog.
//!
//! | module | contents |
//! |---|---|
//! | `pass` | copies the files of one checkpoint |
//! | `healing` | heals damaged files from the cuts before their upload |
//! | `repack` | joins small pieces, and empties partly used objects |
//! | `packer` | writes the objects, and then their rows |
//!
//! Pins cost disk space, and the cut of a base must carry all batches since its checkpoint. So passes without pins go first,
//! for as long as they shorten the last one.

mod healing;
mod packer;
mod pass;
mod repack;

use std::{collections::BTreeMap, io, sync::Arc};

use ottla_records::{LogId, Offset};
use ottla_storage::{BucketCall, Clock};
use ottla_storage_files::segment::Part;
use ottla_storage_local::{
    LocalStorage,
    capture::{
        Capture, TailHold,
        files::{Coverage, FileGroup, Files},
    },
    catalog::{Catalog, CatalogChange, CatalogFile, FileName, base_number},
};
use parking_lot::Mutex;

pub use self::packer::PiecesError;
use self::{
    packer::{BegunObjects, Packer},
    pass::{ComparedGroups, Passes},
};
use crate::bucket::Bucket;
pub use ottla_storage_local::capture::files::IfUnhealed;

/// A pass with no more bytes than this many objects can be the last. On a thin link, it is limited to a few steps, because no
/// cut is taken while the base's own cut repeats the batches of that time.
const LAST_PASS_OBJECTS: usize = 8;
const LAST_PASS_STEPS: usize = 4;
/// The last pass is repeated if a lack of space has ended its pins, or if it has met damage.
const LAST_PASSES_MAX: u32 = 8;
const DAMAGED_FILES_MAX: usize = 100;

/// Prepares the bases of one run of the broker, one at a time.
pub struct Pieces {
    bucket: Bucket,
    catalog: Catalog,
    capture: Capture,
    files: Files,
    clock: Arc<dyn Clock>,
    progress: Mutex<UploadProgress>,
    /// See [`Files::layout`].
    confirmed_layout: Mutex<Option<u64>>,
}

#[derive(Default)]
struct UploadProgress {
    bases: u64,
    last_id: u64,
    objects: BegunObjects,
    compared: ComparedGroups,
    prepared: Option<Coverage>,
    /// The first loss that healing has accepted since the last confirmed base.
    given_up: Option<String>,
}

/// A base whose files are all in the bucket and in the catalog. Only its cut is missing.
pub struct PreparedBase {
    pub number: u64,
    /// The content of a checkpoint file.
    pub checkpoint: Vec<u8>,
    ends: BTreeMap<LogId, Offset>,
    _tails: TailHold,
}

impl PreparedBase {
    /// The offset after the last record of a log that the files have.
    pub fn end(&self, log: LogId) -> Offset {
        self.ends.get(&log).copied().unwrap_or(Offset::ZERO)
    }
}

impl Pieces {
    pub fn new(storage: &LocalStorage, bucket: Bucket) -> Self {
        let catalog = storage.catalog();
        let capture = storage.capture();
        let clock = storage.logs().time().clone();
        let (progress, confirmed_layout) = Default::default();
        Self { bucket, catalog, files: capture.files(), capture, clock, progress, confirmed_layout }
    }

    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Uploads the files of a new checkpoint. Each call takes a new number, because the head of an abandoned base may still arrive.
    pub fn prepare(&self, claim: u64) -> Result<PreparedBase, PiecesError> {
        self.prepare_with(claim, IfUnhealed::Fail)
    }

    /// Like [`prepare`](Self::prepare), but may give up the records that it cannot heal.
    pub fn prepare_with(&self, claim: u64, if_unhealed: IfUnhealed) -> Result<PreparedBase, PiecesError> {
        let UploadProgress { bases, last_id, objects, compared, prepared, given_up } =
            &mut *self.progress.lock();
        (*bases, *last_id) = (*bases + 1, self.catalog.last_id()?.0.max(*last_id));
        let number = base_number(claim, *bases);
        let mut packer = Packer::new(&self.bucket, &self.catalog, claim, number, objects)?;
        repack::repack(&mut packer, &self.files, self.clock.wall())?;
        let (damaged, beyond_healing) = Default::default();
        let mut passes = Passes { packer, files: &self.files, compared, last_id, damaged, beyond_healing };
        let mut bytes_before = u64::MAX;
        let mut last_passes = 0;
        while last_passes < LAST_PASSES_MAX {
            self.files.check_folders().map_err(PiecesError::Unhealed)?;
            passes.heal(if_unhealed, given_up)?;
            let tails = self.capture.hold_tails();
            let mut snapshot = self.files.snapshot()?;
            let bytes = passes.select(&mut snapshot)?;
            let last_pass_bytes = (LAST_PASS_OBJECTS * self.bucket.object_bytes())
                .min(LAST_PASS_STEPS * self.bucket.step_bytes(BucketCall::Put));
            if bytes > last_pass_bytes as u64 && bytes < bytes_before / 8 * 7 {
                drop(tails);
                snapshot.groups.iter_mut().for_each(FileGroup::unpin);
                passes.copy(&mut snapshot)?;
                bytes_before = bytes;
            } else if passes.copy(&mut snapshot)? {
                let checkpoint =
                    snapshot.read_checkpoint().inspect_err(|_| self.files.suspect_checkpoint())?;
                *prepared = Some(snapshot.coverage);
                return Ok(PreparedBase { number, checkpoint, ends: snapshot.ends, _tails: tails });
            } else {
                last_passes += 1;
            }
        }
        if let Some(name) = passes.damaged.first() {
            return Err(PiecesError::Unhealed(io::Error::other(format!("{name} stays damaged"))));
        }
        Err(io::Error::other("the disk is too full to keep them until they are uploaded").into())
    }

    /// Records that the base of the last [`prepare`](Self::prepare) is confirmed.
    pub fn confirmed(&self, number: u64) -> io::Result<()> {
        let confirmed = self.catalog.confirm(number, self.clock.wall());
        // On a full disk, only eviction may make the space for the rest of the confirmation. It asks the catalog itself.
        if let Some(coverage) = self.progress.lock().prepared.take() {
            self.files.confirm(&coverage);
            *self.confirmed_layout.lock() = confirmed.is_ok().then_some(coverage.layout);
        }
        confirmed
    }

    /// Describes the first damage that a base has accepted since the last call, although the earlier cuts may have the records.
    pub fn take_given_up(&self) -> Option<String> {
        self.progress.lock().given_up.take()
    }

    /// Ends the copy of a local file, so that the file cannot be evicted before the next base has uploaded it again.
    pub fn discard_copy(&self, claim: u64, file: &CatalogFile) -> io::Result<()> {
        let mut progress = self.progress.lock();
        progress.compared.remove(&file.name.log());
        self.catalog.change(base_number(claim, progress.bases + 1), vec![CatalogChange::Replaced(file.id)])
    }

    /// Whether eviction waits for a base.
    pub fn is_base_wanted(&self) -> bool {
        self.files.is_base_wanted()
    }

    /// Whether there is damage that no base has tried to heal.
    pub fn has_new_damage(&self) -> bool {
        self.files.has_new_damage()
    }

    /// Whether a base would erase deleted records. This looks at all logs, but makes no request.
    pub fn is_base_due(&self) -> bool {
        Some(self.files.layout()) != *self.confirmed_layout.lock()
            || !repack::due_objects(&self.catalog, self.clock.wall()).is_ok_and(|due| due.is_empty())
    }

    /// The first files that were damaged before their upload, and that no broker can rebuild.
    pub fn damaged_files(&self) -> io::Result<Vec<FileName>> {
        let names = self.catalog.damaged_files(usize::MAX)?.into_iter().map(|file| file.name);
        let is_needed = |name: &FileName| {
            matches!(name, FileName::Sealed(_) | FileName::Segment(.., Part::Log | Part::TxnIndex))
        };
        Ok(names.filter(is_needed).take(DAMAGED_FILES_MAX).collect())
    }

    /// Makes [`prepare`](Self::prepare) fail soon. This does not cancel its requests to the bucket.
    pub fn stop(&self) {
        self.files.stop();
    }
}

//! The downloader: brings back the remote files that belong on the disk, after a restore, for an erasure, or when a topic is no longer tiered.
//!
//! Files that other work waits for come first. A file gets its name only when it is complete and durable. No error stops the store.

use std::{
    collections::HashMap,
    io::{self, ErrorKind, IoSlice},
    mem,
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_storage::{
    Access, DiskFile, FileKind,
    conditions::{Case, catalogue::BACKUP_DOWNLOAD_FAILS},
};
use ottla_storage_files::{
    disk::{RemoteError, is_full, unless_missing},
    faults::Stopping,
    segment::Part,
};
use ottla_storage_state::catalog::{CatalogFile, FileId, FileName};

use super::{RemoteFiles, file::RemoteFile, set_modified};
use crate::{log::Logs, schedule::Urgency, segment::SegmentFiles, space::DiskUsage, wal::sealed};

const TICK: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// A group of files shares one commit of the catalog. Only a single file makes a group longer than this.
const GROUP_BYTES: u64 = 32 << 20;
const GROUP_FILES: usize = 96;
/// Each attempt downloads the file again up to its error, so the pause doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(6 * 3600);

pub(crate) struct Downloader {
    remote: Arc<RemoteFiles>,
    files: Arc<SegmentFiles>,
    logs: Logs,
    /// `log.retention.disk.percent`. Downloads stay below it, so that they cause no deletions.
    disk_percent: Option<u8>,
    failures: HashMap<FileId, FileFailure>,
    progress_due: Duration,
}

struct FileFailure {
    case: Case,
    pause: Duration,
    retry_at: Duration,
}

impl RemoteFiles {
    /// Leaves all files in the bucket from now on, and heals none. It is for a store that is read once and then deleted.
    pub fn stop_downloads(&self) {
        self.signal.stop();
    }
}

impl Downloader {
    pub(crate) fn new(
        remote: Arc<RemoteFiles>,
        files: Arc<SegmentFiles>,
        logs: Logs,
        disk_percent: Option<u8>,
    ) -> Self {
        Self { remote, files, logs, disk_percent, failures: HashMap::new(), progress_due: Duration::ZERO }
    }

    /// Runs until it is told to stop. The first pause lets the logs get their settings.
    pub(crate) fn run(mut self) {
        while self.remote.signal.sleep(TICK).is_ok() {
            self.record_removals();
            let obstacle = self.pass().err();
            if self.remote.signal.sleep(Duration::ZERO).is_err() {
                break;
            }
            let failures = self.failures.values().map(|failure| failure.case.clone());
            let cases = obstacle.iter().map(|error| Case::of_broker(error)).chain(failures).collect();
            self.remote.reads.conditions.set(&BACKUP_DOWNLOAD_FAILS, cases);
            self.remote.reads.cache.drop_expired();
            self.remote.copies.drop_expired();
        }
        self.record_removals();
    }

    fn record_removals(&self) {
        let removed = mem::take(&mut *self.remote.disk.removed.lock());
        if !removed.is_empty() && self.remote.catalog.set_local(&removed).is_err() {
            self.remote.disk.removed.lock().extend(removed);
        }
    }

    /// Tries each file once. Fails if the bucket is down, or if the disk has no room for some files.
    fn pass(&mut self) -> io::Result<()> {
        let mut wanted = self.wanted();
        let now = self.remote.reads.clock.monotonic();
        self.failures = wanted.iter().filter_map(|file| self.failures.remove_entry(&file.row.id)).collect();
        wanted.retain(|file| self.failures.get(&file.row.id).is_none_or(|failure| now >= failure.retry_at));
        let mut rest = wanted.iter().map(|file| &file.row).peekable();
        let mut lacking_bytes = 0;
        while rest.peek().is_some() {
            let mut group = Vec::new();
            let mut bytes = 0;
            let room = self.room()?;
            while let Some(row) = rest.next_if(|row| {
                group.is_empty() || (group.len() < GROUP_FILES && bytes + row.len <= GROUP_BYTES)
            }) {
                if bytes + row.len >= room {
                    lacking_bytes += row.len;
                } else if self.rank(row.name).is_some() && self.remote.contains(row.name) {
                    bytes += row.len;
                    group.push(row);
                }
            }
            self.download_group(&group)?;
        }
        match lacking_bytes.div_ceil(1 << 20) {
            0 => Ok(()),
            mib => Err(io::Error::other(format!("the disk has no room for another {mib} MiB"))),
        }
    }

    /// The files to download, in their order. It also counts the bytes that are left.
    fn wanted(&self) -> Vec<Arc<RemoteFile>> {
        let disk = &self.remote.disk;
        let mut wanted = Vec::new();
        let mut bytes = 0;
        for folder in disk.folders() {
            let log = folder.and_then(|id| self.logs.live(id));
            let keeps_first = log.as_ref().is_some_and(|log| {
                log.view(|view| view.segments.first().is_some_and(|it| it.is_kept_local()))
            });
            let (is_known, is_tiered) =
                log.map_or((true, false), |log| (log.has_settings(), log.tiering().is_some()));
            for file in disk
                .files_in(folder)
                .into_iter()
                .filter(|file| !is_tiered || keeps_first || !self.can_stay_remote(file.row.name))
            {
                let rank = self.rank(file.row.name);
                bytes += if rank.is_some() || !is_known { file.row.len } else { 0 };
                wanted.extend(rank.map(|rank| (rank, file)));
            }
        }
        self.remote.download_bytes.store(bytes, Ordering::Relaxed);
        wanted.sort_by_key(|(rank, _)| *rank);
        wanted.into_iter().map(|(_, file)| file).collect()
    }

    /// `None` for a file that stays remote. The newest segments of a log come first, and the `.log` is the last file of each.
    fn rank(&self, name: FileName) -> Option<(u8, u64, i64, i8)> {
        let (id, base, part) = match name {
            FileName::Directory(number) => return Some((0, number, 0, 0)),
            FileName::Sealed(number) => {
                return Some((2, self.files.sealed.by_number(number)?.sequence, 0, 0));
            }
            FileName::Segment(id, base, part) => (id, base, part),
        };
        let class = match self.logs.live(id)? {
            _ if !self.can_stay_remote(name) => 1,
            log if log.segment_at(base).is_some_and(|it| it.is_kept_local()) => 3,
            log if !log.has_settings() || log.tiering().is_some() => return None,
            log if log.is_compacted() => 3,
            _ => 4,
        };
        Some((class, id.0, -base.0, -(part as i8)))
    }

    /// A power cut during an eviction can leave a local `.log` with remote indexes.
    fn can_stay_remote(&self, name: FileName) -> bool {
        let FileName::Segment(id, base, part) = name else { return false };
        Part::ALWAYS.contains(&part) && self.remote.contains(FileName::Segment(id, base, Part::Log))
    }

    /// How many bytes downloads may add to the disk.
    fn room(&self) -> io::Result<u64> {
        Ok(DiskUsage { percent: self.disk_percent, ..self.files.usage()? }.plan().download_bytes_max)
    }

    fn download_group(&mut self, group: &[&CatalogFile]) -> io::Result<()> {
        let mut done = Vec::new();
        let mut result = Ok(());
        for (at, row) in group.iter().enumerate() {
            group[at..]
                .iter()
                .all(|row| row.content.is_some() || self.remote.copies.read_ahead(row.id, 0..row.len));
            let new = self.remote.path(row.name).with_added_extension("new");
            match self.download(row, &new).inspect_err(|_| drop(self.remote.disk.local.remove_file(&new))) {
                Ok(()) => done.push((*row).clone()),
                Err(error)
                    if is_full(&error) || Stopping::is_cause_of(&error) || RemoteError::is_outage(&error) =>
                {
                    result = Err(error);
                    break;
                }
                // The broker rebuilds these files when they are missing.
                Err(error) if RemoteError::is_damage(&error) && is_derived(row.name) => {
                    done.push((*row).clone())
                }
                Err(error) => self.note_failure(row, &error),
            }
        }
        self.remote.copies.clear();
        self.remote.record_local(&done)?;
        done.iter().try_for_each(|row| self.switch_to_local(row))?;
        self.log_progress(&done);
        result
    }

    fn download(&self, row: &CatalogFile, new: &Path) -> io::Result<()> {
        let disk = &self.remote.disk.local;
        unless_missing(disk.remove_file(new))?;
        let file = disk.open(new, Access::CreateNew, FileKind::Cached)?;
        let conditions = &self.remote.reads.conditions;
        let mut done = 0;
        while let Err(error) = self.remote.copy(row, done..row.len, &mut |bytes, at| {
            self.write(row, file.as_ref(), bytes, at).map(|()| done += bytes.len() as u64)
        }) {
            // Over an unreliable link, a large file would never be complete if each error discarded it.
            if done == 0
                || !RemoteError::is_outage(&error)
                || !self.remote.contains(row.name)
                || self.room()? == 0
            {
                return Err(error);
            }
            conditions.raise(&BACKUP_DOWNLOAD_FAILS, Case::of_broker(&error));
            self.remote.signal.sleep(TICK)?;
        }
        set_modified(file.as_ref(), row.modified);
        file.sync()?;
        disk.rename(new, &self.remote.path(row.name))
    }

    fn write(&self, row: &CatalogFile, file: &dyn DiskFile, bytes: &[u8], at: u64) -> io::Result<()> {
        if !self.remote.contains(row.name) {
            return Err(ErrorKind::NotFound.into());
        }
        // Producers fill the disk too.
        if self.room()? == 0 {
            return Err(ErrorKind::StorageFull.into());
        }
        let is_paced = self.files.scheduler.pace(bytes.len(), Urgency::CATCH_UP);
        file.write_all_at(&[IoSlice::new(bytes)], at)?;
        file.start_writeback(at, bytes.len() as u64)?;
        if is_paced {
            file.wait_writeback(at, bytes.len() as u64)?;
        }
        Ok(())
    }

    /// Lets readers use the local file. Removes it if the remote one was deleted meanwhile.
    fn switch_to_local(&mut self, row: &CatalogFile) -> io::Result<()> {
        self.failures.remove(&row.id);
        if self.remote.disk.take(row.name).is_none() {
            unless_missing(self.remote.disk.local.remove_file(&self.remote.path(row.name)))?;
        }
        match row.name {
            FileName::Sealed(number) => self.files.sealed.close(sealed::FileName::Wal(number)),
            FileName::Directory(number) => self.files.sealed.close(sealed::FileName::Directory(number)),
            FileName::Segment(id, base, part) => {
                drop(self.files.close(id, base, &[part]));
                self.logs
                    .live(id)
                    .and_then(|log| log.segment_at(base))
                    .iter()
                    .for_each(|segment| self.remote.update(segment));
            }
        }
        Ok(())
    }

    fn note_failure(&mut self, row: &CatalogFile, error: &io::Error) {
        if self.remote.contains(row.name) {
            let pause = self.failures.get(&row.id).map_or(TICK, |failure| PAUSE_MAX.min(failure.pause * 2));
            let case = Case::new(&row.name.to_string(), error);
            let retry_at = self.remote.reads.clock.monotonic() + pause;
            self.failures.insert(row.id, FileFailure { case, pause, retry_at });
        }
    }

    fn log_progress(&mut self, done: &[CatalogFile]) {
        let bytes = done.iter().map(|row| row.len).sum();
        let now = self.remote.reads.clock.monotonic();
        let left = self.remote.download_bytes().saturating_sub(bytes);
        self.remote.download_bytes.store(left, Ordering::Relaxed);
        if bytes == 0 {
            return;
        }
        // An earlier outage is over, and this pass can take hours.
        self.remote.reads.conditions.clear(&BACKUP_DOWNLOAD_FAILS, "");
        if left == 0 {
            tracing::info!("the download from the bucket is complete");
        } else if now >= self.progress_due {
            tracing::info!("downloading records from the bucket: {} MiB left", left.div_ceil(1 << 20));
            self.progress_due = now + PROGRESS_INTERVAL;
        }
    }
}

fn is_derived(name: FileName) -> bool {
    matches!(name, FileName::Directory(_) | FileName::Segment(_, _, Part::Index | Part::TimeIndex))
}

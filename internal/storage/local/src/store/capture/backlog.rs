//! Keeps moments while the copy is behind, so that the backlog can travel in several cuts.
//!
//! The logs still have the batches of an earlier moment, but the database has lost its pages. So a kept moment sets aside the pages
//! that have changed since the moment before it, and the bounds of the changed logs. They wait in a file without a name.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, ErrorKind},
    ops::Range,
    os::unix::fs::FileExt,
    sync::Arc,
};

use bytes::{Buf, BufMut};
use ottla_records::{LogId, Offset};
use ottla_storage::Log;
use ottla_storage_state::PAGE;

use super::{
    Capture, CaptureError, Captured, Moment, Sink,
    pages::{STEP, failed, unnamed_file},
};
use crate::space::DiskUsage;

const SPOOL_FILE: &str = "state.db-backlog";
/// The batches since the previous moment are at least this share of the backlog. So a terabyte needs only about 90 moments.
const BACKLOG_SHARE: u64 = 8;
/// Each moment repeats the busy pages. So they may add at most this share to its batches, unless they are few.
const PAGES_SHARE: u64 = 4;
const FEW_PAGES_BYTES: u64 = (STEP * PAGE) as u64;
const MOMENTS_MAX: usize = 128;
/// A file is freed only with its last moment, so a lasting backlog needs new files.
const MOMENTS_PER_FILE: usize = 16;
/// The id, the start and the end of a log.
const BOUNDS_BYTES: usize = 3 * 8;

/// The kept moments, oldest first.
pub(super) type Backlog = VecDeque<Arc<KeptMoment>>;

pub(super) struct KeptMoment {
    /// Its `logs` are empty.
    pub(super) moment: Moment,
    pub(super) clock: Vec<u8>,
    /// It has the pages that this commit and later ones have written.
    first_commit: u64,
    spool: Arc<File>,
    /// How many earlier moments have used `spool`.
    earlier_in_spool: usize,
    pages: Section,
    bounds: Section,
}

/// A part of a spool file.
struct Section {
    range: Range<u64>,
    crc: u32,
}

impl Capture {
    /// Keeps the present moment for [`cut_oldest`](Self::cut_oldest), if enough batches have arrived since the previous one: at least
    /// `bytes_min`. Only one thread may call this. Cuts may run beside it.
    pub fn keep_moment(&self, bytes_min: u64) -> Result<(), CaptureError> {
        let Some((confirmed, kept)) = self.moments() else { return Ok(()) };
        let last = kept.last();
        let appended_bytes = self.changes.lock().appended_bytes;
        let previous = last.map_or(&confirmed, |it| &it.moment);
        let new_bytes = appended_bytes - previous.appended_bytes;
        let first_commit = previous.commit + 1;
        let backlog_bytes = appended_bytes - confirmed.appended_bytes;
        if new_bytes < bytes_min.max(backlog_bytes / BACKLOG_SHARE).max(1) || kept.len() >= MOMENTS_MAX {
            return Ok(());
        }
        let page_bytes = (self.state.page_versions().map_err(failed)?.count_from(first_commit) * PAGE) as u64;
        let kept_bytes = kept.iter().map(|it| it.bounds.range.end - it.pages.range.start).sum::<u64>();
        if page_bytes > (new_bytes / PAGES_SHARE).max(FEW_PAGES_BYTES)
            || kept_bytes + page_bytes > self.disk_usage().map_err(failed)?.plan().kept_pages_max
        {
            return Ok(());
        }

        let (spool, earlier_in_spool, start) = match last {
            Some(it) if it.earlier_in_spool + 1 < MOMENTS_PER_FILE => {
                (it.spool.clone(), it.earlier_in_spool + 1, it.bounds.range.end)
            }
            _ => (Arc::new(unnamed_file(&self.dir.join(SPOOL_FILE)).map_err(failed)?), 0, 0),
        };
        let mut pages = Section::at(start);
        let set_aside: Sink<'_, CaptureError> = &mut |part| match part {
            Captured::Pages(bytes) => pages.append(&spool, bytes).map_err(failed),
            _ => unreachable!("a pass sends only pages"),
        };
        let (moment, changed, last_pages) =
            self.take_moment(self.send_most_pages(first_commit, set_aside)?)?;
        last_pages.send(set_aside)?;
        let mut bounds = Section::at(pages.range.end);
        let mut bytes = Vec::new();
        for change in changed {
            bytes.put_u64_le(change.log.id().0);
            bytes.put_i64_le(change.present.start.0);
            bytes.put_i64_le(change.present.end.0);
        }
        bounds.append(&spool, &bytes).map_err(failed)?;
        let moment = Moment { access: self.access(), ..moment };
        let clock = self.logs.time().to_stored();
        let kept = KeptMoment { moment, clock, first_commit, spool, earlier_in_spool, pages, bounds };
        self.backlog.lock().push_back(Arc::new(kept));
        Ok(())
    }

    /// Lets the logs hold their uncopied batches for longer than usual, if the disk has room. Call this regularly.
    pub fn hold_backlog(&self, is_wanted: bool) {
        let has_room = || self.disk_usage().is_ok_and(|usage| usage.plan().holds_backlog);
        let holds_backlog = is_wanted && self.has_commits() && has_room();
        self.changes.lock().holds_backlog = holds_backlog;
    }

    /// The confirmed moment, and the kept ones that can follow it. This forgets the others.
    pub(super) fn moments(&self) -> Option<(Moment, Vec<Arc<KeptMoment>>)> {
        let mut backlog = self.backlog.lock();
        let confirmed = self.confirmed.lock().clone()?;
        let mut commit = confirmed.commit;
        let earlier = backlog.iter().take_while(|it| it.moment.number <= confirmed.number).count();
        backlog.drain(..earlier);
        let follows =
            |it: &&Arc<KeptMoment>| it.first_commit <= std::mem::replace(&mut commit, it.moment.commit) + 1;
        let usable = backlog.iter().take_while(follows).count();
        backlog.truncate(usable);
        Some((confirmed, backlog.iter().cloned().collect()))
    }

    pub(super) fn send_kept_pages<E: From<CaptureError>>(
        &self,
        kept: &KeptMoment,
        each: Sink<'_, E>,
    ) -> Result<(), E> {
        self.read_section(kept, &kept.pages, STEP * PAGE, &mut |pages| each(Captured::Pages(pages)))
    }

    /// The start and the end of each log that had uncopied changes at a kept moment.
    pub(super) fn kept_bounds(&self, kept: &KeptMoment) -> Result<Vec<(LogId, Range<Offset>)>, CaptureError> {
        let mut logs = Vec::new();
        self.read_section::<CaptureError>(kept, &kept.bounds, BOUNDS_BYTES << 10, &mut |mut bytes| {
            while !bytes.is_empty() {
                logs.push((
                    LogId(bytes.get_u64_le()),
                    Offset(bytes.get_i64_le())..Offset(bytes.get_i64_le()),
                ));
            }
            Ok(())
        })?;
        Ok(logs)
    }

    /// Damage shows only at the end. It drops all moments, so that the next cut does without them.
    fn read_section<E: From<CaptureError>>(
        &self,
        kept: &KeptMoment,
        section: &Section,
        step: usize,
        each: &mut dyn FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let lost = |error: io::Error| {
            self.backlog.lock().clear();
            failed(format_args!("the pages that were set aside are unreadable: {error}"))
        };
        let mut bytes = Vec::new();
        let mut crc = 0;
        for at in section.range.clone().step_by(step) {
            bytes.resize((section.range.end - at).min(step as u64) as usize, 0);
            kept.spool.read_exact_at(&mut bytes, at).map_err(lost)?;
            crc = crc32c::crc32c_append(crc, &bytes);
            each(&bytes)?;
        }
        if crc == section.crc { Ok(()) } else { Err(lost(ErrorKind::InvalidData.into()).into()) }
    }

    fn disk_usage(&self) -> io::Result<DiskUsage> {
        Ok(DiskUsage { percent: self.logs.disk_percent, ..self.logs.readers.files.usage()? })
    }
}

impl Section {
    fn at(start: u64) -> Self {
        Self { range: start..start, crc: 0 }
    }

    fn append(&mut self, spool: &File, bytes: &[u8]) -> io::Result<()> {
        spool.write_all_at(bytes, self.range.end)?;
        self.range.end += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        Ok(())
    }
}

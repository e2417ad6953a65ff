//! Verifies the WAL files that a start would read. A quiet broker can keep its records there for a day.
//!
//! If all records of a damaged file are also in memory or in segments, the checkpointer frees the file, and the damage is gone.
//! If the checkpointer seals the file instead, the scrubber examines it as a sealed one.

use std::{
    io::{self, ErrorKind},
    mem,
    sync::atomic::Ordering,
};

use ottla_records::Offset;
use ottla_storage::{
    BLOCK, Damage, DiskFile, Log,
    conditions::{Case, catalogue::DISK_UNRELIABLE},
};
use ottla_storage_files::{
    disk::UncachedFile,
    wal::{FileHeader, RecordHeader, read_aligned, read_header, read_record},
};

use super::scrubber::Scrubber;
use crate::{
    commit::Control,
    log::{DamagedFile, DamagedRange, WAL_FILES, read_batch, wal_file_name},
};

impl Scrubber {
    pub(super) fn scrub_wal(&self, rate: f64) -> io::Result<()> {
        let durable = self.durable_end.lsn();
        let files = self.ring.live_files();
        let ends = files.iter().skip(1).map(|(_, next)| next.first_lsn).chain([durable]);
        let mut damaged = Vec::new();
        let mut lost = Vec::new();
        for ((number, header), end) in files.iter().zip(ends) {
            let name = wal_file_name(*number);
            let file =
                UncachedFile::open(self.files.disk().as_ref(), &self.root.join(&name), self.pace(rate));
            let fault = match file {
                Err(error) if error.kind() == ErrorKind::NotFound => Some("the file is missing".into()),
                file => self.first_fault(&file?, header, end)?,
            };
            // The scrubber must not keep producers waiting for a file, so the ring may have reused it meanwhile.
            let Some(what) = fault else { continue };
            let batches = self.lost_batches(*number);
            let is_live = self.ring.is_live(header.sequence);
            match batches {
                _ if self.suspect_if_sealed(header.sequence) || !is_live => {}
                none if none.is_empty() => {
                    damaged.push((header.sequence, Damage { file: name, records: None, what }));
                }
                batches => lost.extend(batches),
            }
        }
        // A lost batch stays here as long as possible, because an error of the disk can pass.
        let to_free = damaged.last().filter(|_| lost.is_empty()).cloned();
        let before = mem::replace(&mut *self.state.damaged_wal.lock(), damaged);
        for (sequence, _) in before {
            self.suspect_if_sealed(sequence);
        }
        self.record(&|range| self.is_in_ring(range), lost);
        if let Some((sequence, Damage { file, what, .. })) = to_free {
            if self.state.free_wal_before.fetch_max(sequence + 1, Ordering::AcqRel) <= sequence {
                self.conditions.raise(&DISK_UNRELIABLE, Case::new(&file, &what));
            }
            self.inbox.send(Control::NextFile);
        }
        Ok(())
    }

    /// Returns whether the file is sealed.
    fn suspect_if_sealed(&self, sequence: u64) -> bool {
        let number = self.files.sealed.get(sequence).map(|file| Offset(file.number.cast_signed()));
        number.inspect(|number| self.state.damage.suspect(WAL_FILES, *number)).is_some()
    }

    /// Checks the header of a file, and its records before the one with the number `end`.
    fn first_fault(&self, file: &dyn DiskFile, header: &FileHeader, end: u64) -> io::Result<Option<String>> {
        if !read_header(file)?
            .is_ok_and(|found| (found.sequence, found.salt) == (header.sequence, header.salt))
        {
            return Ok(Some("its header is invalid".into()));
        }
        let mut at = BLOCK as u64;
        for lsn in (header.first_lsn..end).take_while(|_| self.ring.is_live(header.sequence)) {
            let claimed = RecordHeader::peek(&read_aligned(file, at, BLOCK)?).map(|it| u64::from(it.len));
            let len = claimed.filter(|len| at + len <= header.file_len).map_or(BLOCK, |len| len as usize);
            let _loan = self.arena.loan(len);
            if read_record(&read_aligned(file, at, len)?, header, lsn).is_none() {
                return Ok(Some(format!("the record at byte {at} is invalid")));
            }
            at += len as u64;
        }
        Ok(None)
    }

    /// The batches whose only copy is in this file, and is damaged.
    fn lost_batches(&self, number: u64) -> Vec<DamagedRange> {
        let mut lost = Vec::new();
        for log in self.sorted_logs() {
            let entries = log.view(|view| {
                Vec::from_iter(
                    view.tail.iter().filter(|it| it.bytes.is_none() && it.wal.number == number).cloned(),
                )
            });
            for entry in entries.iter().filter(|entry| read_batch(entry).is_err()) {
                let what = "a batch differs from what was written";
                lost.push(DamagedRange::new(
                    log.id(),
                    DamagedFile::Wal(number),
                    entry.base..entry.next,
                    what,
                ));
            }
        }
        lost
    }
}

//! Makes objects of drafts.

use std::collections::HashMap;

use ottla_records::{Outcome, TimestampMs};
use ottla_storage::{REMEMBERED_BATCHES, Shard};

use crate::{
    format::{Directory, Note, Run},
    incarnation::Incarnation,
    meta::ObjectRow,
    state::{Counted, Draft, Pending, Sealed},
};

/// A row is full at this size. A reader gets all its batches at once.
const ROW_BYTES: usize = 256 << 10;

/// Divides the small draft.
pub(super) fn into_rows(mut draft: Draft) -> Vec<Draft> {
    draft.batches.sort_by_key(|batch| batch.log);
    let mut rows = Vec::<Draft>::new();
    for batch in draft.batches {
        let mut row = rows.pop_if(|row| row.bytes < ROW_BYTES).unwrap_or_default();
        row.push(batch);
        rows.push(row);
    }
    rows
}

/// Makes an object of a draft.
pub(super) fn seal(incarnation: &Incarnation, mut draft: Draft, now: TimestampMs) -> Sealed {
    draft.batches.sort_by_key(|batch| batch.log);
    let mut directory = Directory { notes: notes(&draft.batches), ..Directory::default() };
    let mut traffic = Vec::new();
    for Pending { log, header, bytes, .. } in &draft.batches {
        let run = Run {
            base: header.base_offset,
            next: header.next_offset(),
            max_time: header.max_timestamp,
            epoch: header.leader_epoch,
            at: 0,
            len: bytes.len() as u32,
            crc: 0,
        };
        directory.push_batch(*log, run, bytes, header.crc);
        traffic.resize(directory.runs.len(), (0, 0));
        if let Some((len, records)) = traffic.last_mut().filter(|_| !header.is_control()) {
            *len += bytes.len() as u64;
            *records += u64::try_from(header.record_count).unwrap_or(0);
        }
    }
    let encoded = directory.encode();
    let row = ObjectRow {
        id: incarnation.new_object(),
        level: 0,
        size: directory.size(),
        written_at: now,
        shards: directory.runs.iter().map(|(log, _)| Shard::of_log(*log)).collect(),
        directory_len: encoded.len() as u32,
        directory: Some(encoded),
        body: None,
    };
    let batches = draft.batches.iter().map(|batch| batch.bytes.clone()).collect();
    let _memory = draft.batches.into_iter().map(|batch| batch.memory).reduce(Counted::join);
    Sealed { row, directory, batches, traffic, _memory }
}

/// The batches that the next owner must know: those of transactions, and the last ones of each other producer.
fn notes(batches: &[Pending]) -> Vec<Note> {
    let mut later = HashMap::new();
    let mut is_needed = |Pending { log, header, .. }: &Pending| {
        let count = later.entry((*log, header.producer_id)).or_insert(0);
        *count += 1;
        header.is_transactional() || (header.has_sequence() && *count <= REMEMBERED_BATCHES)
    };
    let mut notes: Vec<_> = (batches.iter().rev())
        .filter(|batch| batch.header.has_producer_id() && is_needed(batch))
        .map(|Pending { log, header, bytes, .. }| Note {
            log: *log,
            header: *header,
            outcome: Outcome::of(header, bytes),
        })
        .collect();
    notes.reverse();
    notes
}

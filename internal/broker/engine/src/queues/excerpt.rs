//! Consecutive records of one stored batch, decompressed and indexed. `kept.rs` decides how long a queue keeps them.

use std::ops::{ControlFlow, Range};

use ottla_budget::{Reservation, Worker};
use ottla_records::{
    BatchHeader, ConvertError, Offset, Record, RecordBatch, Records, TimestampMs, TimestampType,
    batch::{ATTRIBUTES_AT, COMPRESSION_MASK, HEADER_SIZE},
    builder::put_record,
    crc::crc32c,
};

use crate::records::page_bytes;

/// Memory for one excerpt.
pub(super) struct Space {
    pub(super) bytes: usize,
    pub(super) reservations: Vec<Reservation>,
}

pub(super) struct Excerpt {
    /// The header of the stored batch.
    pub(super) header: BatchHeader,
    /// The excerpt has all records of the batch at these offsets.
    pub(super) offsets: Range<i64>,
    /// The records, in the format of an uncompressed batch.
    encoded: Vec<u8>,
    /// The offset delta of each record, and its position in `encoded`.
    index: Vec<(i32, u32)>,
    space: Space,
}

impl Excerpt {
    /// An excerpt that begins at the offset `start`, and has no records yet.
    pub(super) fn new(header: BatchHeader, start: i64, space: Space) -> Self {
        let encoded = Vec::with_capacity(space.bytes);
        Self { header, offsets: start..start, encoded, index: Vec::new(), space }
    }

    /// Adds the batch's next record. Returns false if it does not fit; no later record may follow then.
    pub(super) fn push(&mut self, record: &Record<'_>) -> bool {
        // The index may have twice the capacity that it needs.
        let used = size_of::<Self>() + self.encoded.len() + 2 * size_of_val(&self.index[..]);
        let fits = used + encoded_bytes_max(record) <= self.space.bytes;
        if fits {
            self.index
                .push(((record.offset.0 - self.header.base_offset.0) as i32, self.encoded.len() as u32));
            put_record(record, &self.header, &mut self.encoded);
        }
        self.offsets.end = record.offset.0 + i64::from(fits);
        fits
    }

    /// Adds the records of its batch, until the space is full or a record is too large. After an error, a call continues.
    pub(super) fn fill(&mut self, batch: &RecordBatch, worker: &mut Worker) -> Result<(), ConvertError> {
        let mut is_complete = true;
        worker.for_each(batch, Offset(self.offsets.end), &mut |found| {
            is_complete = found.is_ok_and(|record| self.push(record));
            if is_complete { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if is_complete {
            self.offsets.end = self.header.next_offset().0;
        }
        Ok(())
    }

    /// Frees the rest of its space.
    pub(super) fn shrink(&mut self) {
        self.encoded.shrink_to_fit();
        self.index.shrink_to_fit();
        let bytes = size_of::<Self>() + self.encoded.len() + size_of_val(&self.index[..]);
        self.space.bytes = bytes;
        self.space.reservations.iter_mut().for_each(|it| it.shrink(bytes));
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.space.bytes
    }

    pub(super) fn covers(&self, offsets: &Range<i64>) -> bool {
        self.offsets.start <= offsets.start && offsets.end <= self.offsets.end
    }

    /// The offsets from `start` to the end of the next `count` records. `None` if the excerpt has fewer.
    pub(super) fn next_records(&self, start: i64, count: usize) -> Option<Range<i64>> {
        let (delta, _) = self.index.get(self.rank(start) + count.checked_sub(1)?)?;
        (self.offsets.start <= start).then(|| start..self.header.base_offset.0 + i64::from(*delta) + 1)
    }

    /// The encoded records at these offsets.
    pub(super) fn bytes_in(&self, offsets: &Range<i64>) -> &[u8] {
        let position =
            |offset| self.index.get(self.rank(offset)).map_or(self.encoded.len(), |it| it.1 as usize);
        &self.encoded[position(offsets.start)..position(offsets.end)]
    }

    pub(super) fn records_in(&self, offsets: &Range<i64>) -> impl Iterator<Item = Record<'_>> {
        let record_count = (self.rank(offsets.end) - self.rank(offsets.start)) as i32;
        let records = Records::new(&BatchHeader { record_count, ..self.header }, self.bytes_in(offsets));
        records.into_iter().flatten().flatten()
    }

    /// An uncompressed batch with only the records in these ranges, which ascend. It looks like a compacted one.
    pub(super) fn batch_of(&self, ranges: &[Range<i64>]) -> Vec<u8> {
        let length = HEADER_SIZE + ranges.iter().map(|it| self.bytes_in(it).len()).sum::<usize>();
        let attributes = self.header.attributes & !COMPRESSION_MASK;
        let mut header = BatchHeader { length, attributes, record_count: 0, ..self.header };
        let mut newest = TimestampMs::NONE;
        for record in ranges.iter().flat_map(|it| self.records_in(it)) {
            header.record_count += 1;
            newest = newest.max(record.timestamp);
        }
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = newest;
        }
        let mut batch = Vec::with_capacity(length);
        batch.extend_from_slice(&header.to_bytes());
        ranges.iter().for_each(|it| batch.extend_from_slice(self.bytes_in(it)));
        header.crc = crc32c(&batch[ATTRIBUTES_AT..]);
        batch[..HEADER_SIZE].copy_from_slice(&header.to_bytes());
        batch
    }

    /// The number of records before an offset.
    fn rank(&self, offset: i64) -> usize {
        self.index.partition_point(|(delta, _)| self.header.base_offset.0 + i64::from(*delta) < offset)
    }
}

/// A page counts five bytes for a header, and its two lengths can take ten.
fn encoded_bytes_max(record: &Record<'_>) -> usize {
    page_bytes(record) + 5 * record.headers.len()
}

#[cfg(test)]
mod tests {
    use ottla_budget::RecordWorkers;
    use ottla_records::{BatchBuilder, Compression, NewHeader, NewRecord};
    use ottla_storage::{Random, SeededRandom};

    use super::*;

    #[test]
    fn an_excerpt_fits_its_space_and_gives_the_batch_that_compaction_would() {
        for seed in 0..100 {
            let random = SeededRandom::new(seed);
            let below = |end: usize| random.next_u64() as usize % end;
            let mut worker = RecordWorkers::default().dedicated(64 << 20);
            let mut builder = BatchBuilder::new().base_offset(Offset(1000));
            for _ in 0..200 {
                let text = vec![below(256) as u8; below(300)];
                let maybe = || (below(4) > 0).then_some(&text[..]);
                let headers = vec![NewHeader { key: "h", value: maybe() }; below(3)];
                let timestamp = TimestampMs(below(1 << 40) as i64);
                builder
                    .push(&NewRecord { timestamp, key: maybe(), value: maybe(), headers: &headers })
                    .unwrap();
            }
            let whole = RecordBatch::parse(builder.build().unwrap()).unwrap();
            let remains = Vec::from_iter((0..200).map(|_| below(5) > 0));
            let plain = RecordBatch::parse(worker.retain(&whole, &remains, None).unwrap()).unwrap();
            let codec = [Compression::None, Compression::Lz4, Compression::Zstd][below(3)];
            let stored = RecordBatch::parse(worker.recompress(&plain, codec.into()).unwrap()).unwrap();

            let start = 1000 + below(190) as i64;
            let bytes = 8000 + below(100_000);
            let mut excerpt =
                Excerpt::new(*stored.header(), start, Space { bytes, reservations: Vec::new() });
            excerpt.fill(&stored, &mut worker).unwrap();
            excerpt.shrink();
            assert!(excerpt.held_bytes() <= bytes);
            assert!(excerpt.covers(&(start..start + 4)));

            let mut ends = [(); 4].map(|()| start + below((excerpt.offsets.end - start) as usize + 1) as i64);
            ends.sort_unstable();
            let ranges = [ends[0]..ends[1], ends[2]..ends[3]];
            let offsets = Vec::from_iter(plain.records().unwrap().map(|it| it.unwrap().offset.0));
            let kept = Vec::from_iter(offsets.iter().map(|it| ranges.iter().any(|range| range.contains(it))));
            assert_eq!(excerpt.batch_of(&ranges), worker.retain(&plain, &kept, None).unwrap(), "seed {seed}");

            let third = offsets.iter().filter(|it| excerpt.offsets.contains(it)).nth(2);
            assert_eq!(excerpt.next_records(start, 3), third.map(|it| start..it + 1));
            assert_eq!(excerpt.next_records(start - 1, 1), None);
        }
    }
}

//! The last offset of each key in a range of a log, in a fixed amount of memory.
//!
//! A key is stored as its SipHash of 128 bits. The hash has a new random key in each round. So nobody can choose a key that
//! collides with another one, and so removes its value.

use std::{fmt, hint::black_box, ops::Range};

use ottla_budget::UnreadableBatch;
use ottla_records::{Offset, RecordBatch};
use siphasher::sip128::SipHasher13;

use super::{CompactionScope, filter::RecordFilter};

/// A hash, and the number of its last record. Numbers count offsets from 1, so 0 is a free slot.
type Slot = [u32; 5];

/// The share of the slots that may be used, in percent.
const LOAD: usize = 85;
/// How many keys go into their slots together.
const QUEUE: usize = 64;

/// The keys of the records from an offset on.
pub struct KeyMap {
    hasher: SipHasher13,
    maps_values: bool,
    slots: Vec<Slot>,
    /// Keys that are not yet in their slots.
    queue: Vec<Slot>,
    /// How many more keys fit.
    space: usize,
    /// One bit for each number: whether a later record has the same key. It saves hashing these keys again.
    /// It may end before the last number, if the offsets are sparse. It is empty if only tombstones are mapped.
    replaced: Vec<u8>,
    /// The offset of number 1.
    first: Option<Offset>,
    /// The records from `start` to before `end` are mapped.
    start: Offset,
    end: Offset,
}

impl KeyMap {
    /// A map for these offsets that takes at most about `bytes`.
    pub fn new(offsets: &Range<Offset>, scope: CompactionScope, bytes: usize, secret: &[u8; 16]) -> Self {
        let maps_values = scope == CompactionScope::AllRecords;
        let records = u32::try_from(offsets.end.0 - offsets.start.0).unwrap_or(u32::MAX) as usize;
        let replaced = if maps_values { vec![0; (records / 8).min(bytes / 8) + 1] } else { Vec::new() };
        let slots = (2 * records).min((bytes - bytes / 8) / size_of::<Slot>()) + 2;
        Self {
            hasher: SipHasher13::new_with_key(secret),
            maps_values,
            slots: vec![[0; 5]; slots],
            queue: Vec::with_capacity(QUEUE),
            space: slots * LOAD / 100,
            replaced,
            first: None,
            start: offsets.start,
            end: offsets.end,
        }
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        size_of_val(&self.slots[..]) + self.replaced.len()
    }

    /// The end of the mapped offsets. It moves to the first record that does not fit.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Whether any of these offsets is to be mapped.
    pub fn wants(&self, offsets: Range<Offset>) -> bool {
        offsets.start.max(self.start) < offsets.end.min(self.end)
    }

    /// Adds the keys of the next batch that is not aborted.
    pub fn add(&mut self, batch: &RecordBatch, filter: &mut RecordFilter) -> Result<(), UnreadableBatch> {
        let header = batch.header();
        if header.is_control() || !self.wants(header.base_offset..header.next_offset()) {
            return Ok(());
        }
        filter.for_each(batch, &mut |record| {
            if let Some(key) = record.key.filter(|_| record.offset >= self.start)
                && (self.maps_values || !record.has_value)
            {
                self.insert(key, record.offset);
            }
        })
    }

    /// Like [`add`](Self::add), but leaves out a batch with an unreadable record. Such a batch must not replace readable values.
    pub fn add_readable(
        &mut self,
        batch: &RecordBatch,
        filter: &mut RecordFilter,
    ) -> Result<(), UnreadableBatch> {
        if filter.for_each(batch, &mut |_| {}).is_ok() { self.add(batch, filter) } else { Ok(()) }
    }

    /// Adds the next record. It counts after [`flush`](Self::flush).
    fn insert(&mut self, key: &[u8], offset: Offset) {
        let number = u32::try_from(offset.0 - self.first.get_or_insert(offset).0 + 1).ok();
        let Some(number) = number.filter(|_| offset < self.end && self.space > 0) else {
            self.end = self.end.min(offset);
            return;
        };
        self.queue.push(self.slot(key, number));
        if self.queue.len() == QUEUE.min(self.space) {
            self.flush();
        }
    }

    /// Puts the queued keys into their slots.
    pub(super) fn flush(&mut self) {
        // These reads do not depend on each other, so their cache misses overlap.
        black_box(self.queue.iter().fold(0, |all, new| all ^ self.slots[self.home(new)][4]));
        for new in &self.queue {
            let at = self.find(new);
            match self.slots[at][4] as usize {
                0 => self.space -= 1,
                earlier if earlier / 8 < self.replaced.len() => {
                    self.replaced[earlier / 8] |= 1 << (earlier % 8)
                }
                _ => {}
            }
            self.slots[at] = *new;
        }
        self.queue.clear();
    }

    /// Whether a later mapped record has the same key.
    pub(super) fn is_replaced(&self, key: &[u8], offset: Offset) -> bool {
        let Some(first) = self.first.filter(|_| offset < self.end) else { return false };
        let number = (offset.0 - first.0 + 1).max(0);
        if number > 0 && number / 8 < self.replaced.len() as i64 {
            return self.is_known_replaced(offset);
        }
        i64::from(self.slots[self.find(&self.slot(key, 0))][4]) > number
    }

    /// Whether the offset alone tells that a later record has the same key.
    pub(super) fn is_known_replaced(&self, offset: Offset) -> bool {
        let number = self.first.and_then(|first| usize::try_from(offset.0 - first.0 + 1).ok()).unwrap_or(0);
        self.replaced.get(number / 8).is_some_and(|bits| bits & 1 << (number % 8) != 0)
    }

    fn slot(&self, key: &[u8], number: u32) -> Slot {
        let (high, low) = self.hasher.hash(key).as_u64();
        [high, high >> 32, low, low >> 32, number.into()].map(|part| part as u32)
    }

    /// Where the search for a hash begins.
    fn home(&self, wanted: &Slot) -> usize {
        ((u128::from(wanted[0]) * self.slots.len() as u128) >> 32) as usize
    }

    /// The slot that has this hash, or is free for it.
    fn find(&self, wanted: &Slot) -> usize {
        let mut at = self.home(wanted);
        while self.slots[at][4] != 0 && self.slots[at][..4] != wanted[..4] {
            at = if at + 1 == self.slots.len() { 0 } else { at + 1 };
        }
        at
    }
}

impl fmt::Debug for KeyMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyMap").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparse_offsets_are_mapped_as_far_as_their_numbers_fit() {
        let mut keys =
            KeyMap::new(&(Offset(10)..Offset(1 << 40)), CompactionScope::AllRecords, 1000, &[0; 16]);
        let far = 10 + i64::from(u32::MAX);
        // The key, the offset, and whether the record is replaced. The first two were mapped by an earlier round.
        let records = [
            (b"a", 1, true),
            (b"z", 2, false),
            (b"a", 10, true),
            (b"b", 11, false),
            (b"c", 1 << 20, true),
            (b"a", 1 << 21, false),
            (b"c", far - 1, false),
            (b"b", far, false),
            (b"b", far + 1, false),
        ];
        records[2..].iter().for_each(|(key, offset, _)| keys.insert(*key, Offset(*offset)));
        keys.flush();
        assert_eq!(keys.end(), Offset(far));
        assert_eq!(
            records.map(|(key, offset, _)| (key, offset, keys.is_replaced(key, Offset(offset)))),
            records
        );
    }
}

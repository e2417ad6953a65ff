//! The state that a connection keeps between the fetches of an old client.

use std::{collections::HashMap, hash::BuildHasher, sync::Arc, time::Duration};

use ottla_budget::{Budget, Reservation};
use parking_lot::Mutex;

/// This many gaps are part of the memory of a connection.
const GAPS_INCLUDED: usize = 64;
/// The memory of a further gap.
const GAP_BYTES: usize = 128;
/// A response holds its memory until the client has taken it. That should take about this long.
const SEND_TIME: Duration = Duration::from_secs(1);
/// The first and the smallest response have this fraction of the largest size.
const FIRST_DIVISOR: usize = 16;
const SMALLEST_DIVISOR: usize = 128;

/// The state of a connection between fetches.
#[derive(Default)]
pub(crate) struct FetchHistory {
    pub(crate) count: usize,
    pub(crate) gaps: Arc<Mutex<Gaps>>,
    /// The size of a response that suits the client's speed, once that is known.
    suitable_bytes: Option<usize>,
}

impl FetchHistory {
    /// How many bytes of records to fetch next. Only a client that has proved quick gets `most`.
    pub(crate) fn bytes_max(&self, most: usize) -> usize {
        self.suitable_bytes.unwrap_or(most / FIRST_DIVISOR).clamp(most / SMALLEST_DIVISOR, most)
    }

    /// Notes how long the client has needed for a response, for which the gateway has fetched up to `bytes_max`.
    pub(crate) fn note_sent(&mut self, bytes_max: usize, bytes: usize, time: Duration) {
        if time > SEND_TIME {
            self.suitable_bytes =
                Some((bytes.min(bytes_max) as f64 * SEND_TIME.div_duration_f64(time)) as usize);
        } else if bytes >= bytes_max / 8 {
            self.suitable_bytes = Some(2 * bytes_max);
        }
    }
}

/// For each partition, the last range of offsets that had no records for the client.
#[derive(Default)]
pub(crate) struct Gaps {
    /// The key is a hash of the topic and the partition with a secret seed, so all entries have one size.
    ranges: HashMap<u64, (i64, i64)>,
    pub(crate) memory: Vec<Reservation>,
}

impl Gaps {
    /// The end of the gap that starts at `offset`, or else `offset`.
    pub(crate) fn skip(&self, topic: &str, partition: i32, offset: i64) -> i64 {
        self.ranges
            .get(&self.key(topic, partition))
            .filter(|(start, _)| *start == offset)
            .map_or(offset, |(_, end)| *end)
    }

    pub(crate) fn insert(&mut self, topic: &str, partition: i32, range: (i64, i64), budget: &Budget) {
        if self.ranges.len() >= GAPS_INCLUDED * (1 + self.memory.len()) {
            match budget.try_reserve(GAPS_INCLUDED * GAP_BYTES) {
                Some(more) => self.memory.push(more),
                // Later fetches find the gaps again.
                None => self.ranges.clear(),
            }
        }
        self.ranges.insert(self.key(topic, partition), range);
    }

    pub(crate) fn remove(&mut self, topic: &str, partition: i32) {
        self.ranges.remove(&self.key(topic, partition));
    }

    fn key(&self, topic: &str, partition: i32) -> u64 {
        self.ranges.hasher().hash_one((topic, partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_follow_the_speed_of_the_client() {
        let mut history = FetchHistory::default();
        // Returns the next size in KiB.
        let mut send = |kib: usize, seconds| {
            history.note_sent(history.bytes_max(4 << 20), kib << 10, Duration::from_secs(seconds));
            history.bytes_max(4 << 20) >> 10
        };
        assert_eq!(
            [1, 256, 512, 1024, 2048, 4096].map(|kib| send(kib, 0)),
            [256, 512, 1024, 2048, 4096, 4096]
        );
        assert_eq!([send(4096, 32), send(128, 60), send(32, 1)], [128, 32, 64]);
    }
}

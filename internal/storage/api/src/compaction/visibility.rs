//! Which batches a round sees: the markers, and those that a consumer of committed records gets. It drops all others.

use std::collections::{HashSet, VecDeque};

use ottla_records::{BatchHeader, Offset, ProducerId};

/// Follows the transactions over consecutive batches, as a consumer does.
#[derive(Debug)]
pub struct BatchVisibility {
    log_start: Offset,
    /// The producers whose current transaction is aborted.
    aborting: HashSet<ProducerId>,
    /// The aborted transactions that begin later.
    ahead: VecDeque<(Offset, ProducerId)>,
}

impl BatchVisibility {
    /// `aborted` is the result of an [`AbortedSearch`](crate::AbortedSearch) that begins at the next batch.
    pub fn new(log_start: Offset, aborted: Vec<(Offset, ProducerId)>) -> Self {
        Self { log_start, aborting: HashSet::new(), ahead: aborted.into() }
    }

    /// Whether the next batch is neither deleted, empty nor aborted.
    pub fn shows(&mut self, header: &BatchHeader) -> bool {
        if header.next_offset() <= self.log_start {
            return false;
        }
        while let Some((_, producer)) = self.ahead.pop_front_if(|(first, _)| *first <= header.base_offset) {
            self.aborting.insert(producer);
        }
        if header.is_control() {
            self.aborting.remove(&header.producer_id);
        }
        header.record_count > 0 && !(header.is_transactional() && self.aborting.contains(&header.producer_id))
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::LeaderEpoch;

    use super::*;

    #[test]
    fn an_empty_marker_ends_an_aborted_transaction() {
        let data = 0x10;
        let marker = 0x30;
        let mut visibility = BatchVisibility::new(Offset(0), vec![(Offset(0), ProducerId(7))]);
        let shown = [(0, data, 1), (1, marker, 0), (2, data, 1)].map(|(offset, attributes, record_count)| {
            let empty = BatchHeader::empty(Offset(offset), 1, LeaderEpoch(0));
            visibility.shows(&BatchHeader { attributes, record_count, producer_id: ProducerId(7), ..empty })
        });
        assert_eq!(shown, [false, false, true]);
    }
}

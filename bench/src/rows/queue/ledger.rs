//! The confirmed accepts of a share group, and the check that it accepts each record exactly once.

use std::{collections::BTreeMap, ops::Range};

/// The accepted offsets of all partitions of a topic.
pub struct Ledger {
    /// For each partition, the first offset that is not accepted.
    pub positions: Vec<i64>,
    /// The ends of the accepted ranges beyond these positions, by partition and start.
    ahead: BTreeMap<(i32, i64), i64>,
    /// The number of accepted records.
    pub records: i64,
}

impl Ledger {
    /// No accepts yet.
    pub fn new(partitions: i32) -> Ledger {
        Ledger { positions: vec![0; partitions as usize], ahead: BTreeMap::new(), records: 0 }
    }

    /// Notes a confirmed accept. An overlap fails here or in [`Ledger::check`].
    pub fn add(&mut self, partition: i32, range: Range<i64>) -> Result<(), String> {
        let position = self.positions.get_mut(partition as usize).ok_or("records of an unknown partition")?;
        if self.ahead.insert((partition, range.start), range.end).is_some() {
            return Err(twice(partition, range.start));
        }
        while let Some(end) = self.ahead.remove(&(partition, *position)) {
            *position = end;
        }
        self.records += range.end - range.start;
        Ok(())
    }

    /// Fails unless the accepts of each partition continue from offset 0 without a gap or an overlap.
    pub fn check(&self) -> Result<(), String> {
        let Some(&(partition, start)) = self.ahead.keys().next() else { return Ok(()) };
        match self.positions[partition as usize] {
            position if start < position => Err(twice(partition, start)),
            position => Err(format!("offset {position} of partition {partition} was skipped")),
        }
    }
}

fn twice(partition: i32, offset: i64) -> String {
    format!("offset {offset} of partition {partition} was accepted twice")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(ranges: &[Range<i64>]) -> Result<i64, String> {
        let mut ledger = Ledger::new(2);
        ranges.iter().try_for_each(|range| ledger.add(1, range.clone()))?;
        ledger.check().map(|()| ledger.records)
    }

    #[test]
    fn accepts_may_come_in_any_order_but_without_gaps_or_overlaps() {
        assert_eq!(check(&[5..9, 0..2, 2..5]), Ok(9));
        assert_eq!(check(&[0..2, 3..5]), Err("offset 2 of partition 1 was skipped".to_owned()));
        assert_eq!(check(&[0..2, 0..2]), Err(twice(1, 0)));
        assert_eq!(check(&[2..5, 2..5, 0..2]), Err(twice(1, 2)));
        assert_eq!(check(&[4..9, 0..5]), Err(twice(1, 4)));
    }
}

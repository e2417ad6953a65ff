//! Limits the number of series for the lag.

use std::{collections::HashSet, hash::BuildHasher};

use super::exposition::Exposition;
use crate::history::rates::OTHER;

/// How many pairs of a group and a topic have series of their own.
const LAG_SERIES_MAX: usize = 500;
/// A group with a longer id has none.
const GROUP_BYTES_MAX: usize = 255;

/// Whether the id of a group can be the value of a label. Prometheus takes an empty label for a missing one, and its parsers
/// disagree about control characters.
pub(crate) fn is_label(group: &str) -> bool {
    (1..=GROUP_BYTES_MAX).contains(&group.len()) && !group.contains(char::is_control)
}

/// The hashes of the pairs that have a series. A pair keeps it for as long as it exists.
#[derive(Default)]
pub(crate) struct LagSeries(HashSet<u64>);

impl LagSeries {
    pub(crate) fn has(&self, group: &str, topic: &str) -> bool {
        self.0.contains(&self.0.hasher().hash_one((group, topic)))
    }

    pub(crate) fn write(&mut self, out: &mut Exposition, pairs: &[(&str, &str, i64)]) {
        let hashes =
            Vec::from_iter(pairs.iter().map(|(group, topic, _)| self.0.hasher().hash_one((group, topic))));
        let kept = Vec::from_iter(hashes.iter().copied().filter(|hash| self.0.contains(hash)));
        self.0.clear();
        self.0.extend(kept);
        let mut other = 0_i64;
        for (&(group, topic, lag), hash) in pairs.iter().zip(hashes) {
            let is_fit = || is_label(group) && (group, topic) != (OTHER, OTHER);
            if self.0.contains(&hash) || (self.0.len() < LAG_SERIES_MAX && is_fit() && self.0.insert(hash)) {
                out.sample(&[("group", group), ("topic", topic)], &lag);
            } else {
                other = other.saturating_add(lag);
            }
        }
        out.sample(&[("group", OTHER), ("topic", OTHER)], &other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_keeps_its_series_until_it_is_gone() {
        let mut series = LagSeries::default();
        let groups = Vec::from_iter((0..503).map(|it| it.to_string()));
        let pairs = Vec::from_iter(groups.iter().map(|group| (&**group, "t", 2)));
        for (pairs, first, other) in [(&pairs[3..], 3, 0), (&pairs[..], 3, 6), (&pairs[..502], 0, 4)] {
            let mut out = Exposition::default();
            series.write(&mut out, pairs);
            let lines = Vec::from_iter(out.text.lines());
            assert_eq!(lines[0], format!(r#"{{group="{first}",topic="t"}} 2"#));
            assert_eq!(lines[500..], [format!(r#"{{group="other",topic="other"}} {other}"#)]);
        }
    }
}

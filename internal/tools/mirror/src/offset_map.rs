//! Where the records of a source partition are in the target, in a bounded number of points.

use std::fmt::Write;

/// Their text must fit into the metadata of a committed offset, which is 4 KiB by default.
const POINTS_MAX: usize = 32;

/// A reader that starts at `target` gets every record from `source` on.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    pub source: i64,
    pub target: i64,
    before: Section,
}

/// The kind of section between a point and the previous one.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Section {
    /// Each offset has exactly one in the target.
    Linear,
    /// The target has duplicates just before the point.
    EndsWithDuplicates,
    Other,
}

/// At least one point. Both offsets ascend.
#[derive(Clone, Debug, PartialEq)]
pub struct OffsetMap(Vec<Point>);

/// The offset in the target that belongs to one in the source.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Translation {
    /// It skips no record, but may repeat some.
    pub target: i64,
    /// Set if it may repeat records: those from this offset of the source on.
    pub repeats_from: Option<i64>,
}

impl OffsetMap {
    /// A copy that starts at these offsets.
    pub fn starting_at(source: i64, target: i64) -> Self {
        Self(vec![Point { source, target, before: Section::Other }])
    }

    /// A copy with the same offsets, up to `end`.
    pub fn identity(end: i64) -> Self {
        let mut map = Self::starting_at(0, 0);
        map.advance(end, 0, end);
        map
    }

    /// Where the copy continues.
    pub fn end(&self) -> Point {
        self.0[self.0.len() - 1]
    }

    /// How many offsets before the end have exactly one offset each in the target.
    pub fn linear_end(&self) -> i64 {
        match self.0[..] {
            [.., before, end] if end.before == Section::Linear => end.source - before.source,
            _ => 0,
        }
    }

    /// Notes that the records up to `source_end` have got `count` offsets from `target` on.
    pub fn advance(&mut self, source_end: i64, target: i64, count: i64) {
        let end = self.end();
        if target != end.target {
            self.push(Point { target, before: Section::EndsWithDuplicates, ..end });
        }
        self.push(Point {
            source: source_end,
            target: target.saturating_add(count),
            before: if source_end - end.source == count { Section::Linear } else { Section::Other },
        });
    }

    /// Translates an offset. One outside the copy becomes its start or end.
    pub fn translate(&self, offset: i64) -> Translation {
        let after = self.0.partition_point(|it| it.source <= offset);
        let before = self.0[after.saturating_sub(1)];
        match self.0.get(after).filter(|_| before.source < offset) {
            Some(next) if next.before == Section::Linear => {
                Translation { target: before.target + (offset - before.source), repeats_from: None }
            }
            next => Translation { target: before.target, repeats_from: next.map(|_| before.source) },
        }
    }

    /// The first point after an offset of the source, unless the section before it is linear.
    pub fn end_of_inexact_section(&self, offset: i64) -> Option<Point> {
        self.0.iter().find(|it| it.source > offset).filter(|it| it.before != Section::Linear).copied()
    }

    /// The distances between the points: one number for a linear section, `SOURCE+TARGET` for one that ends with
    /// duplicates, and `SOURCE:TARGET` for others.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        let mut last = (0, 0);
        for point in &self.0 {
            let _ = write!(text, " {}", point.source - last.0);
            let _ = match point.before {
                Section::Linear => Ok(()),
                Section::EndsWithDuplicates => write!(text, "+{}", point.target - last.1),
                Section::Other => write!(text, ":{}", point.target - last.1),
            };
            last = (point.source, point.target);
        }
        text.trim_start().into()
    }

    /// Reads the result of [`to_text`](Self::to_text).
    pub fn parse(text: &str) -> Option<Self> {
        let mut points = Vec::new();
        let mut last = (0_i64, 0_i64);
        for word in text.splitn(POINTS_MAX, ' ') {
            let (source, target) = word.split_once([':', '+']).unwrap_or((word, word));
            last = (
                last.0.checked_add_unsigned(source.parse().ok()?)?,
                last.1.checked_add_unsigned(target.parse().ok()?)?,
            );
            let before = match word.as_bytes().get(source.len()) {
                Some(b'+') => Section::EndsWithDuplicates,
                None if !points.is_empty() => Section::Linear,
                _ => Section::Other,
            };
            points.push(Point { source: last.0, target: last.1, before });
        }
        Some(Self(points))
    }

    fn push(&mut self, point: Point) {
        if point.before == Section::Linear && self.end().before == Section::Linear {
            self.0.pop();
        }
        self.0.push(point);
        if self.0.len() > POINTS_MAX {
            let all = &self.0;
            // Sections may grow with their age, because most groups are near the end.
            let cost = |index: usize| {
                let (before, after) = (all[index - 1].source, all[index + 1].source);
                // Only this point tells how many duplicates lie before it.
                let follows_duplicates = all[index].before == Section::EndsWithDuplicates;
                (after - before) as f64 / ((point.source - before) as f64 + 1.0)
                    + f64::from(follows_duplicates) / 2.0
            };
            let cheapest = (1..POINTS_MAX).min_by(|a, b| cost(*a).total_cmp(&cost(*b))).unwrap_or(1);
            let removed = self.0.remove(cheapest);
            let next = &mut self.0[cheapest];
            if next.before == Section::Linear && removed.before != Section::Linear {
                next.before = Section::Other;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

    use super::*;

    /// Copies batches of `(gap before it, records, duplicates before it)`. Returns the position of each record too.
    fn copy(batches: &[(i64, i64, i64)]) -> (OffsetMap, Vec<(i64, i64)>) {
        let mut map = OffsetMap::starting_at(70, 3);
        let mut positions = Vec::new();
        for &(gap, count, duplicates) in batches {
            let source = map.end().source + gap;
            let target = map.end().target + duplicates;
            positions.extend((0..count).map(|index| (source + index, target + index)));
            map.advance(source + count, target, count);
        }
        (map, positions)
    }

    fn counted(map: &OffsetMap, positions: &[(i64, i64)], offset: i64) -> i64 {
        let Translation { target, repeats_from } = map.translate(offset);
        target
            + positions.iter().filter(|it| (repeats_from.unwrap_or(offset)..offset).contains(&it.0)).count()
                as i64
    }

    #[test]
    fn a_topic_without_gaps_needs_points_only_for_duplicates() {
        let (map, _) = copy(&[(0, 5, 0), (0, 5, 0), (0, 4, 2), (0, 1, 0)]);
        assert_eq!(map.to_text(), "70:3 10 0+2 5");
        assert_eq!([0, 70, 79, 80, 85, 99].map(|it| map.translate(it).target), [3, 3, 12, 15, 20, 20]);
    }

    #[test]
    fn counting_finds_the_exact_record_long_after_a_few_crashes() {
        let batches = (0..300).map(|index| (1, 2, if [20, 90, 200].contains(&index) { 7 } else { 0 }));
        let (map, positions) = copy(&Vec::from_iter(batches));
        // The mirror reads its map again at each start.
        assert_eq!(OffsetMap::parse(&map.to_text()).as_ref(), Some(&map));
        for &(source, target) in &positions {
            assert_eq!(counted(&map, &positions, source), target, "{}", map.to_text());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn counting_finds_the_exact_record(batches in vec((0..3_i64, 1..4_i64, Just(0)), 0..200)) {
            let (map, positions) = copy(&batches);
            for &(source, target) in &positions {
                prop_assert_eq!(counted(&map, &positions, source), target);
            }
            prop_assert_eq!(OffsetMap::parse(&map.to_text()), Some(map));
        }

        #[test]
        fn no_record_is_skipped_despite_duplicates(batches in vec((0..3_i64, 1..4_i64, 0..2_i64), 0..200)) {
            let (map, positions) = copy(&batches);
            prop_assert!(positions.iter().all(|&(source, target)| counted(&map, &positions, source) <= target));
        }

        #[test]
        fn any_text_is_refused_or_stays_within_its_map(text in "(-?[0-9]{1,19}[:+ ]){0,4}[0-9]{0,19}", offset: i64) {
            if let Some(map) = OffsetMap::parse(&text) {
                prop_assert!((0..=map.end().target).contains(&map.translate(offset).target));
            }
        }
    }
}

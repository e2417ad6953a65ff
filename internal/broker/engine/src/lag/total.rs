//! Sums of lag, which remember what they leave out.

use std::sync::Arc;

use super::position::Position;

#[derive(Clone, Copy, Default)]
pub struct Total {
    /// The lag in the partitions with a commit and a known end.
    pub known: i64,
    /// The records in the partitions without a commit.
    pub uncommitted: i64,
    /// Whether the end of a partition with a commit is unknown.
    lacks_end: bool,
    /// Whether anything else is unknown or hidden.
    has_gap: bool,
}

impl Total {
    /// Stands for figures that are missing, or that the user may not see.
    pub const GAP: Self = Self { known: 0, uncommitted: 0, lacks_end: false, has_gap: true };

    /// The sum over the topics that the user sees.
    pub fn of_topics(topics: &[TopicLag], sees: &dyn Fn(&str) -> bool) -> Self {
        topics
            .iter()
            .map(|it| if sees(&it.name) { it.total } else { Self::GAP })
            .fold(Self::default(), Self::plus)
    }

    fn of(position: &Position) -> Self {
        match (position.is_committed(), position.lag(), position.end) {
            (true, Some(known), _) => Self { known, ..Self::default() },
            (true, None, _) => Self { lacks_end: true, ..Self::default() },
            (false, _, Some(end)) => {
                Self { uncommitted: position.gaps.records(position.start.0..end.0), ..Self::default() }
            }
            (false, _, None) => Self::GAP,
        }
    }

    pub fn plus(self, other: Self) -> Self {
        Self {
            known: self.known.saturating_add(other.known),
            uncommitted: self.uncommitted.saturating_add(other.uncommitted),
            lacks_end: self.lacks_end || other.lacks_end,
            has_gap: self.has_gap || other.has_gap,
        }
    }

    /// The lag in the partitions with a commit, unless the end of one is unknown.
    pub fn lag(&self) -> Option<i64> {
        (!self.lacks_end).then_some(self.known)
    }

    /// Whether the real lag can be above the known one.
    pub fn is_incomplete(&self) -> bool {
        self.lacks_end || self.has_gap || self.uncommitted > 0
    }
}

/// The lag of a group in one topic.
pub struct TopicLag {
    pub name: Arc<str>,
    /// The sum over the partitions that this broker leads.
    pub led: i64,
    /// The records in those of them that have no commit.
    pub led_uncommitted: i64,
    /// The sum of the offsets in the others, and their number.
    pub committed: u64,
    pub own_partitions: u32,
    /// Whether any partition has a commit.
    pub has_commits: bool,
    /// The sum over all partitions.
    pub total: Total,
}

/// Adds up the lag of each topic.
pub fn by_topic(positions: &[Position]) -> Vec<TopicLag> {
    let topics = positions.chunk_by(|one, other| one.topic == other.topic);
    let lag = |positions: &[Position]| {
        let own = || positions.iter().filter(|it| it.is_led && it.is_committed());
        let led = positions.iter().filter(|it| it.is_led).map(Total::of).fold(Total::default(), Total::plus);
        TopicLag {
            name: positions[0].topic.clone(),
            led: led.known,
            led_uncommitted: led.uncommitted,
            // A client can commit any number.
            committed: own().fold(0, |sum: u64, it| sum.saturating_add_signed(it.done())),
            own_partitions: own().count() as u32,
            has_commits: positions.iter().any(Position::is_committed),
            total: positions.iter().filter(|it| !it.is_led).map(Total::of).fold(led, Total::plus),
        }
    };
    let mut topics = Vec::from_iter(topics.map(lag).filter(|it| it.has_commits || it.total.is_incomplete()));
    topics.shrink_to_fit();
    topics
}

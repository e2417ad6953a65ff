//! Sums of lag, which remember what they leave out.

use serde_json::Value;

use super::{Position, TopicLag};

#[derive(Clone, Copy, Default)]
pub(crate) struct Total {
    /// The lag in the partitions with a commit and a known end.
    pub(crate) known: i64,
    /// The records in the partitions without a commit.
    pub(crate) uncommitted: i64,
    /// Whether the end of a partition with a commit is unknown.
    lacks_end: bool,
    /// Whether anything else is unknown or hidden.
    has_gap: bool,
}

impl Total {
    /// Stands for figures that are missing, or that the user may not see.
    pub(crate) const GAP: Self = Self { known: 0, uncommitted: 0, lacks_end: false, has_gap: true };

    /// The sum over the topics that the user sees.
    pub(crate) fn of_topics(topics: &[TopicLag], sees: &dyn Fn(&str) -> bool) -> Self {
        topics
            .iter()
            .map(|it| if sees(&it.name) { it.total } else { Self::GAP })
            .fold(Self::default(), Self::plus)
    }

    pub(super) fn of(position: &Position) -> Self {
        match (position.is_committed(), position.lag(), position.end) {
            (true, Some(known), _) => Self { known, ..Self::default() },
            (true, None, _) => Self { lacks_end: true, ..Self::default() },
            (false, _, Some(end)) => {
                Self { uncommitted: end.0.saturating_sub(position.start.0).max(0), ..Self::default() }
            }
            (false, _, None) => Self::GAP,
        }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            known: self.known.saturating_add(other.known),
            uncommitted: self.uncommitted.saturating_add(other.uncommitted),
            lacks_end: self.lacks_end || other.lacks_end,
            has_gap: self.has_gap || other.has_gap,
        }
    }

    /// The lag in the partitions with a commit, unless the end of one is unknown.
    pub(crate) fn lag(&self) -> Option<i64> {
        (!self.lacks_end).then_some(self.known)
    }

    /// Whether the real lag can be above the known one.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.lacks_end || self.has_gap || self.uncommitted > 0
    }

    /// Adds `lag` to an object of the API, and the fields that mark it as incomplete.
    pub(crate) fn add_to(&self, mut item: Value) -> Value {
        item["lag"] = self.lag().into();
        if self.is_incomplete() {
            item["lag_incomplete"] = true.into();
        }
        if self.uncommitted > 0 {
            item["uncommitted"] = self.uncommitted.into();
        }
        item
    }
}

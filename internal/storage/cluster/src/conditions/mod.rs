//! The conditions of a cluster's storage, and what the parts need to raise them.

use std::time::Duration;

use tokio::time::Instant;

/// Calls that fail for a shorter time are ordinary in a network.
const LASTING_AFTER: Duration = Duration::from_secs(10);
/// Failures no longer count if nobody has tried again for this long.
const OUTDATED_AFTER: Duration = Duration::from_secs(600);

/// The time of some failures without a success between them.
#[derive(Clone, Copy)]
pub(crate) struct Outage {
    first: Instant,
    last: Instant,
}

impl Outage {
    /// Adds a failure to the earlier ones.
    pub(crate) fn extend(earlier: Option<Self>) -> Self {
        let last = Instant::now();
        Self { first: earlier.filter(Self::is_recent).map_or(last, |it| it.first), last }
    }

    pub(crate) fn is_lasting(&self) -> bool {
        self.last - self.first >= LASTING_AFTER && self.is_recent()
    }

    fn is_recent(&self) -> bool {
        self.last.elapsed() < OUTDATED_AFTER
    }
}

/// The subject of a case about another broker.
pub(crate) fn broker_subject(node: i32) -> String {
    format!("broker {node}")
}

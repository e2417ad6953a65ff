//! The conditions of a cluster's storage, and what the parts need to raise them.

pub(crate) mod causes;

use std::time::Duration;

use ottla_storage::conditions::{Case, CommandKind};
use tokio::time::Instant;

use crate::shared::Shared;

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

impl Shared {
    /// Adds the command that tests the database and the bucket.
    pub(crate) fn with_doctor(&self, case: Case) -> Case {
        case.with_command(CommandKind::Client, format!("ottla doctor {}", self.storage_flags()))
    }

    /// Adds the command that looks for damage.
    pub(crate) fn with_check(&self, case: Case) -> Case {
        case.with_command(
            CommandKind::Local,
            format!("ottla cluster check --records {}", self.storage_flags()),
        )
    }

    fn storage_flags(&self) -> &'static str {
        if self.bucket.is_database() { "--cluster URL" } else { "--cluster URL --bucket URL" }
    }
}

/// The subject of a case about another broker.
pub(crate) fn broker_subject(node: i32) -> String {
    format!("broker {node}")
}

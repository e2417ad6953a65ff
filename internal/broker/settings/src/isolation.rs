//! The isolation level of a consumer or a share group.

use ottla_records::Offset;
use ottla_storage::LogBounds;

/// Whether a consumer sees the records of open and aborted transactions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Isolation {
    Uncommitted,
    Committed,
}

impl Isolation {
    /// The consumer sees no record from this offset on.
    pub fn end(self, bounds: LogBounds) -> Offset {
        match self {
            Self::Uncommitted => bounds.high_watermark,
            Self::Committed => bounds.last_stable,
        }
    }
}

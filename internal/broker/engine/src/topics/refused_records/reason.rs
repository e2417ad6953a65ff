//! Sorts refusals by their remedy.

use ottla_health::catalogue;
use ottla_storage::{AppendError, conditions::Cause};

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum RefusedFor {
    Timestamp,
    Size,
    Schema,
    Invalid,
    Permission,
    /// The topic or the partition is missing or read-only.
    Topic,
    /// The records are valid, and can succeed later.
    Storage,
}

impl RefusedFor {
    pub(super) const ALL: [Self; 7] = [
        Self::Timestamp,
        Self::Size,
        Self::Schema,
        Self::Invalid,
        Self::Permission,
        Self::Topic,
        Self::Storage,
    ];

    /// The label in metrics.
    pub fn name(self) -> &'static str {
        self.cause().code.trim_start_matches("refused-")
    }

    /// `None` for the errors that belong to normal operation, such as a new leader or a fenced producer.
    pub fn of_append(error: &AppendError) -> Option<Self> {
        match error {
            AppendError::DiskFull
            | AppendError::Backlog
            | AppendError::ReadOnly
            | AppendError::Unavailable
            | AppendError::Failed(_) => Some(Self::Storage),
            AppendError::TooLarge { .. } => Some(Self::Size),
            _ => None,
        }
    }

    pub(super) fn cause(self) -> &'static Cause {
        match self {
            Self::Timestamp => &catalogue::REFUSED_TIMESTAMP,
            Self::Size => &catalogue::REFUSED_SIZE,
            Self::Schema => &catalogue::REFUSED_SCHEMA,
            Self::Invalid => &catalogue::REFUSED_INVALID,
            Self::Permission => &catalogue::REFUSED_PERMISSION,
            Self::Topic => &catalogue::REFUSED_TOPIC,
            Self::Storage => &catalogue::REFUSED_STORAGE,
        }
    }
}

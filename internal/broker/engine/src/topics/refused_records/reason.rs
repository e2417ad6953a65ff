//! Sorts refusals by their remedy.

use ottla_storage::{AppendError, conditions::Cause};

use super::causes;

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
            Self::Timestamp => &causes::REFUSED_TIMESTAMP,
            Self::Size => &causes::REFUSED_SIZE,
            Self::Schema => &causes::REFUSED_SCHEMA,
            Self::Invalid => &causes::REFUSED_INVALID,
            Self::Permission => &causes::REFUSED_PERMISSION,
            Self::Topic => &causes::REFUSED_TOPIC,
            Self::Storage => &causes::REFUSED_STORAGE,
        }
    }
}

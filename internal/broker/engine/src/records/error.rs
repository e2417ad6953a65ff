//! The reasons why a batch is refused before it reaches the storage.

use ottla_budget::JobError;
use ottla_coordinator::transaction::Refusal;
use ottla_records::{BatchError, ConvertError};
use thiserror::Error;

use crate::RefusedFor;

/// Why a batch is not appended.
#[derive(Debug, Error)]
pub enum WriteError {
    /// Only [`try_prepare`](super::RecordWriter::try_prepare) returns this. The batch may be valid.
    #[error("a worker must prepare the batch")]
    NeedsWorker,
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Convert(Box<ConvertError>),
    /// The index and the reason of at least one record with a wrong schema or due time.
    #[error("{}", .0.first().map_or("", |(_, why)| why))]
    InvalidRecords(Vec<(u32, String)>),
    /// The broker cannot decide now whether the topic takes the batch. The producer should send it again.
    #[error("{0}")]
    CannotValidate(String),
    #[error("internal topics cannot be written to")]
    Internal,
    /// The topic is the view of this ordered topic.
    #[error("the topic is a read-only view: write to its ordered topic '{0}' instead")]
    View(String),
    #[error("the view of this ordered topic is missing, so it takes no records")]
    ViewMissing,
    #[error("an ordered topic takes no batches with their own offsets")]
    CopyToOrdered,
    #[error("the topic has no partition {0}")]
    UnknownPartition(i32),
    #[error(
        "the batch has {bytes} bytes, but memory.budget limits the batches of this topic to {limit} bytes"
    )]
    TooLargeForBudget { bytes: usize, limit: usize },
    #[error(
        "a record takes {bytes} bytes, but memory.budget limits the batches of the schedule's target to {limit} bytes"
    )]
    TooLargeForTarget { bytes: usize, limit: usize },
    #[error("the broker must open the records of this topic, and record {index} needs a memory.budget of at least {} MiB", budget_bytes >> 20)]
    TooLargeToOpen { index: u32, budget_bytes: usize },
    #[error("the batch needs more memory to be checked or converted than memory.budget allows")]
    NoMemory,
    #[error("the scheduled records and dead letters that wait have reached queue.waiting.bytes")]
    SchedulesFull,
    /// The batch belongs to no open transaction.
    #[error(transparent)]
    Transaction(#[from] Refusal),
}

impl WriteError {
    /// The kind of refusal, for a batch that the broker has built.
    pub fn refused_for(&self) -> RefusedFor {
        match self {
            Self::Batch(BatchError::TooLarge { .. })
            | Self::TooLargeForBudget { .. }
            | Self::TooLargeForTarget { .. }
            | Self::TooLargeToOpen { .. }
            | Self::NoMemory => RefusedFor::Size,
            Self::Internal
            | Self::View(_)
            | Self::ViewMissing
            | Self::CopyToOrdered
            | Self::UnknownPartition(_) => RefusedFor::Topic,
            Self::InvalidRecords(_) => RefusedFor::Schema,
            Self::SchedulesFull | Self::CannotValidate(_) | Self::NeedsWorker => RefusedFor::Storage,
            Self::Batch(_) | Self::Convert(_) | Self::Transaction(_) => RefusedFor::Invalid,
        }
    }

    /// Whether the topic refuses these records, but would take others.
    pub fn is_about_records(&self) -> bool {
        !matches!(self.refused_for(), RefusedFor::Topic | RefusedFor::Storage)
    }
}

impl From<ConvertError> for WriteError {
    fn from(error: ConvertError) -> Self {
        match error {
            ConvertError::Batch(error) => Self::Batch(error),
            ConvertError::Memory => Self::NoMemory,
            error => Self::Convert(error.into()),
        }
    }
}

impl JobError for WriteError {
    fn needs_memory(&self) -> bool {
        matches!(self, Self::NoMemory)
    }
}

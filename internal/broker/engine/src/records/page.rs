//! The request and the results of a read of records.

use std::{ops::Range, sync::Arc};

use ottla_budget::UnreadableBatch;
use ottla_records::Offset;
use thiserror::Error;

use crate::topics::read::Isolation;

/// The offsets and limits of a page.
#[derive(Clone, Debug)]
pub struct PageRequest {
    /// It must not be empty, and not go beyond [`Isolation::end`].
    pub offsets: Range<Offset>,
    pub isolation: Isolation,
    /// About how many stored bytes are read.
    pub read_bytes: usize,
    /// The page ends with the item whose record reaches one of these limits.
    pub bytes_max: usize,
    pub items_max: usize,
}

/// Converted records. A page holds none of the workers' memory, so each caller must limit the number of its pages.
#[derive(Debug)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// Where the next page begins.
    pub next: Offset,
    /// How many records the conversion has left out.
    pub rejected: u64,
    /// How many offsets were deleted from the start of the log.
    pub deleted: u64,
    /// The records at `next`, if they have ended the page. The caller waits there, or skips their offsets.
    pub unreadable: Option<Unreadable>,
}

impl<T> Page<T> {
    pub fn empty(next: Offset) -> Self {
        Self { items: Vec::new(), next, rejected: 0, deleted: 0, unreadable: None }
    }
}

/// One record, or the rest of a batch, that the broker cannot open.
#[derive(Clone, Debug, Error)]
#[error("{log}: {fault}")]
pub struct Unreadable {
    pub offsets: Range<Offset>,
    pub(super) log: Arc<str>,
    pub(super) fault: UnreadableBatch,
}

impl Unreadable {
    /// Whether a larger budget would help. If so, the reader has raised the condition.
    pub fn is_too_large(&self) -> bool {
        matches!(self.fault, UnreadableBatch::TooLarge(_))
    }
}

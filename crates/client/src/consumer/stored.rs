//! Batches as the broker stores them, for `ottla mirror`. This is no part of the client's API, and may change in any version.

use std::sync::Arc;

use ottla_records::RecordBatch;

use crate::budget::Reservation;

/// The next batches of a partition.
#[derive(Debug)]
pub struct StoredBatches {
    /// The topic and the number of the partition.
    pub partition: (Arc<str>, i32),
    /// The batches with records that the consumer may see, and the markers of transactions. The first may begin before its position.
    pub batches: Vec<RecordBatch>,
    /// The new position.
    pub next_offset: i64,
    pub(super) _charge: Option<Arc<Reservation>>,
}

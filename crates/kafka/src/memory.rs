//! The memory of connections. Responses that do not fit into their share do not keep their records in memory, only where to
//! read them again.

use ottla_network::FrameMemory;
use ottla_storage::Budget;

/// The memory that all connections share.
#[derive(Clone, Debug)]
pub(crate) struct Memory {
    /// For request frames.
    pub(crate) frames: FrameMemory,
    /// For the data that responses hold until it is written. Groups share this budget.
    pub(crate) responses: Budget,
    /// The maximum size of the decoded array elements of one request, in bytes.
    pub(crate) elements_max: usize,
}

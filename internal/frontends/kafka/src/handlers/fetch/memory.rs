//! The memory of a fetch besides its records. With 10,000 partitions, that is several MiB.

use ottla_budget::{NoHeadroom, SMALL_WORK_BYTES};

use crate::{
    context::Context,
    fetch_session::Fetching,
    memory::ResponseMemory,
    reply::{Frame, Part, own_bytes},
};

/// The memory for each partition while a fetch reads and encodes.
const WORK_BYTES: usize = 600;
/// The encoded size of a partition without records.
const HEADER_BYTES: usize = 42;
/// A response may have records of this many partitions even if memory is short.
pub(super) const FILLED_PARTITIONS_MIN: usize = 256;
/// A fetch for up to this many partitions is only delayed, so that consumers can drain a backlog on a full host.
const ORDINARY_PARTITIONS_MAX: usize = 2000;

/// Waits until the host has the memory to read this many partitions.
pub(super) async fn admit(context: &Context, partitions: usize) -> Result<(), NoHeadroom> {
    let admitted = context.memory.headroom.admit_read(partitions * WORK_BYTES).await;
    if partitions <= ORDINARY_PARTITIONS_MAX { Ok(()) } else { admitted }
}

/// The index of the partition to read first. Without a session, a client may always use the same order. So if the response
/// could [leave out partitions](is_full), a random start serves them all over time.
pub(super) fn first_partition(context: &Context, fetching: &Fetching) -> usize {
    let partitions = fetching.partitions.len();
    if fetching.session_id() != 0 || !is_full(context, partitions, partitions) {
        return 0;
    }
    context.broker().random().next_u64() as usize % partitions
}

/// Whether a response that has records for `filled` of its partitions should leave the others to the next request.
pub(super) fn is_full(context: &Context, partitions: usize, filled: usize) -> bool {
    let bytes = partitions * HEADER_BYTES + filled * 2 * size_of::<Part>();
    // Thousands of reads can take seconds, and meanwhile the fetch holds the memory of its request.
    filled >= FILLED_PARTITIONS_MIN && (context.memory.frames.is_short() || !context.memory.can_spare(bytes))
}

/// Makes a wide response hold memory until it is written. While it waits for that, the memory of its request covers it.
pub(super) async fn counted(context: &Context, mut frame: Frame) -> Frame {
    let bytes = own_bytes(&frame) + size_of_val(&frame[..]);
    if bytes <= SMALL_WORK_BYTES {
        return frame;
    }
    let mut space = ResponseMemory::for_built(&context.memory, bytes);
    // A response must not wait while it holds records, and cannot drop converted ones.
    if !space.is_shared() && !frame.iter().any(Part::is_converted) {
        frame.iter_mut().for_each(Part::forget);
        frame.iter_mut().for_each(Part::forget_file);
        space = Box::pin(ResponseMemory::wait_for_shared(context.broker(), &context.memory, bytes)).await;
    }
    frame.push(Part::Counted(Box::new(space)));
    frame
}

//! What a consumer of committed records may read, and which aborted transactions it must skip.

use std::sync::Arc;

use ottla_protocol::messages::fetch::AbortedTransaction;
use ottla_records::Offset;
use ottla_storage::{AbortedSearch, Log, Read, ReadError, ReadRequest};

/// A response lists at most one aborted transaction for this many requested bytes. Its records end before the next one.
const BYTES_PER_ABORTED: usize = 1024;
/// The least and the most that a response lists for a partition, if there are that many.
const ABORTED_LIMITS: (usize, usize) = (16, 2048);

/// The transactions among the records of a partition.
#[derive(Clone)]
pub(super) struct Committed {
    /// The consumer gets no record from here on.
    pub(super) end: Offset,
    pub(super) aborted: Vec<AbortedTransaction>,
}

/// Reads records up to the last stable offset.
pub(super) async fn read(log: &Arc<dyn Log>, request: ReadRequest) -> Result<(Read, Committed), ReadError> {
    let bounds = log.bounds();
    let has_room = request.at_least_one || request.max_bytes > 0;
    let max = (request.max_bytes / BYTES_PER_ABORTED).clamp(ABORTED_LIMITS.0, ABORTED_LIMITS.1);
    let mut search = AbortedSearch::new(request.offset..bounds.last_stable, max);
    // The search comes first. Afterwards, retention could have removed the index of records that were read.
    if has_room && (bounds.log_start..bounds.last_stable).contains(&request.offset) {
        search = log.clone().find_aborted(search).await?;
    }
    let end = search.range().end;
    let mut read = log.read_now_or_later(ReadRequest { end, ..request }).await?;
    read.more |= end.max(request.offset) < read.bounds.last_stable;
    let found = if read.pieces.is_empty() { Vec::new() } else { search.into_found() };
    let aborted = found.iter().map(|(first, id)| AbortedTransaction {
        producer_id: id.0,
        first_offset: first.0,
        ..Default::default()
    });
    Ok((read, Committed { end, aborted: aborted.collect() }))
}

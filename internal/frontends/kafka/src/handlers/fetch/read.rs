//! Reads the partitions of a fetch in turn. [`Space`] divides the response among them, and [`Announcer`] lets a slow storage
//! begin several reads at once.

use std::{sync::Arc, time::Duration, vec};

use ottla_engine::topics::read::{
    AbortedList, Isolation, list_aborted, look_up_all, read_committed, read_stored,
};
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_storage::{Log, PartialRead, Read, ReadError, ReadRequest};

use super::{convert::Readable, gaps, memory, response::PartitionResult, slots::Slot};
use crate::{
    context::{Call, Context},
    handlers::{
        fetched::{first_bytes, parts, read_limit},
        following::Role,
        leader_epochs::diverging,
        transactions::isolation,
    },
};

/// After this time, each further partition gets only one read. Many reads of a slow disk could outlast the client's time-out.
const CONTINUING_TIME_MAX: Duration = Duration::from_secs(3);

/// The aborted transactions of a partition, if they were listed in advance.
type Listed = Option<Result<AbortedList, ReadError>>;

/// The settings and limits that apply to all reads of one fetch.
pub(super) struct Reader<'a> {
    pub(super) context: &'a Context,
    pub(super) readable: Readable,
    pub(super) isolation: Isolation,
    pub(super) min_bytes: usize,
    max_bytes: usize,
}

/// The remaining space in the response.
#[derive(Clone, Copy)]
struct Space {
    bytes: usize,
    /// The first partition with records returns at least one batch.
    at_least_one: bool,
    /// The number of partitions with records.
    filled: usize,
}

/// Announces the reads of the next partitions.
struct Announcer<'a> {
    reader: &'a Reader<'a>,
    /// The partitions before this index have been announced, or read.
    end: usize,
    lists: vec::IntoIter<Listed>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(context: &'a Context, call: Call, request: &FetchRequest) -> Self {
        let [min_bytes, max_bytes] = [request.min_bytes, request.max_bytes].map(|it| it.max(0) as usize);
        let max_bytes = max_bytes.min(context.broker().settings().fetch_max_bytes as usize);
        let readable = Readable::of(call.version);
        let isolation = isolation(request.isolation_level);
        // A full response is enough.
        Self { context, readable, isolation, min_bytes: min_bytes.min(max_bytes.max(1)), max_bytes }
    }

    /// Reads the stale partitions, until the response is full.
    pub(super) async fn read(&self, slots: &mut [Slot<'_>]) {
        let context = self.context;
        let began = context.broker().clock().monotonic();
        let quota = context.fetch_quota().unwrap_or(usize::MAX);
        let mut space = Space { bytes: self.max_bytes.min(quota), at_least_one: quota > 0, filled: 0 };
        let mut announcer = Announcer { reader: self, end: 0, lists: Vec::new().into_iter() };
        // The announced reads are under way, and the next fetch may begin elsewhere. So they get more time.
        let is_late = read_limit(context, 1);
        let is_overdue = read_limit(context, 2);
        let mut reads = 0;
        for index in 0..slots.len() {
            let is_late = !space.at_least_one && is_late();
            if (is_late && (index >= announcer.end || is_overdue()))
                || (!space.at_least_one && memory::is_full(context, slots.len(), space.filled))
            {
                space.bytes = 0;
            }
            let listed = announcer.advance(slots, index, if is_late { 0 } else { space.bytes }).await;
            let slot = &mut slots[index];
            if let (Some(log), Some(role)) = (slot.stale_log(), &slot.role) {
                let result = self.read_partition(slot, log, role, space, listed, began).await;
                slot.result = self.shown_result(log, role, result);
                slot.is_stale = false;
                reads += 1;
                context.pause_after(reads).await;
            }
            space.take(slot.result.bytes);
        }
    }

    async fn read_partition(
        &self,
        slot: &Slot<'_>,
        log: &Arc<dyn Log>,
        role: &Role,
        space: Space,
        listed: Listed,
        began: Duration,
    ) -> PartitionResult {
        let empty = || PartitionResult::empty(log);
        match diverging(log, role.epoch(), &slot.wanted.from) {
            Ok(None) => {}
            Ok(diverging) => return PartitionResult { diverging, ..empty() },
            Err(error) => return PartitionResult { error, ..empty() },
        }
        // Even a read without space opens a segment.
        if space.bytes == 0 && space.filled >= memory::FILLED_PARTITIONS_MIN && has_records(log, slot) {
            return PartitionResult { more: true, ..empty() };
        }
        let mut request = ReadRequest { at_least_one: space.at_least_one, ..request_of(slot, space.bytes) };
        let mut read = match listed {
            Some(Ok(aborted)) => read_committed(log, request, aborted).await,
            Some(Err(error)) => Err(error),
            None => read_stored(log, request, self.isolation).await,
        };
        while read
            .as_ref()
            .is_ok_and(|(read, aborted)| gaps::has_reached_gap(request, read, aborted.as_ref()))
        {
            let offsets = gaps::readable(&**log, request.end, true);
            if offsets.start == request.end {
                break;
            }
            request = ReadRequest { offset: offsets.start, end: offsets.end, ..request };
            read = Box::pin(read_stored(log, request, self.isolation)).await;
        }
        let (read, aborted) = match read {
            Ok(read) => read,
            Err(error) => return PartitionResult::of_read_error(self.context, log, &error),
        };
        let mut result = PartitionResult { aborted, ..PartitionResult::default() };
        let mut next = self.add(&mut result, log, read, request);
        while let Some(request) = next
            && self.context.broker().clock().monotonic() < began + CONTINUING_TIME_MAX
            && !self.context.memory.are_responses_short()
        {
            let read = match result.aborted.clone() {
                Some(aborted) => read_committed(log, request, aborted).await.map(|(read, _)| read),
                None => log.read_now_or_later(request).await,
            };
            // The client's next fetch meets any error again.
            next = read.ok().and_then(|read| self.add(&mut result, log, read, request));
        }
        result
    }

    /// Adds a read to a result. Returns the request for the rest, if the storage has ended the read early.
    fn add(
        &self,
        result: &mut PartitionResult,
        log: &Arc<dyn Log>,
        read: Read,
        ReadRequest { max_bytes, end, .. }: ReadRequest,
    ) -> Option<ReadRequest> {
        let bytes = read.bytes();
        let next = read.continues_at();
        let readable_bytes = self.readable.readable_bytes(&read.pieces).min(bytes);
        result.bounds = Some(read.bounds);
        result.more = read.more;
        if result.bytes + readable_bytes == 0 {
            result.bytes = bytes;
            result.to_convert = bytes > 0;
            return None;
        }
        result.parts.extend(first_bytes(parts(self.context, log, read), readable_bytes));
        result.bytes += readable_bytes;
        result.more |= readable_bytes < bytes;
        let next = next.filter(|_| readable_bytes == bytes && (1..max_bytes).contains(&bytes))?;
        Some(ReadRequest { at_least_one: false, end, ..ReadRequest::new(next, max_bytes - bytes) })
    }

    /// Replaces the result if this broker has lost its role, or if a follower should send the client back to the leader.
    fn shown_result(&self, log: &Arc<dyn Log>, role: &Role, result: PartitionResult) -> PartitionResult {
        let result = match role.way_back(self.context, log, result.error) {
            None => PartitionResult { error: role.shown_error(self.context, result.error), ..result },
            preferred => PartitionResult { preferred, ..PartitionResult::empty(log) },
        };
        role.check(self.context, log).map_or_else(|error| PartitionResult::failed(error, None), |()| result)
    }
}

impl Space {
    fn take(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.filled += usize::from(bytes > 0);
        self.at_least_one &= bytes == 0;
    }
}

impl Announcer<'_> {
    /// Call it before each partition is read. It announces nothing without space.
    async fn advance(&mut self, slots: &[Slot<'_>], index: usize, space: usize) -> Listed {
        let at_once = if space > 0 { self.reader.context.broker().capabilities().reads_at_once } else { 1 };
        let end = slots.len().min(index + at_once);
        if self.reader.isolation == Isolation::Uncommitted {
            for slot in &slots[self.end.clamp(index + 1, end)..end] {
                slot.stale_log().inspect(|log| log.prepare_read(request_of(slot, space)));
            }
            self.end = self.end.max(end);
        } else if self.end == index {
            if end > index + 1 {
                self.lists = Box::pin(self.list_and_announce(&slots[index..end], space)).await.into_iter();
            }
            self.end = end;
        }
        self.lists.next().flatten()
    }

    /// Lists the aborted transactions of several partitions together, because a cluster keeps them in its bucket.
    async fn list_and_announce(&self, slots: &[Slot<'_>], space: usize) -> Vec<Listed> {
        let prepare = async |at: usize| {
            let slot = &slots[at];
            let request = request_of(&slots[at], space);
            let log = slot.stale_log().filter(|log| has_records(log, slot))?;
            let aborted = list_aborted(log, ReadRequest { at_least_one: true, ..request }).await;
            if let (1.., Ok(aborted)) = (at, &aborted) {
                log.prepare_read(ReadRequest { end: aborted.end.min(request.end), ..request });
            }
            Some(aborted)
        };
        look_up_all(self.reader.context.broker().capabilities(), (0..slots.len()).map(&prepare)).await
    }
}

fn request_of(slot: &Slot<'_>, space: usize) -> ReadRequest {
    ReadRequest {
        at_least_one: false,
        end: slot.end,
        ..ReadRequest::new(slot.offset, slot.max_bytes().min(space))
    }
}

/// Whether the log has records at the requested offset, at either isolation level.
fn has_records(log: &Arc<dyn Log>, slot: &Slot<'_>) -> bool {
    let bounds = log.bounds();
    !log.is_deleted() && (bounds.log_start..bounds.last_stable).contains(&slot.offset)
}

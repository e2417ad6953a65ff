//! Fetch 0 to 9. Versions 0 and 1 get messages of format 0, versions 2 and 3 of format 1, and the others batches without zstd.
//!
//! The old formats cannot express control batches or empty batches, so their consumers never move past these by themselves.
//! The connection remembers where such a gap ends, and fetches from there whenever the client asks for its start.

use std::{mem, sync::Arc};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Records,
    messages::fetch::{FetchRequest, FetchResponse},
};
use ottla_records::{ConvertError, MessageFormat, Offset};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{NEWEST_OLD_ERROR, fetched_records::Wanted, known_error, partition_map::PartitionMap};
use crate::{
    connection::{Call, Connection},
    error::{Error, Result},
    fetch_history::Gaps,
    memory::{Frame, hurry},
    peer::Head,
    shared::Shared,
    translation::Allowance,
};

/// The version for the broker: the first that may read zstd.
pub(super) const VERSION: i16 = 10;
/// The first version whose clients expect a limit for the whole response, and change the order of partitions (KIP-74).
const ROTATES_FROM: i16 = 3;
/// The gateway asks for at most this many bytes of records, and for less if its budget is small or the client is slow.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// How often one request is repeated to pass a gap. The client's next request goes on from there.
const REPEATS_MAX: usize = 32;

pub(super) async fn serve(connection: &mut Connection, call: Call, head: Head) -> Result {
    let request = connection.request(&call, head).await?;
    let most = RESPONSE_BYTES_MAX.min(connection.shared.memory.fetch_bytes_max);
    let bytes_max = connection.fetches.bytes_max(most);
    let response = hurry(request.pool(), Box::pin(fetch(connection, &call, &request, bytes_max))).await?;
    drop(request);
    let bytes = response.bytes().len();
    let since = Instant::now();
    connection.client.send(response).await?;
    connection.fetches.note_sent(bytes_max, bytes, since.elapsed());
    Ok(())
}

async fn fetch(connection: &mut Connection, call: &Call, request: &Frame, bytes_max: usize) -> Result<Frame> {
    let mut repeats = 0;
    loop {
        connection.fetches.count = connection.fetches.count.wrapping_add(1);
        let attempt = Arc::new(Attempt {
            shared: connection.shared.clone(),
            call: call.clone(),
            request: request.clone(),
            gaps: connection.fetches.gaps.clone(),
            turn: connection.fetches.count,
            repeats,
            bytes_max,
        });
        let same = attempt.clone();
        connection.ask(request.bytes().len(), Arc::new(move |allowance| same.request(allowance))).await?;
        let frame = connection.response(call).await?;
        let size = request.bytes().len() + frame.bytes().len();
        let response = connection
            .shared
            .translator
            .run(size, Arc::new(move |allowance| attempt.response(allowance, &frame)))
            .await?;
        if !response.bytes().is_empty() {
            return Ok(response);
        }
        repeats += 1;
    }
}

/// One request to the broker.
struct Attempt {
    shared: Arc<Shared>,
    call: Call,
    request: Frame,
    gaps: Arc<Mutex<Gaps>>,
    /// Selects the partition that comes first.
    turn: usize,
    repeats: usize,
    /// The limit for the records from the broker.
    bytes_max: usize,
}

impl Attempt {
    fn request(&self, allowance: &mut Allowance) -> Result<Vec<u8>> {
        let mut request: FetchRequest = allowance.request(&self.request)?;
        request.max_bytes = request.max_bytes.min(self.bytes_max as i32);
        request.min_bytes = request.min_bytes.min(request.max_bytes);
        if self.repeats > 0 {
            request.max_wait_ms = 0;
        } else if let Some(pool) = self.request.pool() {
            // A long wait would count as slowness.
            request.max_wait_ms = request.max_wait_ms.min((pool.patience / 2).as_millis() as i32);
        }
        // Only the first partition with records is sure to get some, so each must be the first in turn.
        let turn = if self.call.api_version < ROTATES_FROM { self.turn } else { 0 };
        let topics = request.topics.len().max(1);
        request.topics.rotate_left(turn % topics);
        for topic in &mut request.topics {
            let partitions = topic.partitions.len().max(1);
            topic.partitions.rotate_left(turn / topics % partitions);
            for partition in &mut topic.partitions {
                partition.fetch_offset =
                    self.gaps.lock().skip(&topic.topic, partition.partition, partition.fetch_offset);
            }
        }
        allowance.for_broker(&self.call, VERSION, &request)
    }

    /// Returns no bytes if the broker has sent only gaps and has more. Some clients take an empty response for the end.
    fn response(&self, allowance: &mut Allowance, frame: &Frame) -> Result<Vec<u8>> {
        let (format, newest_error) = abilities(self.call.api_version);
        let request: FetchRequest = allowance.request(&self.request)?;
        let mut asked = PartitionMap::default();
        for topic in &request.topics {
            for it in &topic.partitions {
                asked.insert(
                    allowance,
                    &topic.topic,
                    it.partition,
                    (it.fetch_offset, it.partition_max_bytes),
                )?;
            }
        }
        let mut response: FetchResponse = allowance.response(frame, VERSION)?;
        // Records can grow in the conversion.
        let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0).min(2 * self.bytes_max);
        let mut bytes = 0;
        let mut has_error = false;
        let mut has_more = false;
        for topic in &mut response.responses {
            for partition in &mut topic.partitions {
                let name = &topic.topic;
                let index = partition.partition_index;
                // In a fetch session, the request leaves out the partitions that have not changed.
                let (from, partition_max) = asked.get(name, index).unwrap_or((0, i32::MAX));
                let left = bytes_max.saturating_sub(bytes);
                let wanted =
                    Wanted { format, from: Offset(from), bytes_max: left.min(partition_max.max(0) as usize) };
                // Old clients cannot read null here.
                let records = match mem::replace(&mut partition.records, Bytes::new().into()) {
                    Records::Bytes(records) => records,
                    _ => Bytes::new(),
                };
                match wanted.convert(allowance, records) {
                    Ok((records, Offset(next))) if records.is_empty() && next > from => {
                        self.gaps.lock().insert(
                            name,
                            index,
                            (from, next),
                            &self.shared.memory.connections.budget,
                        );
                        has_more |= next < partition.high_watermark;
                    }
                    Ok((records, _)) if bytes == 0 || records.len() <= left => {
                        allowance.take(records.len())?;
                        bytes += records.len();
                        partition.records = Bytes::from(records).into();
                    }
                    Err(ConvertError::Memory) if !allowance.is_largest => return Err(Error::Memory),
                    // The partition gets its records in a later response.
                    Ok(_) => {}
                    Err(ConvertError::Memory) if bytes > 0 => {}
                    Err(error) => {
                        self.shared.notices.warn(None, &Error::records(name, index, error));
                        partition.error_code = ErrorCode::CORRUPT_MESSAGE;
                    }
                }
                if !partition.error_code.is_none() {
                    partition.error_code = known_error(partition.error_code, newest_error);
                    has_error = true;
                    // The log may have been truncated or replaced.
                    self.gaps.lock().remove(name, index);
                }
            }
        }
        if has_more && bytes == 0 && !has_error && self.repeats < REPEATS_MAX {
            return Ok(Vec::new());
        }
        allowance.for_client(&self.call, &response)
    }
}

/// The message format that the clients of a version need, and the newest error of a partition that they know.
fn abilities(version: i16) -> (Option<MessageFormat>, ErrorCode) {
    match version {
        ..=1 => (Some(MessageFormat::V0), NEWEST_OLD_ERROR),
        2 | 3 => (Some(MessageFormat::V1), NEWEST_OLD_ERROR),
        4 | 5 => (None, NEWEST_OLD_ERROR),
        6..=8 => (None, ErrorCode::KAFKA_STORAGE_ERROR),
        9.. => (None, ErrorCode::UNKNOWN_LEADER_EPOCH),
    }
}

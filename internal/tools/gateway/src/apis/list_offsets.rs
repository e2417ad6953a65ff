//! ListOffsets 0, which returned the starts of segments before a time, newest first.
//!
//! Later versions do not show segments. So the list has the first offset at or after the time, or else the end of the log.
//! If the client wants more than one offset, the start of the log follows.

use std::sync::Arc;

use ottla_protocol::{
    ErrorCode,
    messages::list_offsets::{ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse},
};

use super::{NEWEST_OLD_ERROR, known_error, partition_map::PartitionMap};
use crate::{
    connection::{Call, Connection},
    error::Result,
    memory::{Frame, hurry},
    peer::Head,
    translation::Allowance,
};

const VERSION: i16 = 1;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// The memory of a list of two offsets.
const LIST_BYTES: usize = 32;

pub(super) async fn serve(connection: &mut Connection, call: Call, head: Head) -> Result {
    let request = connection.request(&call, head).await?;
    let asking = async {
        // The end comes before the search by time, so that the client misses no record that arrives in between.
        let ends = ask(connection, &call, &request, Some(LATEST)).await?;
        // This waits for the pool that it holds memory of, which only `hurry` makes safe.
        let others = async {
            Ok((
                ask(connection, &call, &request, Some(EARLIEST)).await?,
                ask(connection, &call, &request, None).await?,
            ))
        };
        let (starts, found) = hurry(ends.pool(), Box::pin(others)).await?;
        Ok([starts, ends, found])
    };
    let responses = hurry(request.pool(), Box::pin(asking)).await?;
    connection
        .answer(
            4 * request.bytes().len(),
            Arc::new(move |allowance| combine(allowance, &call, &request, &responses)),
        )
        .await
}

/// Asks for the request's partitions, at `timestamp` or else at the client's times.
async fn ask(
    connection: &mut Connection,
    call: &Call,
    request: &Frame,
    timestamp: Option<i64>,
) -> Result<Frame> {
    let header = call.clone();
    let frame = request.clone();
    let translation = move |allowance: &mut Allowance| {
        let mut request: ListOffsetsRequest = allowance.request(&frame)?;
        for partition in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.max_num_offsets = 1;
            partition.timestamp = timestamp.unwrap_or(partition.timestamp);
        }
        allowance.for_broker(&header, VERSION, &request)
    };
    connection.ask(request.bytes().len(), Arc::new(translation)).await?;
    connection.response(call).await
}

fn combine(
    allowance: &mut Allowance,
    call: &Call,
    request: &Frame,
    [starts, ends, found]: &[Frame; 3],
) -> Result<Vec<u8>> {
    let mut counts = PartitionMap::default();
    for topic in allowance.request::<ListOffsetsRequest>(request)?.topics {
        for partition in topic.partitions {
            counts.insert(
                allowance,
                &topic.name,
                partition.partition_index,
                partition.max_num_offsets.into(),
            )?;
        }
    }
    let starts = offsets(allowance, starts)?;
    let ends = offsets(allowance, ends)?;
    let mut response: ListOffsetsResponse = allowance.response(found, VERSION)?;
    for topic in &mut response.topics {
        for partition in &mut topic.partitions {
            allowance.take(LIST_BYTES)?;
            let partition_index = partition.partition_index;
            let of = |map: &PartitionMap<i64>| map.get(&topic.name, partition_index);
            let mut error_code = known_error(partition.error_code, NEWEST_OLD_ERROR);
            let mut old_style_offsets = Vec::new();
            match (of(&starts), of(&ends), of(&counts)) {
                _ if !error_code.is_none() => {}
                (Some(start), Some(end), Some(count)) => {
                    let first = if partition.offset < 0 { end } else { partition.offset };
                    old_style_offsets = if start < first { vec![first, start] } else { vec![first] };
                    old_style_offsets.truncate(usize::try_from(count).unwrap_or(0));
                }
                // The broker has become the leader between the requests.
                _ => error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER,
            }
            *partition = ListOffsetsPartitionResponse {
                partition_index,
                error_code,
                old_style_offsets,
                ..Default::default()
            };
        }
    }
    allowance.for_client(call, &response)
}

/// The offsets of the partitions without an error.
fn offsets(allowance: &mut Allowance, response: &Frame) -> Result<PartitionMap<i64>> {
    let mut offsets = PartitionMap::default();
    for topic in allowance.response::<ListOffsetsResponse>(response, VERSION)?.topics {
        for partition in topic.partitions.iter().filter(|it| it.error_code.is_none()) {
            offsets.insert(allowance, &topic.name, partition.partition_index, partition.offset)?;
        }
    }
    Ok(offsets)
}

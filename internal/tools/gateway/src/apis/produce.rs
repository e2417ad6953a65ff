//! Produce 0 to 2: the messages of each partition become a batch.
//!
//! If that fails, the broker does not get the partition, and the gateway adds its error to the response.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Message, Reader, Records, Str,
    messages::produce::{PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse},
    wire::{Version, Wire},
};
use ottla_records::{
    BatchError, BatchHeader,
    convert::{ConvertError, MessageFault, is_compressed, is_message_set, upgrade},
};

use super::{NEWEST_OLD_ERROR, known_error};
use crate::{
    connection::{Call, Connection},
    error::{Error, Result},
    memory::{Frame, hurry},
    notices::Notices,
    peer::Head,
    translation::Allowance,
};

/// The version for the broker: the first with batches.
pub(super) const VERSION: i16 = 3;

/// For each partition of a request, the gateway's own answer if the broker did not get it.
type Withheld = Vec<Option<ErrorCode>>;

/// Whether the request whose body starts with these bytes gets a response.
pub(super) fn has_response(body: &Bytes, version: i16) -> Result<bool> {
    let mut reader = Reader::new(body);
    let version = Version { number: version, flexible: version >= ProduceRequest::FLEXIBLE_FROM };
    if version.number >= VERSION {
        let _transactional_id = Option::<Str>::read(&mut reader, version)?;
    }
    let acks = i16::read(&mut reader, version)?;
    Ok(acks != 0)
}

pub(super) async fn serve(connection: &mut Connection, call: Call, head: Head, has_response: bool) -> Result {
    connection.check_admitted(&call).await?;
    let request = connection.request(&call, head).await?;
    let withheld = Arc::new(OnceLock::new());
    let header = call.clone();
    let frame = request.clone();
    let shared = connection.shared.clone();
    let noted = withheld.clone();
    let translation = move |allowance: &mut Allowance| {
        let mut request = allowance.request(&frame)?;
        let withheld = convert(allowance, &mut request, &shared.notices)?;
        let translated = allowance.for_broker(&header, VERSION, &request)?;
        if withheld.iter().any(Option::is_some) {
            noted.get_or_init(|| withheld);
        }
        Ok(translated)
    };
    let translated = connection.shared.translator.run(request.bytes().len(), Arc::new(translation)).await?;
    // Usually the memory of the request is free from here on.
    let request = withheld.get().is_some().then_some(request);
    let pool = request.as_ref().and_then(Frame::pool);
    hurry(pool, connection.broker.send(translated)).await?;
    if !has_response {
        // Like Kafka, the gateway reports an error to such a producer by closing the connection.
        let has_failed = withheld.get().is_some_and(|all| all.iter().flatten().any(|code| !code.is_none()));
        return if has_failed { Err(Error::Ended) } else { Ok(()) };
    }
    let frame = hurry(pool, connection.response(&call)).await?;
    let size = frame.bytes().len();
    let translation = move |allowance: &mut Allowance| {
        let mut response: ProduceResponse = allowance.response(&frame, VERSION)?;
        for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses) {
            partition.error_code = known_error(partition.error_code, NEWEST_OLD_ERROR);
        }
        if let Some((request, withheld)) = request.as_ref().zip(withheld.get()) {
            add_withheld(allowance, &mut response.responses, request, withheld)?;
        }
        allowance.for_client(&call, &response)
    };
    connection.answer(size, Arc::new(translation)).await
}

/// Converts the records, and removes the partitions that have no batch then.
fn convert(allowance: &mut Allowance, request: &mut ProduceRequest, notices: &Notices) -> Result<Withheld> {
    let count = request.topic_data.iter().map(|topic| topic.partition_data.len()).sum();
    allowance.take(count * size_of::<Option<ErrorCode>>())?;
    let mut withheld = Vec::with_capacity(count);
    for topic in &mut request.topic_data {
        for partition in &mut topic.partition_data {
            withheld.push(match batch(allowance, std::mem::take(&mut partition.records)) {
                Ok(batch) => {
                    allowance.take(batch.len())?;
                    partition.records = batch.into();
                    None
                }
                // Kafka 3 treats a partition without messages as a success.
                Err(ConvertError::NoMessages) => Some(ErrorCode::NONE),
                Err(ConvertError::Memory) if !allowance.is_largest => return Err(Error::Memory),
                Err(error) => {
                    let code = refusal(&error);
                    notices.warn(None, &Error::records(&topic.name, partition.index, error));
                    Some(code)
                }
            });
        }
        topic.partition_data.retain(|partition| !partition.records.is_empty());
    }
    request.topic_data.retain(|topic| !topic.partition_data.is_empty());
    Ok(withheld)
}

fn batch(allowance: &Allowance, records: Records) -> Result<Bytes, ConvertError> {
    match records {
        Records::Bytes(messages) if is_message_set(&messages) => {
            upgrade(&messages, allowance.for_records(is_compressed(&messages))?)
        }
        Records::Bytes(batch) if !batch.is_empty() => {
            BatchHeader::parse(&batch)?;
            Ok(batch)
        }
        _ => Err(ConvertError::NoMessages),
    }
}

/// Producers retry after CORRUPT_MESSAGE, so only damage that can happen in transit gets that code.
fn refusal(error: &ConvertError) -> ErrorCode {
    use MessageFault::{Crc, CutOff, Size};
    match error {
        ConvertError::Memory | ConvertError::TooLarge | ConvertError::Decompressed { .. } => {
            ErrorCode::MESSAGE_TOO_LARGE
        }
        ConvertError::Message { fault: Crc { .. } | Size { .. } | CutOff, .. }
        | ConvertError::Wrapper { fault: Crc { .. } | Size { .. } | CutOff }
        | ConvertError::Batch(
            BatchError::Crc { .. } | BatchError::BadLength { .. } | BatchError::Torn { .. },
        ) => ErrorCode::CORRUPT_MESSAGE,
        _ => ErrorCode::INVALID_RECORD,
    }
}

fn add_withheld(
    allowance: &mut Allowance,
    topics: &mut Vec<TopicProduceResponse>,
    request: &Frame,
    withheld: &Withheld,
) -> Result {
    let request: ProduceRequest = allowance.request(request)?;
    // A growing list or table needs up to four times the size of its entries.
    let topic_bytes = size_of::<TopicProduceResponse>() + size_of::<(Str, usize)>();
    allowance.take(
        4 * (request.topic_data.len() * topic_bytes + withheld.len() * size_of::<PartitionProduceResponse>()),
    )?;
    let mut places: HashMap<Str, usize> = topics.iter().map(|topic| topic.name.clone()).zip(0..).collect();
    let partitions = request
        .topic_data
        .iter()
        .flat_map(|topic| topic.partition_data.iter().map(|it| (&topic.name, it.index)));
    for ((name, index), code) in partitions.zip(withheld) {
        let Some(error_code) = *code else { continue };
        let place = *places.entry(name.clone()).or_insert_with(|| {
            topics.push(TopicProduceResponse { name: name.clone(), ..Default::default() });
            topics.len() - 1
        });
        let partition = PartitionProduceResponse { index, error_code, base_offset: -1, ..Default::default() };
        topics[place].partition_responses.push(partition);
    }
    Ok(())
}

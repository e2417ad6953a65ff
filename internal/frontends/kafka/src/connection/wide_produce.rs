//! Reads a large produce request in parts, and appends each part before it reads the next. Some clients put the batches of
//! all partitions into one request of up to 100 MiB, which need not fit into the memory budget.
//!
//! A part has about 1 MiB of batches, or one larger batch. If the connection ends within the request, the earlier parts stay
//! appended, as they do if a response is lost.

use std::mem;

use bytes::Bytes;
use ottla_network::ORDINARY_BYTES;
use ottla_protocol::{
    ApiKey, KEEP_OFFSETS, Records, RequestHeader, Str, TaggedFields,
    messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
};
use ottla_records::batch::HEADER_SIZE;

use super::{Ended, admit, input::Input, refused};
use crate::{
    context::{Call, Context},
    dispatch::find_api,
    handlers::produce::{BATCHES_FROM, BY_ID_FROM, Parts},
    reply::{Reply, RequestError},
    throttle,
};

/// Requests up to this size are read whole. Those of `ottla mirror` have up to 4 MiB of batches, and must not be split: only
/// their last field says that the batches keep their offsets.
pub(super) const WHOLE_BYTES_MAX: usize = 5_500_000;
/// The names and outcomes of a request take their memory in steps of this size. The first step is not counted.
const MEMORY_STEP: usize = 128 << 10;

/// Reads a produce request of `len` bytes, and starts to append its batches.
pub(super) async fn read(
    input: &mut Input<'_>,
    context: &Context,
    len: usize,
) -> Result<(RequestHeader, Reply), Ended> {
    let mut fields = Fields {
        input,
        left: len,
        is_flexible: false,
        memory: 0,
        memory_max: context.memory.plan.request_arrays,
    };
    let header = fields.header().await?;
    admit(context, &header)?;
    find_api(context, &header).map_err(|error| refused(&header, &error))?;
    fields.is_flexible = header.api_version >= ApiKey::PRODUCE.flexible_from();
    fields.tags().await?;
    let parts = Parts::new(Call::from(&header));
    let mut wide = Wide {
        fields,
        context,
        header: &header,
        part: ProduceRequest::default(),
        bytes: 0,
        skipped: None,
        parts,
    };
    wide.read_body().await?;
    let reply = wide.finish(len).await.map_err(|error| refused(&header, &error))?;
    Ok((header, reply))
}

/// A request that is being read.
struct Wide<'a, 'b> {
    fields: Fields<'a, 'b>,
    context: &'a Context,
    header: &'a RequestHeader,
    /// The batches that are not appended yet, with the fields of the request.
    part: ProduceRequest,
    /// Their size.
    bytes: usize,
    /// The size of the part's only batch, if it was too large to be read.
    skipped: Option<usize>,
    parts: Parts,
}

impl Wide<'_, '_> {
    async fn read_body(&mut self) -> Result<(), Ended> {
        let version = self.header.api_version;
        if version >= BATCHES_FROM {
            self.part.transactional_id = self.fields.string().await?;
        }
        self.part.acks = i16::from_be_bytes(self.fields.array().await?);
        self.fields.input.awaits_acks = self.part.acks != 0;
        self.part.timeout_ms = i32::from_be_bytes(self.fields.array().await?);
        for _ in 0..self.fields.count(size_of::<TopicProduceData>()).await? {
            let mut topic = TopicProduceData::default();
            if version >= BY_ID_FROM {
                topic.topic_id = self.fields.array::<16>().await?.into();
            } else {
                topic.name = self.fields.string().await?.ok_or_else(|| invalid("a topic has no name"))?;
            }
            self.part.topic_data.push(topic);
            for _ in 0..self.fields.count(size_of::<PartitionProduceData>()).await? {
                self.read_partition().await?;
            }
            self.fields.tags().await?;
        }
        if self.fields.tags().await? {
            self.part.unknown_tagged_fields.insert(KEEP_OFFSETS, Bytes::new());
        }
        // Like Kafka, this ignores bytes after the request.
        self.fields.input.skip(self.fields.left).await
    }

    async fn read_partition(&mut self) -> Result<(), Ended> {
        let index = i32::from_be_bytes(self.fields.array().await?);
        let len = self.fields.length().await?;
        // Only a buffer with a single batch can move to the spool.
        let input = &self.fields.input;
        if self.skipped.is_some() || input.is_slow() || len.is_some_and(|len| len > input.space()) {
            self.append_part().await.map_err(|error| refused(self.header, &error))?;
        }
        let records = match len {
            Some(len) => Records::Bytes(self.read_records(len).await?),
            None => Records::default(),
        };
        self.fields.tags().await?;
        if let Some(topic) = self.part.topic_data.last_mut() {
            topic.partition_data.push(PartitionProduceData {
                index,
                records,
                ..PartitionProduceData::default()
            });
        }
        Ok(())
    }

    async fn read_records(&mut self, len: usize) -> Result<Bytes, Ended> {
        self.fields.consume(len)?;
        let Fields { input, left, .. } = &mut self.fields;
        if len > self.context.memory.batch_bytes_max {
            // The engine needs the header of a refused batch.
            let header = input.copy(HEADER_SIZE).await?;
            input.skip(len - HEADER_SIZE).await?;
            self.skipped = Some(len);
            return Ok(header);
        }
        if len > input.space() {
            let further = if input.is_slow() { 0 } else { *left };
            input.reserve(len.max(ORDINARY_BYTES.min(len + further)), input.records()).await;
        }
        self.bytes += len;
        input.take(len).await
    }

    /// Appends the batches so far, and frees their buffer. The current topic continues in the next part.
    async fn append_part(&mut self) -> Result<(), RequestError> {
        if self.part.topic_data.iter().any(|topic| !topic.partition_data.is_empty()) {
            let current = self.part.topic_data.last().map(|topic| TopicProduceData {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                ..TopicProduceData::default()
            });
            let topic_data = mem::replace(&mut self.part.topic_data, Vec::from_iter(current));
            let transactional_id = self.part.transactional_id.clone();
            let part = ProduceRequest {
                topic_data,
                transactional_id,
                acks: self.part.acks,
                ..ProduceRequest::default()
            };
            self.wait_for_storage().await?;
            self.parts.append(self.context, part, self.skipped.take()).await?;
        }
        self.fields.input.release();
        Ok(())
    }

    async fn wait_for_storage(&mut self) -> Result<(), RequestError> {
        self.context.broker_handle.appender().ready(mem::take(&mut self.bytes)).await;
        // A broker can lose its cluster while a request arrives.
        find_api(self.context, self.header).map(drop)
    }

    /// Appends the last part, and counts the request against the client's quota.
    async fn finish(mut self, len: usize) -> Result<Reply, RequestError> {
        self.wait_for_storage().await?;
        let Self { context, header, part, skipped, mut parts, .. } = self;
        if part.unknown_tagged_fields.get(KEEP_OFFSETS).is_some() && skipped.is_none() {
            return throttle::start(context, header, len, |context| parts.copy(context, &part));
        }
        let acks = part.acks;
        parts.append(context, part, skipped).await?;
        throttle::start(context, header, len, |_| parts.reply(context, acks))
    }
}

/// Reads the fields of a frame as they arrive.
struct Fields<'a, 'b> {
    input: &'a mut Input<'b>,
    /// The number of bytes to the end of the frame.
    left: usize,
    is_flexible: bool,
    /// The memory for the names and for the outcomes of partitions, and its limit.
    memory: usize,
    memory_max: usize,
}

impl Fields<'_, '_> {
    /// Reads the header up to its tagged fields.
    async fn header(&mut self) -> Result<RequestHeader, Ended> {
        Ok(RequestHeader {
            api_key: ApiKey(i16::from_be_bytes(self.array().await?)),
            api_version: i16::from_be_bytes(self.array().await?),
            correlation_id: i32::from_be_bytes(self.array().await?),
            client_id: self.string().await?,
            unknown_tagged_fields: TaggedFields::default(),
        })
    }

    async fn array<const N: usize>(&mut self) -> Result<[u8; N], Ended> {
        self.consume(N)?;
        let mut array = [0; N];
        array.copy_from_slice(&self.input.peek(N).await?[..N]);
        self.input.advance(N);
        Ok(array)
    }

    async fn varint(&mut self) -> Result<usize, Ended> {
        let mut number = 0_u64;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array().await?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return usize::try_from(number).map_err(|_| invalid("a number is too large"));
            }
        }
        Err(invalid("a number is too long"))
    }

    /// The length of bytes or of an array. `None` means null.
    async fn length(&mut self) -> Result<Option<usize>, Ended> {
        if self.is_flexible {
            return Ok(self.varint().await?.checked_sub(1));
        }
        nullable(i32::from_be_bytes(self.array().await?))
    }

    /// The length of an array whose elements each take `element_bytes` of memory.
    async fn count(&mut self, element_bytes: usize) -> Result<usize, Ended> {
        let count = self.length().await?.ok_or_else(|| invalid("an array is null"))?;
        self.charge(count.saturating_mul(element_bytes))?;
        Ok(count)
    }

    async fn string(&mut self) -> Result<Option<Str>, Ended> {
        let len = match self.is_flexible {
            true => self.length().await?,
            false => nullable(i16::from_be_bytes(self.array().await?).into())?,
        };
        let Some(len) = len else { return Ok(None) };
        if len > i16::MAX as usize {
            return Err(invalid("a string is too long"));
        }
        self.consume(len)?;
        self.charge(len)?;
        Ok(Some(Str::from(&*String::from_utf8_lossy(&self.input.copy(len).await?))))
    }

    /// Skips the tagged fields. Returns whether they have [`KEEP_OFFSETS`].
    async fn tags(&mut self) -> Result<bool, Ended> {
        let mut keeps_offsets = false;
        for _ in 0..if self.is_flexible { self.varint().await? } else { 0 } {
            keeps_offsets |= self.varint().await? == KEEP_OFFSETS as usize;
            let len = self.varint().await?;
            self.consume(len)?;
            self.input.skip(len).await?;
        }
        Ok(keeps_offsets)
    }

    fn consume(&mut self, len: usize) -> Result<(), Ended> {
        self.left = self.left.checked_sub(len).ok_or_else(|| invalid("a field ends after the frame"))?;
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), Ended> {
        let steps_before = self.memory / MEMORY_STEP;
        self.memory = self.memory.saturating_add(bytes);
        if self.memory > self.memory_max {
            return Err(invalid("it has more topics and partitions than memory.budget allows"));
        }
        let more = (self.memory / MEMORY_STEP - steps_before) * MEMORY_STEP;
        if more > 0 && !self.input.try_hold(more) {
            let what = "too little memory is free for the partitions of a Produce request, so the client must send it again (memory.budget)";
            return Err(Ended::misbehaved("a wide request", what));
        }
        Ok(())
    }
}

fn nullable(length: i32) -> Result<Option<usize>, Ended> {
    if length < -1 { Err(invalid("a length is negative")) } else { Ok(usize::try_from(length).ok()) }
}

fn invalid(why: &str) -> Ended {
    Ended::misbehaved("Produce", format!("the client sent an invalid Produce request: {why}"))
}

//! Converts records from producers before they are appended: messages of formats 0 and 1 become a batch, and
//! a batch gets the codec of its topic. Compacted topics decompress batches to check their keys, topics with a schedule
//! to be sure that they can pass the records on, and all topics to fill in a greatest timestamp that the producer has left out.
//! The same worker then validates the schemas of the records.

use std::sync::Arc;

use bytes::Bytes;
use ottla_engine::Topic;
use ottla_protocol::{Records, messages::produce::PartitionProduceData};
use ottla_records::{
    BatchError, BatchHeader, Compression, Level, ProduceLimits, RecordBatch, TimestampType,
    convert::{
        BatchFilter, ConvertError, check_all_records, is_compressed, is_message_set, recompress_produced,
        upgrade, usual_memory, usual_recompression_memory,
    },
};

use super::{
    BATCHES_FROM,
    validate::{self, Verdicts},
};
use crate::{
    context::{Call, Context},
    conversion::{Input, Room, Unconverted},
};

/// The conversion that the records of a partition need.
#[derive(Clone, Copy, Debug)]
pub(super) enum Conversion {
    /// Messages of format 0 or 1 become a batch, with the codec of the topic if it has one.
    Upgrade(Option<Level>),
    /// A batch gets the codec of the topic.
    Recompress(Level),
    /// A compressed batch keeps its codec, if all its records are valid. It gets their greatest timestamp.
    Check,
    /// A batch stays as it is, and needs the worker only for its schemas.
    Validate,
}

impl Conversion {
    /// Finds out which conversion the records need to become a batch with the topic's codec. `None` if they
    /// are one already, or if the append will refuse them anyway.
    pub(super) fn needed(call: Call, topic: &Topic, partition: &PartitionProduceData) -> Option<Self> {
        let Records::Bytes(records) = &partition.records else { return None };
        if topic.check_writable().is_err() || topic.partition(partition.index).is_none() {
            return None;
        }
        let codec = topic.settings.compression;
        if call.version < BATCHES_FROM && is_message_set(records) {
            return Some(Self::Upgrade(codec));
        }
        let header = BatchHeader::parse(records).ok()?;
        let current = header.compression().ok()?;
        let lacks_time =
            header.lacks_max_timestamp() && topic.settings.timestamp_type == TimestampType::CreateTime;
        let must_read =
            topic.settings.compaction.is_some() || topic.settings.schedule_target.is_some() || lacks_time;
        let check = (must_read && current != Compression::None).then_some(Self::Check);
        codec.filter(|codec| codec.compression() != current).map(Self::Recompress).or(check)
    }

    /// Converts the records. Returns the batch, its records with wrong schemas, and the memory that it holds.
    pub(super) async fn run(
        self,
        context: &Context,
        topic: &Arc<Topic>,
        records: &Bytes,
        limits: &ProduceLimits,
    ) -> Result<(Bytes, Verdicts, Room), Unconverted> {
        let size = records.len();
        let compressed = match self {
            Self::Upgrade(_) => is_compressed(records),
            Self::Recompress(_) | Self::Check | Self::Validate => true,
        };
        // A conversion takes long, so this checks the size first. Uncompressed messages may be smaller as a
        // batch.
        if compressed && size > limits.size_max {
            let error = BatchError::TooLarge { size, size_max: limits.size_max };
            return Err(ConvertError::from(error).into());
        }
        // Validation blocks, so it needs a worker even for a few uncompressed messages.
        let validated = context.broker().validator(topic).map(|_| (context.broker().clone(), topic.clone()));
        let codec_memory = match self {
            Self::Upgrade(Some(level)) | Self::Recompress(level) => {
                Some(usual_recompression_memory(level, size))
            }
            Self::Upgrade(None) => (compressed || validated.is_some()).then(|| usual_memory(size)),
            // It usually makes no new batch.
            Self::Check | Self::Validate => Some(usual_memory(0)),
        };
        let (records, limits) = (records.clone(), *limits);
        let mut permit = context.conversions.permit().await;
        let input = Input { size, codec_memory, loaded: 0 };
        let decoding_max =
            topic.settings.schedule_target.as_ref().map(|_| context.broker().schedule_decoding_bytes());
        let convert = move |room: usize| {
            let batch = self.convert(&records, &limits, room)?;
            if let Some(bytes) = decoding_max {
                BatchFilter::new(room.min(bytes))
                    .for_each(&RecordBatch::parse(batch.clone())?, &mut |_| ())?;
            }
            let Some(validator) = validated.as_ref().and_then(|(broker, topic)| broker.validator(topic))
            else {
                return Ok((batch, Vec::new()));
            };
            let copied = if batch.as_ptr() == records.as_ptr() { 0 } else { batch.len() };
            let verdicts = validate::verdicts(validator, &batch, &limits, room.saturating_sub(copied))?;
            Ok((batch, verdicts))
        };
        let ((batch, verdicts), mut room) = permit.convert(input, convert).await?;
        room.shrink(batch.len());
        Ok((batch, verdicts, room))
    }

    fn convert(self, records: &Bytes, limits: &ProduceLimits, room: usize) -> Result<Bytes, ConvertError> {
        let codec = match self {
            Self::Recompress(level) => return recompress_produced(records, level, limits, room),
            Self::Upgrade(codec) => codec,
            Self::Check => return check_all_records(records, limits, room),
            Self::Validate => return Ok(records.clone()),
        };
        let batch = upgrade(records, room)?;

        // The size of the batch only counts once it has its final codec.
        let limits = ProduceLimits { size_max: usize::MAX, ..*limits };
        let room = room.saturating_sub(batch.len());
        if limits.key_required {
            check_all_records(&batch, &limits, room)?;
        }
        codec.map_or(Ok(batch.clone()), |level| recompress_produced(&batch, level, &limits, room))
    }
}

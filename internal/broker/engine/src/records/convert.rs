//! Prepares a batch on a worker. This is the only place that applies a topic's codec.

use std::ops::ControlFlow;

use bytes::Bytes;
use ottla_budget::{DECODER_BYTES, HEADROOM_BYTES, INLINE_BYTES, JobMemory, RecordWorkers, Worker};
use ottla_records::{
    BatchError, BatchHeader, Checked, Compression, ConvertError, Level, ProduceLimits, Record, TimestampType,
    batch::HEADER_SIZE,
    check_produced,
    convert::{is_compressed, is_message_set, usual_memory, usual_recompression_memory},
};

use super::{error::WriteError, origin::CodecRule};
use crate::{
    records::schemas::{ValidationError, Validator},
    settings::EffectiveTopicSettings,
};

/// The validation of a batch ends after this many invalid records.
const INVALID_MAX: usize = 100;
/// The broker's own batches up to this size use the reserve for small jobs, so that long jobs do not delay MQTT. Their results
/// are hardly larger than the input, which the caller counts.
const SMALL_BYTES: usize = 256 << 10;
/// These codecs are tried on a batch that is too large. More consumers can read gzip.
const FALLBACK_CODECS: [Compression; 2] = [Compression::Gzip, Compression::Zstd];

type Converted = (Bytes, Checked);

/// A batch or a set of old messages, with the rules of its topic.
pub(super) struct Conversion {
    pub(super) input: Bytes,
    pub(super) settings: EffectiveTopicSettings,
    pub(super) limits: ProduceLimits,
    pub(super) rule: CodecRule,
    pub(super) validator: Option<Validator>,
    /// The largest batch that the topic's schedule can deliver.
    pub(super) target_bytes_max: usize,
}

/// Whether compressed records are checked one by one. Compaction and schedules rely on them, and retention needs their greatest timestamp.
#[inline]
pub(super) fn must_check_compressed(settings: &EffectiveTopicSettings, header: &BatchHeader) -> bool {
    let lacks_time = header.lacks_max_timestamp() && settings.timestamp_type == TimestampType::CreateTime;
    settings.compaction.is_some() || settings.schedule_target.is_some() || lacks_time
}

impl Conversion {
    /// Returns the batch to store, and the memory that it holds.
    pub(super) async fn run(
        mut self: Box<Self>,
        workers: &RecordWorkers,
    ) -> Result<(Converted, Option<Box<JobMemory>>), WriteError> {
        let size = self.input.len();
        let size_max = self.limits.size_max;
        let is_old = is_message_set(&self.input);
        let is_plain_old = is_old && !is_compressed(&self.input);
        // Uncompressed messages may be smaller as a batch.
        if self.rule == CodecRule::Required && !is_plain_old && size > size_max {
            return Err(BatchError::TooLarge { size, size_max }.into());
        }
        if is_plain_old
            && size <= INLINE_BYTES
            && self.settings.compression.is_none()
            && self.validator.is_none()
        {
            return Ok((self.convert(&mut Worker::inline())?, None));
        }
        let usual = self.usual_bytes().min(workers.limits().ordinary);
        let input_at = self.input.as_ptr().addr();
        let is_small = self.rule != CodecRule::Required && size <= SMALL_BYTES;
        let job = move |worker: &mut Worker| self.convert(worker);
        if is_small {
            return Ok((workers.run(usual.min(workers.limits().small), job).await?, None));
        }
        let (converted, mut memory) = workers.run_and_keep(usual, job).await?;
        memory.shrink(if converted.0.as_ptr().addr() == input_at { 0 } else { converted.0.len() });
        Ok((converted, Some(memory.into())))
    }

    fn usual_bytes(&self) -> usize {
        let size = self.input.len();
        let header = BatchHeader::parse(&self.input).ok();
        let codec = header.and_then(|it| it.compression().ok());
        let for_decoder = if codec == Some(Compression::Zstd) { DECODER_BYTES } else { 0 };
        let for_payloads = self
            .validator
            .as_ref()
            .map_or(0, |it| it.memory_for(size / header.map_or(1, |it| it.record_count.max(1) as usize)));
        for_decoder
            + for_payloads
            + match self.settings.compression.filter(|it| Some(it.compression()) != codec) {
                Some(level) => usual_recompression_memory(level, size),
                None => usual_memory(size),
            }
    }

    fn convert(&mut self, worker: &mut Worker) -> Result<Converted, WriteError> {
        // The size of a batch that the broker has built counts only with its final codec.
        let any_size = ProduceLimits { size_max: usize::MAX, ..self.limits };
        let batch = match self.rule {
            CodecRule::Required if is_message_set(&self.input) => {
                let upgraded = worker.upgrade(&self.input)?;
                self.require_codec(worker, &upgraded, &any_size)?
            }
            CodecRule::Required => self.require_codec(worker, &self.input, &self.limits)?,
            CodecRule::Preferred | CodecRule::AnyThatFits => self.prefer_codec(worker, &any_size)?,
        };
        self.check_each_record(worker, &batch)?;
        let checked = check_produced(&batch, &self.limits)?;
        Ok((batch, checked))
    }

    /// Gives a producer's batch the topic's codec.
    fn require_codec(
        &self,
        worker: &mut Worker,
        batch: &Bytes,
        limits: &ProduceLimits,
    ) -> Result<Bytes, ConvertError> {
        let header = BatchHeader::parse(batch)?;
        let codec = header.compression()?;
        match self.settings.compression.filter(|level| level.compression() != codec) {
            Some(level) => worker.recompress_produced(batch, level, limits),
            None if codec != Compression::None && must_check_compressed(&self.settings, &header) => {
                worker.check_all_records(batch, limits)
            }
            None => Ok(batch.clone()),
        }
    }

    /// Compresses a batch that the broker has built, with the first codec whose result fits. Otherwise the batch stays as it is.
    fn prefer_codec(&self, worker: &mut Worker, limits: &ProduceLimits) -> Result<Bytes, ConvertError> {
        let size = self.input.len();
        // No reader could decompress such a record.
        if size > worker.record_bytes_max() + HEADROOM_BYTES {
            return Ok(self.input.clone());
        }
        let size_max = self.limits.size_max.min(size.max(self.settings.max_message_bytes as usize));
        let fallbacks = FALLBACK_CODECS.into_iter().filter(|_| size > size_max).map(Level::from);
        let of_topic = self.settings.compression.filter(|level| level.compression() != Compression::None);
        for level in of_topic.into_iter().chain(fallbacks) {
            match worker.recompress_produced(&self.input, level, limits) {
                Ok(compressed) if compressed.len() <= size_max => return Ok(compressed),
                Ok(compressed) => worker.give_back(compressed.len()),
                Err(ConvertError::Memory) if !worker.is_last_attempt() => return Err(ConvertError::Memory),
                // The caller's check finds the faults of the batch itself.
                Err(_) => {}
            }
        }
        Ok(self.input.clone())
    }

    /// Opens each record of a topic with schemas or a schedule, and checks its size, its schemas and its due time.
    fn check_each_record(&mut self, worker: &mut Worker, batch: &Bytes) -> Result<(), WriteError> {
        let Some(validator) = &mut self.validator else { return Ok(()) };
        let memory = if worker.is_last_attempt() { usize::MAX } else { worker.bytes_left() };
        let mut index = 0;
        let mut invalid = Vec::new();
        let mut failure = None;
        let limit = self.target_bytes_max;
        worker.read_produced(batch, &self.limits, &mut |record| {
            failure = match record.map(|record| (record, size_alone(record))) {
                Err(error) => Some(WriteError::TooLargeToOpen { index, budget_bytes: error.budget_bytes }),
                // If the compressed batch fits, the delivery compresses the record too.
                Ok((_, bytes)) if bytes.min(batch.len()) > limit => {
                    Some(WriteError::TooLargeForTarget { bytes, limit })
                }
                Ok((_, bytes)) if validator.memory_for(bytes) > memory => Some(WriteError::NoMemory),
                Ok((record, _)) => match validator.check(record) {
                    Ok(()) => None,
                    Err(ValidationError::Invalid(why)) => {
                        invalid.push((index, why));
                        None
                    }
                    Err(error) => Some(WriteError::CannotValidate(error.to_string())),
                },
            };
            index += 1;
            if failure.is_some() || invalid.len() == INVALID_MAX {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        // One invalid record decides, whatever the later ones are.
        if invalid.is_empty() {
            failure.map_or(Ok(()), Err)
        } else {
            Err(WriteError::InvalidRecords(invalid))
        }
    }
}

/// The size of an uncompressed batch with only this record. `BatchBuilder::would_be_size` would need a list of the headers, which
/// can take 16 times the record's memory.
fn size_alone(record: &Record<'_>) -> usize {
    let number = |value: usize| (2 * value + 1).ilog2() as usize / 7 + 1;
    let field = |bytes: Option<&[u8]>| bytes.map_or(1, |it| number(it.len()) + it.len());
    let headers: usize = record.headers.clone().map(|it| field(Some(it.key)) + field(it.value)).sum();
    // The attributes and the two deltas take a byte each.
    let body = 3 + field(record.key) + field(record.value) + number(record.headers.len()) + headers;
    HEADER_SIZE + number(body) + body
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, NewHeader, NewRecord, RecordBatch};

    use super::*;

    #[test]
    fn the_size_of_a_record_alone_agrees_with_the_builder() {
        let bytes = [0; 8200];
        for (length, headers) in (0..70).chain(8180..8200).flat_map(|it| [(it, 0), (it, 1), (it, 64)]) {
            let value = Some(&bytes[..length]);
            let headers = vec![NewHeader { key: "k", value }; headers];
            let mut builder = BatchBuilder::new();
            builder.push(&NewRecord { value, headers: &headers, ..NewRecord::default() }).unwrap();
            let batch = RecordBatch::parse(builder.build().unwrap()).unwrap();
            let record = batch.records().unwrap().next().unwrap().unwrap();
            assert_eq!(size_alone(&record), batch.header().length);
        }
    }
}

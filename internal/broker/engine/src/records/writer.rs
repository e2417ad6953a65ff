//! Checks a batch by the rules of its topic and its origin. Most batches need no worker, and pass without a copy or a wait.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use ottla_budget::{INLINE_BYTES, JobMemory, RecordWorkers};
use ottla_records::{
    BatchError, BatchHeader, Checked, Compression, ProduceLimits, RecordBatch, TimestampMs, TimestampType,
    check_produced, check_produced_with, convert::is_message_set, copied::check_copied,
};
use ottla_registry::Registry;
use ottla_storage::{Log, Produced, Stamp};

use super::{
    convert::{Conversion, must_check_compressed},
    error::WriteError,
    origin::{Checks, CodecRule, Origin},
};
use crate::{
    Catalog, Controller, Env, Topic, WaitingRecords, metadata::topics::Order, records::schemas::Validator,
};

/// Prepares the batches of all writers.
pub struct RecordWriter {
    pub(crate) env: Arc<Env>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) controller: Arc<Controller>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) waiting: Arc<WaitingRecords>,
    pub(crate) workers: RecordWorkers,
    /// The ordered topics and views that an undelete fills. It copies both logs, so they may take batches without view batches.
    pub(crate) undeleting: parking_lot::Mutex<Vec<ottla_records::TopicId>>,
}

/// A batch that its partition accepts. It may hold memory of the workers, so its owner may wait only for the storage.
#[derive(Debug)]
pub struct PreparedBatch<'a> {
    pub(super) topic: &'a Topic,
    pub(super) partition: i32,
    pub(super) log: &'a Arc<dyn Log>,
    pub(super) produced: Produced,
    pub(super) _memory: Option<Box<JobMemory>>,
}

impl RecordWriter {
    /// Checks a batch, and gives it the topic's codec. This waits only if the batch needs a worker, or takes the topic over
    /// from a mirror. To keep a client's order, the caller appends the result before it prepares the next batch.
    pub async fn prepare<'a>(
        &self,
        topic: &'a Topic,
        partition: i32,
        input: &Bytes,
        origin: Origin,
    ) -> Result<PreparedBatch<'a>, WriteError> {
        if self.takes_over_from_mirror(topic, origin) {
            Box::pin(self.take_over(topic, partition, input, origin)).await?;
        }
        let checks = match (self.prepare_inline(topic, partition, input, origin), origin.checks()) {
            (Err(WriteError::NeedsWorker), Some(checks)) => checks,
            (prepared, _) => return prepared,
        };
        let log = topic.writable_log(partition, origin)?;
        let conversion = Box::new(Conversion {
            input: input.clone(),
            settings: topic.settings.clone(),
            limits: self.limits_for(topic, checks),
            rule: checks.codec,
            validator: self.validator(topic).filter(|_| checks.records),
            target_bytes_max: self.target_bytes_max(topic),
        });
        let ((batch, checked), memory) =
            conversion.run(&self.workers).await.map_err(|error| self.explain(topic, error))?;
        Ok(PreparedBatch {
            topic,
            partition,
            log,
            produced: stamped(topic, batch, &checked),
            _memory: memory,
        })
    }

    /// Like [`prepare`](Self::prepare), but returns [`WriteError::NeedsWorker`] instead of waiting. `prepare` repeats these
    /// checks, because the topic, the known schemas or the size of the schedules may have changed meanwhile.
    pub fn try_prepare<'a>(
        &self,
        topic: &'a Topic,
        partition: i32,
        input: &Bytes,
        origin: Origin,
    ) -> Result<PreparedBatch<'a>, WriteError> {
        if self.takes_over_from_mirror(topic, origin) {
            return Err(WriteError::NeedsWorker);
        }
        self.prepare_inline(topic, partition, input, origin)
    }

    #[inline]
    fn takes_over_from_mirror(&self, topic: &Topic, origin: Origin) -> bool {
        self.controller.may_be_mirror_target(topic) && !matches!(origin, Origin::Mirror { .. })
    }

    /// Opens the target of a mirror to other writers, unless the batch is refused anyway.
    async fn take_over(
        &self,
        topic: &Topic,
        partition: i32,
        input: &Bytes,
        origin: Origin,
    ) -> Result<(), WriteError> {
        match self.prepare_inline(topic, partition, input, origin) {
            Ok(_) | Err(WriteError::NeedsWorker) => {}
            Err(error) => return Err(error),
        }
        let outcome = self.controller.take_over_from_mirror(topic.id).await;
        outcome.map_err(|error| {
            WriteError::CannotValidate(format!("the topic is still the target of a mirror: {error}"))
        })
    }

    #[inline]
    fn prepare_inline<'a>(
        &self,
        topic: &'a Topic,
        partition: i32,
        input: &Bytes,
        origin: Origin,
    ) -> Result<PreparedBatch<'a>, WriteError> {
        let log = topic.writable_log(partition, origin)?;
        let Some(checks) = origin.checks() else {
            if topic.has_partner() && !self.undeleting.lock().contains(&topic.id) {
                topic.check_takes_records()?;
                return Err(WriteError::CopyToOrdered);
            }
            return Ok(PreparedBatch {
                topic,
                partition,
                log,
                produced: unchanged(input, origin)?,
                _memory: None,
            });
        };
        if topic.settings.schedule_target.is_some() && self.waiting.is_full() {
            return Err(WriteError::SchedulesFull);
        }
        let limits = self.limits_for(topic, checks);
        if needs_codec(topic, input, origin)
            || (checks.codec == CodecRule::AnyThatFits && input.len() > limits.size_max)
        {
            return Err(WriteError::NeedsWorker);
        }
        let checked = if checks.records && may_validate(topic) {
            self.check_with_ids(topic, input, &limits).ok_or(WriteError::NeedsWorker)?
        } else {
            check_produced(input, &limits)
        };
        let checked = checked.map_err(|error| self.explain(topic, error.into()))?;
        Ok(PreparedBatch {
            topic,
            partition,
            log,
            produced: stamped(topic, input.clone(), &checked),
            _memory: None,
        })
    }

    /// The limits for a batch that a producer sends now.
    pub fn limits(&self, topic: &Topic) -> ProduceLimits {
        Origin::Producer.checks().map(|checks| self.limits_for(topic, checks)).unwrap_or_default()
    }

    /// The size of a topic's largest batch for which the broker and its storage have memory.
    pub fn batch_bytes_max(&self, topic: &Topic) -> usize {
        let in_storage = u32::try_from(self.env.ownership.peers().batch_bytes_max()).unwrap_or(u32::MAX);
        topic.given.largest_batch_in(self.env.settings().batch_bytes_max.min(in_storage)) as usize
    }

    /// Checks that the topic's schedule, if it has one, can deliver an uncompressed batch of this size.
    pub fn check_deliverable(&self, topic: &Topic, bytes: usize) -> Result<(), WriteError> {
        // Every budget allows small batches, which saves them the lookup.
        let limit = if bytes <= INLINE_BYTES { bytes } else { self.target_bytes_max(topic) };
        if bytes <= limit { Ok(()) } else { Err(WriteError::TooLargeForTarget { bytes, limit }) }
    }

    /// `None` if the topic takes any record.
    #[inline]
    pub fn validator(&self, topic: &Topic) -> Option<Validator> {
        if may_validate(topic) {
            Validator::new(&self.env, &self.registry, topic, self.target(topic).as_deref())
        } else {
            None
        }
    }

    #[inline]
    fn limits_for(&self, topic: &Topic, checks: Checks) -> ProduceLimits {
        let settings = &topic.settings;
        let key_required = checks.keys && settings.compaction.is_some();
        let mut limits = ProduceLimits { key_required, ..ProduceLimits::default() };
        if checks.size {
            limits.size_max = settings.max_message_bytes as usize;
        }
        if checks.codec == CodecRule::AnyThatFits {
            limits.size_max = limits.size_max.min(self.batch_bytes_max(topic));
        }
        if checks.times && settings.timestamp_type == TimestampType::CreateTime {
            let now = self.env.clock.wall();
            limits.earliest = TimestampMs(now.0.saturating_sub(settings.timestamp_before_max_ms));
            limits.latest = TimestampMs(now.0.saturating_add(settings.timestamp_after_max_ms));
        }
        limits
    }

    /// Checks a batch and its schema ids in one pass. `None` if a worker must decide.
    #[inline(never)]
    fn check_with_ids(
        &self,
        topic: &Topic,
        batch: &[u8],
        limits: &ProduceLimits,
    ) -> Option<Result<Checked, BatchError>> {
        let Some(mut validator) = self.validator(topic) else { return Some(check_produced(batch, limits)) };
        let is_compressed =
            BatchHeader::parse(batch).is_ok_and(|it| it.compression() != Ok(Compression::None));
        if is_compressed || validator.reads_payloads() || self.check_deliverable(topic, batch.len()).is_err()
        {
            return None;
        }
        let mut are_known = true;
        let checked =
            check_produced_with(batch, limits, |record| are_known = are_known && validator.knows_ids(record));
        (are_known || checked.is_err()).then_some(checked)
    }

    fn target(&self, topic: &Topic) -> Option<Arc<Topic>> {
        topic.settings.schedule_target.as_ref().and_then(|name| self.catalog.topics().named(name).cloned())
    }

    /// The largest batch that the topic's schedule can deliver. A missing target may get any settings, so it sets no limit.
    fn target_bytes_max(&self, topic: &Topic) -> usize {
        self.target(topic).map_or(usize::MAX, |target| self.batch_bytes_max(&target))
    }

    /// Blames the budget for a large batch if a higher `max.message.bytes` would not help.
    #[cold]
    fn explain(&self, topic: &Topic, error: WriteError) -> WriteError {
        let limit = self.batch_bytes_max(topic);
        match error {
            WriteError::Batch(BatchError::TooLarge { size, .. }) if size > limit => {
                WriteError::TooLargeForBudget { bytes: size, limit }
            }
            error => error,
        }
    }
}

impl fmt::Debug for RecordWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordWriter").finish_non_exhaustive()
    }
}

impl PreparedBatch<'_> {
    /// The bytes that the storage will get.
    pub fn size(&self) -> usize {
        self.produced.bytes.len()
    }
}

impl Topic {
    /// Checks that clients can write to the topic.
    ///
    /// # Errors
    /// If it is internal or a view.
    #[inline]
    pub fn check_takes_records(&self) -> Result<(), WriteError> {
        match &self.order {
            _ if self.is_internal => Err(WriteError::Internal),
            Order::View => Err(WriteError::View(self.given.viewed_name().unwrap_or_default().into())),
            Order::Topic(view) if view.get().is_none() => Err(WriteError::ViewMissing),
            _ => Ok(()),
        }
    }

    /// Whether it is an ordered topic or a view.
    #[inline]
    pub fn has_partner(&self) -> bool {
        !matches!(self.order, Order::None)
    }

    /// The log of a partition, if it takes batches of this origin.
    #[inline]
    pub fn writable_log(&self, partition: i32, origin: Origin) -> Result<&Arc<dyn Log>, WriteError> {
        match origin {
            Origin::Journal => {}
            // The writer knows whether an undelete fills the topic.
            Origin::Mirror { .. } if self.has_partner() => {}
            _ => self.check_takes_records()?,
        }
        let Some(log) = self.partition(partition) else {
            return Err(WriteError::UnknownPartition(partition));
        };
        Ok(log)
    }
}

#[inline]
fn may_validate(topic: &Topic) -> bool {
    topic.settings.validation.is_some() || topic.settings.schedule_target.is_some()
}

/// Whether the input needs another format or codec, or must be decompressed. A malformed header is refused without that.
fn needs_codec(topic: &Topic, input: &[u8], origin: Origin) -> bool {
    let Ok(header) = BatchHeader::parse(input) else {
        return matches!(origin, Origin::OldProducer) && is_message_set(input);
    };
    let is_other = |codec| topic.settings.compression.is_some_and(|level| level.compression() != codec);
    header.compression().is_ok_and(|codec| {
        is_other(codec) || (codec != Compression::None && must_check_compressed(&topic.settings, &header))
    })
}

#[inline]
fn stamped(topic: &Topic, bytes: Bytes, checked: &Checked) -> Produced {
    let stamp = match topic.settings.timestamp_type {
        // The append sets the time.
        TimestampType::AppendTime => Stamp::AppendTime(TimestampMs::NONE),
        TimestampType::CreateTime if checked.max_timestamp_differs() => {
            Stamp::MaxTimestamp(checked.max_timestamp)
        }
        TimestampType::CreateTime => Stamp::Keep,
    };
    Produced { bytes, header: checked.header, stamp, order_view: topic.order_view() }
}

#[inline(never)]
fn unchanged(input: &Bytes, origin: Origin) -> Result<Produced, BatchError> {
    let batch = RecordBatch::parse(input.clone())?;
    let stamp = match origin {
        // An undelete appends behind other records. Its sequence numbers prevent duplicates, as offsets do for a mirror.
        Origin::Mirror { .. } if batch.header().has_sequence() => {
            check_copied(&batch).map(|()| Stamp::Keep)?
        }
        Origin::Mirror { is_first } => check_copied(&batch).map(|()| Stamp::Copy { is_first })?,
        _ => Stamp::Keep,
    };
    Ok(Produced { header: *batch.header(), bytes: batch.into_bytes(), stamp, order_view: None })
}

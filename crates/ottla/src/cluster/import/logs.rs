//! Copies the batches that the cluster lacks.
//!
//! An earlier copy of a log stays only if the source still has the same batches, from its log start to the end of the copy.
//! Any other log is copied from its start.

use ottla_records::{BatchHeader, LogId, Offset};
use ottla_storage::{Clock, ProducerEntry, TopicRow};
use ottla_storage_cluster::{ImportedLog, format::EarlierCopy};
use ottla_storage_tools::offline::{StoredBatch, StoredData};

use super::{PROGRESS_INTERVAL, Result, copier::Copier, counted, say};

/// A log of the source, and its place in the cluster.
pub(super) struct Partition {
    pub(super) name: String,
    pub(super) from: LogId,
    pub(super) to: LogId,
    pub(super) kept: Option<EarlierCopy>,
}

/// Where a copy ends.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Until {
    /// After the last batch with records, because no segment but the last may end with an empty batch.
    LastRecord,
    End,
}

impl Copier<'_> {
    /// Leaves the cluster with the source's topics, and with the copies that can stay. Returns the partitions of each topic.
    pub(super) fn prepare_logs(&self) -> Result<Vec<Vec<Partition>>> {
        let logs = self.match_topics()?;
        let mut earlier = self.runtime.block_on(self.import.earlier_copies())?;
        let mut topics = Vec::new();
        for topic in &self.source.topics {
            let mut partitions = Vec::new();
            for (index, (&from, &to)) in topic.logs.iter().zip(&logs[&topic.id]).enumerate() {
                let kept = match earlier.remove(&to) {
                    Some(copy) if can_continue(&copy, self.source, from)? => Some(copy),
                    _ => None,
                };
                partitions.push(Partition { name: format!("{}-{index}", topic.name), from, to, kept });
            }
            topics.push(partitions);
        }
        let ends = Vec::from_iter(topics.iter().flatten().map(|it| (it.to, it.kept_end())));
        self.runtime.block_on(self.import.rewind(&ends))?;
        Ok(topics)
    }

    /// Calls `copy` for each partition, and prints a line for each topic.
    pub(super) fn copy_topics(
        &mut self,
        partitions: &[Vec<Partition>],
        copy: &mut dyn FnMut(&mut Self, &TopicRow, &Partition) -> Result,
    ) -> Result {
        let topics = &self.source.topics;
        for (done, (topic, partitions)) in topics.iter().zip(partitions).enumerate() {
            let before = self.bytes;
            partitions.iter().try_for_each(|partition| copy(self, topic, partition))?;
            say(&format!(
                "[{}/{}] {}: {}, {} bytes",
                done + 1,
                topics.len(),
                topic.name,
                counted(partitions.len(), "partition"),
                self.bytes - before
            ));
        }
        Ok(())
    }

    /// Appends the batches that follow the kept copy.
    pub(super) fn append_rest(
        &mut self,
        partition: &Partition,
        log: &mut ImportedLog,
        until: Until,
    ) -> Result {
        let source = self.source;
        let mut empty = Vec::new();
        source.read_log_from(partition.from, partition.kept_end(), &mut |batch| -> Result {
            if until == Until::LastRecord && batch.header.record_count == 0 {
                let StoredBatch { header, bytes, begins_segment, is_cleaned } = batch;
                empty.push((header, bytes.to_vec(), begins_segment, is_cleaned));
                return Ok(());
            }
            for (header, bytes, begins_segment, is_cleaned) in empty.drain(..) {
                self.append(log, StoredBatch { header, bytes: &bytes, begins_segment, is_cleaned })?;
            }
            self.append(log, batch)?;
            self.report(partition, &batch.header);
            Ok(())
        })
    }

    fn append(&mut self, log: &mut ImportedLog, batch: StoredBatch<'_>) -> Result {
        if batch.begins_segment {
            log.roll();
        }
        self.bytes += batch.bytes.len() as u64;
        Ok(self.runtime.block_on(self.import.append(log, &batch.header, batch.bytes, batch.is_cleaned))?)
    }

    fn report(&mut self, partition: &Partition, header: &BatchHeader) {
        if self.clock.monotonic() >= self.reported_at + PROGRESS_INTERVAL {
            self.reported_at = self.clock.monotonic();
            say(&format!(
                "{}: at offset {}; {} MiB in all",
                partition.name,
                header.base_offset,
                self.bytes >> 20
            ));
        }
    }
}

impl Partition {
    /// The cluster's log, which ends with the kept copy.
    pub(super) fn open(&self, source: &StoredData, producers: Vec<ProducerEntry>) -> ImportedLog {
        let mut log =
            ImportedLog::new(self.to, source.log_start(self.from), source.epochs(self.from), producers);
        self.kept.iter().for_each(|copy| log.resume(copy));
        log
    }

    fn kept_end(&self) -> Offset {
        self.kept.as_ref().map_or(Offset::ZERO, |copy| copy.offsets.end)
    }
}

fn can_continue(copy: &EarlierCopy, source: &StoredData, log: LogId) -> Result<bool> {
    let start = source.log_start(log);
    // A transaction that has lost its first records begins later in a new copy, or is missing there.
    if start < copy.offsets.start || copy.open.iter().any(|open| open.first < start) {
        return Ok(false);
    }
    let found = source.fingerprints(log, copy.offsets.end)?;
    Ok(found.first().is_some_and(|whole| copy.fingerprints.contains(whole)))
}

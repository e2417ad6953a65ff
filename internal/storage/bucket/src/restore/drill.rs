//! Opens all topics of a restore point, and reads every record. Like `topic`, it is a takeover without a claim.
//!
//! The segments stay in the bucket. A download could fill the disk of the running broker, and tiered topics may fit on no disk.

use std::{path::Path, sync::Arc};

use ottla_budget::block_thread_on;
use ottla_records::{BatchHeader, Offset, TimestampMs};
use ottla_storage::{Log, LogSettings, ReadRequest, Storage, TopicState};
use ottla_storage_local::{Environment, LocalStorage, Options, StateDb};
use ottla_storage_state::AdoptingDb;

use super::{
    LOSSES_MAX, Restore, RestoreError, RestoreOptions, Restored, newer,
    progress::{Step, Unit, patient},
    topic::open_without_downloads,
};
use crate::bucket::{Bucket, BucketError};

const READ_BYTES: usize = 1 << 20;

pub struct OpenDrill {
    /// It reads segments from the bucket, and never writes there. It has no users, and no stored settings of the broker.
    pub storage: LocalStorage,
    /// Its losses include the partitions that cannot be read to their end.
    pub restored: Restored,
    /// The evidence of newer data, as a sentence. A running broker usually has added some.
    pub newer: Option<String>,
    /// Sorted by name.
    pub topics: Vec<ReadTopic>,
}

/// The readable records of a topic.
pub struct ReadTopic {
    pub name: String,
    pub partitions: usize,
    /// This includes the records of aborted transactions.
    pub records: u64,
    /// The greatest timestamp.
    pub newest: Option<TimestampMs>,
    /// Whether all its partitions were read to their end.
    pub is_complete: bool,
}

/// Fills an empty directory, which is of no use afterwards.
pub fn open_drill(
    environment: Environment,
    dir: &Path,
    options: &Options,
    bucket: &Bucket,
    restore: &RestoreOptions,
) -> Result<OpenDrill, RestoreError> {
    let bucket = &patient(bucket, &restore.progress);
    let (run, moment) = Restore::begin((&environment, options), dir, bucket, restore)?;
    let mut rows = StateDb::read_topics(&run.directory.state_file())?;
    rows.retain(|topic| topic.state == TopicState::Live);
    rows.sort_by(|one, other| one.name.cmp(&other.name));
    AdoptingDb::of_copy(run.directory.state_file())?.forget_users_and_limits()?;
    let claim = moment.chain.last().id.claim;
    let newer = newer::evidence(bucket, moment.chain.last(), None).map(|it| it.text);
    let mut restored = run.finish(moment, Some(claim))?;
    // This unlocks the directory.
    drop(run);
    let storage = open_without_downloads(environment, dir, options, bucket)?;

    // No broker runs yet, so no schedule adds records, and no compaction removes any.
    let open = |id| storage.open_log(id, LogSettings::default());
    let bytes = rows.iter().flat_map(|it| &it.logs).map(|id| open(*id).size()).sum();
    let step = restore.progress.step("reading the records", bytes, Unit::Bytes);
    let mut topics = Vec::new();
    for row in rows {
        let mut topic = ReadTopic {
            name: row.name,
            partitions: row.logs.len(),
            records: 0,
            newest: None,
            is_complete: true,
        };
        for (partition, id) in row.logs.iter().enumerate() {
            let Err((offset, why)) = topic.read(&open(*id), bucket, &step) else { continue };
            if bucket.is_cancelled() {
                return Err(BucketError::Unavailable(why.into()).into());
            }
            topic.is_complete = false;
            if restored.lost.len() < LOSSES_MAX {
                restored
                    .lost
                    .push(format!("{}-{partition}: cannot read beyond offset {offset}: {why}", topic.name));
            }
        }
        topics.push(topic);
    }
    Ok(OpenDrill { storage, restored, newer, topics })
}

impl ReadTopic {
    /// Adds the records of a partition. The error has the first offset that was not read, and the reason.
    fn read(&mut self, log: &Arc<dyn Log>, bucket: &Bucket, step: &Step<'_>) -> Result<(), (Offset, String)> {
        let bounds = log.bounds();
        let mut next = bounds.log_start;
        while next < bounds.high_watermark {
            if bucket.is_cancelled() {
                return Err((next, "the drill was cancelled".into()));
            }
            let read = block_thread_on(log.clone().read(ReadRequest::new(next, READ_BYTES)));
            let bytes = read.and_then(|it| it.load(usize::MAX)).map_err(|error| (next, error.to_string()))?;
            // Compaction may have removed the last batches.
            if bytes.is_empty() {
                break;
            }
            let mut rest = &bytes[..];
            let first = next;
            // The last batch may be cut off.
            while let Ok(header) = BatchHeader::parse(rest)
                && let Some((batch, after)) = rest.split_at_checked(header.length)
                && header.crc_matches(batch)
            {
                if !header.is_control() && header.record_count > 0 {
                    // The log can start inside a batch.
                    let kept = header.next_offset().0.saturating_sub(next.0).max(0);
                    self.records += kept.min(header.record_count.into()).cast_unsigned();
                    self.newest =
                        self.newest.max(Some(header.max_timestamp).filter(|it| *it != TimestampMs::NONE));
                }
                step.add(batch.len() as u64);
                rest = after;
                next = next.max(header.next_offset());
            }
            if next == first {
                return Err((next, "the batch is damaged".into()));
            }
        }
        Ok(())
    }
}

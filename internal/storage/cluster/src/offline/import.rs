//! Fills an empty cluster with logs that exist already. Their batches go straight into segments.
//!
//! Each run of an import is an incarnation without shards. From the first change of the first run to the last change of the last
//! one, the database refuses brokers. A run can leave a note with each log, and the next one deletes the segments that no note
//! covers. Brokers later sweep the objects without a row, like those of any incarnation that has ended.
//!
//! Readers expect that runs and segments follow each other without gaps. So a run also covers the offsets that compaction
//! has removed before its batches.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::Arc,
};

use bytes::Bytes;
use ottla_records::{
    BatchHeader, LeaderEpoch, LogId, Marker, Offset, Outcome, ProducerInstance, TimestampMs, TopicId,
};
use ottla_storage::{OpenTransactions, ProducerEntry, Random, StateStoreError};
use tokio::task::JoinHandle;

use crate::{
    bucket::Bucket,
    format::{Directory, EarlierCopy, LogState, Run},
    membership::{JoinError, check_bucket},
    meta::{Change, Database, LogRow, Lost, Meta, SegmentRow},
    objects::{IncarnationId, ObjectId, Objects},
    postgres::{
        Postgres,
        import::{Identity, ImportError, NODE_ID},
    },
    state::EPOCHS_MAX,
};

/// The length at which a segment ends.
const SEGMENT_BYTES: usize = 16 << 20;
/// How many uploads and changes run at a time, and how much they may hold.
const PENDING_MAX: usize = 32;
const PENDING_BYTES_MAX: usize = 4 * SEGMENT_BYTES;
/// How many logs or topics one statement changes.
const ROWS_AT_ONCE: usize = 1000;
/// The notes of finished logs are stored when their segments have this many bytes. That waits for all uploads.
const UNNOTED_BYTES_MAX: usize = 16 * SEGMENT_BYTES;
/// How often an upload is tried.
const ATTEMPTS: usize = 10;

/// A running import. It needs a runtime that runs tasks between its calls.
pub struct Import {
    database: Postgres,
    meta: Arc<dyn Meta>,
    bucket: Arc<Bucket>,
    next_object: ObjectId,
    now: TimestampMs,
    /// The greatest leader epoch of the logs so far.
    epoch: LeaderEpoch,
    /// The work under way, each with the bytes that it holds.
    pending: VecDeque<(JoinHandle<Result<(), ImportError>>, usize)>,
    /// The notes whose segments may still be pending, and the bytes of all segments since the last stored note.
    notes: Vec<(LogId, EarlierCopy)>,
    unnoted_bytes: usize,
}

/// A log that is being imported.
#[derive(Debug)]
pub struct ImportedLog {
    id: LogId,
    start: Offset,
    end: Offset,
    epochs: Vec<(LeaderEpoch, Offset)>,
    open: OpenTransactions,
    producers: Vec<ProducerEntry>,
    /// The batches of the next segment, and their directory.
    batches: Vec<u8>,
    directory: Directory,
    is_roll_due: bool,
    /// Whether the last batch has no records.
    ends_empty: bool,
}

impl Import {
    /// The node id for the [`Postgres`] of an import. No broker has it.
    pub const NODE_ID: i32 = NODE_ID;
    /// The longest id or name that the constraints `id_length` of the tables allow.
    pub const ID_BYTES_MAX: usize = 2048;

    /// Closes the cluster to brokers, and removes all that earlier runs have left, except topics and their logs.
    pub async fn begin(
        database: Postgres,
        objects: Arc<dyn Objects>,
        random: &dyn Random,
        now: TimestampMs,
    ) -> Result<Self, ImportError> {
        let incarnation = IncarnationId((random.next_u64() >> 1).cast_signed());
        let bucket = Arc::new(Bucket::new(objects, SEGMENT_BYTES));
        if bucket.is_database() {
            database.expect_one_primary().await?;
        }
        // With the wrong bucket, the cluster must stay open.
        check_bucket(&bucket, random, &*database.connect(IncarnationId(0)).await?).await?;
        let meta = database.begin_import(incarnation).await?;
        let next_object = ObjectId { incarnation, seq: 0 };
        let epoch = LeaderEpoch::NONE;
        Ok(Self {
            database,
            meta,
            bucket,
            next_object,
            now,
            epoch,
            pending: VecDeque::new(),
            notes: Vec::new(),
            unnoted_bytes: 0,
        })
    }

    /// The stores of topics, groups, queues, transactions, settings and users.
    pub fn stores(&self) -> &Postgres {
        &self.database
    }

    /// Removes topics of earlier runs, with their logs.
    pub async fn remove_topics(&self, topics: &[TopicId]) -> Result<(), ImportError> {
        for topics in topics.chunks(ROWS_AT_ONCE) {
            self.database.remove_imported(topics).await?;
        }
        Ok(())
    }

    /// The notes that earlier runs have stored.
    pub async fn earlier_copies(&self) -> Result<HashMap<LogId, EarlierCopy>, ImportError> {
        Ok(self.database.earlier_copies().await?)
    }

    /// Lets each log end at the end of its [earlier copy](Self::earlier_copies), or at 0. This must precede its first batch.
    pub async fn rewind(&self, ends: &[(LogId, Offset)]) -> Result<(), ImportError> {
        for ends in ends.chunks(ROWS_AT_ONCE) {
            self.database.rewind_imported(ends).await?;
        }
        Ok(())
    }

    /// Lets a change of a store finish in the background. It holds about this many bytes.
    pub async fn queue(
        &mut self,
        bytes: usize,
        change: impl Future<Output = Result<(), StateStoreError>> + Send + 'static,
    ) -> Result<(), ImportError> {
        self.spawn(bytes, async { Ok(change.await?) }).await
    }

    /// Appends an intact batch. A batch that `is_committed` needs no marker.
    pub async fn append(
        &mut self,
        log: &mut ImportedLog,
        header: &BatchHeader,
        batch: &[u8],
        is_committed: bool,
    ) -> Result<(), ImportError> {
        // A read stops at the end of a segment, and some consumers fail on a response without records.
        let may_end = !log.ends_empty || log.batches.len() >= SEGMENT_BYTES;
        if may_end && (log.is_roll_due || log.batches.len() + batch.len() > SEGMENT_BYTES) {
            self.write_segment(log).await?;
        }
        log.push(header, batch, is_committed);
        Ok(())
    }

    /// Appends a marker.
    pub async fn end_transaction(
        &mut self,
        log: &mut ImportedLog,
        marker: Marker,
    ) -> Result<(), ImportError> {
        let is_fenced = |entry: &&mut ProducerEntry| {
            entry.producer_id == marker.producer.id && entry.producer_epoch < marker.producer.epoch
        };
        if let Some(entry) = log.producers.iter_mut().find(is_fenced) {
            entry.producer_epoch = marker.producer.epoch;
            entry.batches = Vec::new();
        }
        self.append_new(log, marker.to_batch(self.now, 0).to_vec()).await
    }

    /// Gives a batch the next offsets of a log, and appends it.
    pub async fn append_new(&mut self, log: &mut ImportedLog, mut batch: Vec<u8>) -> Result<(), ImportError> {
        let header = BatchHeader::parse(&batch).map_err(|error| ImportError::Refused(error.to_string()))?;
        // The CRC covers neither field.
        let header = BatchHeader { base_offset: log.end, leader_epoch: log.last_epoch(), ..header };
        let head = header.to_bytes();
        batch[..head.len()].copy_from_slice(&head);
        self.append(log, &header, &batch, false).await
    }

    /// Stores the rest of a log that a later run will continue. Without fingerprints, that run begins the log again.
    pub async fn suspend_log(
        &mut self,
        mut log: ImportedLog,
        fingerprints: Vec<[u8; 24]>,
    ) -> Result<(), ImportError> {
        self.write_segment(&mut log).await?;
        if !fingerprints.is_empty() {
            let open = log.open.iter().collect();
            self.notes.push((log.id, EarlierCopy { offsets: log.start..log.end, open, fingerprints }));
        }
        if self.unnoted_bytes >= UNNOTED_BYTES_MAX || self.notes.len() >= ROWS_AT_ONCE {
            self.save_progress().await?;
        }
        Ok(())
    }

    /// Waits for all work, and then stores the notes of the suspended logs.
    pub async fn save_progress(&mut self) -> Result<(), ImportError> {
        self.await_all().await?;
        self.unnoted_bytes = 0;
        Ok(self.database.note_copies(&mem::take(&mut self.notes)).await?)
    }

    /// Ends a run that is not the last one. The cluster stays closed to brokers. The next check gets `source` back.
    pub async fn suspend(mut self, source: &str) -> Result<(), ImportError> {
        self.save_progress().await?;
        Ok(self.database.suspend_import(self.next_object.incarnation, source).await?)
    }

    /// Stores the rest of a log, and the state that its first owner needs.
    pub async fn end_log(&mut self, mut log: ImportedLog) -> Result<(), ImportError> {
        self.write_segment(&mut log).await?;
        self.epoch = self.epoch.max(log.last_epoch());
        let ImportedLog { id, start, end, mut epochs, producers, open, .. } = log;
        if end == Offset::ZERO {
            return Ok(());
        }
        epochs.drain(..epochs.len().saturating_sub(EPOCHS_MAX));
        let state = LogState { epochs, open: open.iter().collect(), producers, aborted: Vec::new() }.encode();
        let meta = self.meta.clone();
        let bytes = state.len();
        let logs = vec![LogRow { id, start, cut: end, segment_bytes: 0, state_end: end, state }];
        self.spawn(
            bytes,
            async move { Ok(meta.change(Change { logs, ..Change::default() }).await.map(drop)?) },
        )
        .await
    }

    /// Waits for all work, and opens the cluster to brokers. The next check gets `source` back.
    pub async fn finish(&mut self, identity: Identity, source: &str) -> Result<(), ImportError> {
        self.await_all().await?;
        let identity = Identity { epoch: identity.epoch.max(self.epoch), ..identity };
        Ok(self.database.finish_import(self.next_object.incarnation, identity, source).await?)
    }

    async fn write_segment(&mut self, log: &mut ImportedLog) -> Result<(), ImportError> {
        log.is_roll_due = false;
        let directory = mem::take(&mut log.directory);
        let Some((_, first)) = directory.runs.first() else { return Ok(()) };
        let batches = Bytes::from(mem::take(&mut log.batches));
        let encoded = directory.encode();
        self.next_object.seq += 1;
        self.unnoted_bytes += batches.len();
        let row = SegmentRow {
            log: log.id,
            base: first.base,
            end: log.end,
            object: self.next_object,
            size: directory.size(),
            directory_len: encoded.len() as u32,
            max_time: directory.runs.iter().map(|(_, run)| run.max_time).max().unwrap_or(TimestampMs::NONE),
            written_at: self.now,
            has_aborted: !directory.aborted.is_empty(),
            oldest_at: self.now,
            clean_end: None,
            horizon: None,
        };
        let meta = self.meta.clone();
        let bucket = self.bucket.clone();
        self.spawn(batches.len(), async move {
            let key = row.object.key();
            let tail = Directory::tail(&encoded);
            let pieces = vec![batches, encoded, tail];
            let stored = bucket.try_put(&key, &pieces, ATTEMPTS).await.map_err(JoinError::from);
            stored.map_err(|error| if bucket.is_database() { error.without_bucket() } else { error })?;
            meta.change(Change { segments: vec![row], ..Change::default() }).await?;
            Ok(())
        })
        .await
    }

    async fn spawn(
        &mut self,
        bytes: usize,
        work: impl Future<Output = Result<(), ImportError>> + Send + 'static,
    ) -> Result<(), ImportError> {
        self.pending.push_back((tokio::spawn(work), bytes));
        while self.pending.len() > PENDING_MAX
            || self.pending.iter().map(|(_, bytes)| bytes).sum::<usize>() > PENDING_BYTES_MAX
        {
            self.await_oldest().await?;
        }
        Ok(())
    }

    async fn await_all(&mut self) -> Result<(), ImportError> {
        while !self.pending.is_empty() {
            self.await_oldest().await?;
        }
        Ok(())
    }

    async fn await_oldest(&mut self) -> Result<(), ImportError> {
        let Some((task, _)) = self.pending.pop_front() else { return Ok(()) };
        task.await.map_err(|error| Lost(error.to_string().into()))?
    }
}

impl ImportedLog {
    /// A log that begins at `start`, with the epochs and the producers that its broker knew at its end.
    pub fn new(
        id: LogId,
        start: Offset,
        epochs: Vec<(LeaderEpoch, Offset)>,
        producers: Vec<ProducerEntry>,
    ) -> Self {
        let (open, batches, directory) = Default::default();
        let is_roll_due = false;
        let ends_empty = false;
        Self { id, start, end: start, epochs, open, producers, batches, directory, is_roll_due, ends_empty }
    }

    /// Continues after the batches of an earlier run. This must precede the first batch.
    pub fn resume(&mut self, copy: &EarlierCopy) {
        self.end = copy.offsets.end;
        self.open = copy.open.iter().copied().collect();
    }

    /// The offset after its last batch.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Asks for a new segment. Retention deletes whole segments, so they should be no coarser than before.
    pub fn roll(&mut self) {
        self.is_roll_due = true;
    }

    /// The producers whose transactions have no marker yet.
    pub fn open_transactions(&self) -> Vec<ProducerInstance> {
        self.open.iter().map(|open| open.producer).collect()
    }

    fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.last().map_or(LeaderEpoch(0), |(epoch, _)| *epoch)
    }

    fn push(&mut self, header: &BatchHeader, batch: &[u8], is_committed: bool) {
        let run = Run {
            // The log may start within its first batch.
            base: header.base_offset.min(self.end),
            next: header.next_offset(),
            max_time: header.max_timestamp.max(TimestampMs::NONE),
            epoch: header.leader_epoch,
            at: 0,
            len: batch.len() as u32,
            crc: 0,
        };
        self.directory.push(self.id, run, batch);
        self.batches.extend_from_slice(batch);
        self.end = run.next;
        self.ends_empty = header.record_count == 0;
        if !is_committed && !self.ends_empty {
            self.directory.aborted.extend(self.open.apply(header, Outcome::of(header, batch)));
        }
    }
}

//! A user of a storage, which appends batches, receives the results, and reads the batches.

use std::{
    cell::Cell,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Bytes, BytesMut};
use ottla_records::{
    BatchBuilder, BatchHeader, Batches, LogId, NewRecord, Offset, ProducerEpoch, ProducerId, RecordBatch,
    Sequence, TimestampMs, TopicId,
};
use ottla_storage::{
    AppendError, Appended, Appender, DeliveryReceiver, Log, LogSettings, NewTopic, Produced, Read, ReadError,
    ReadPiece, ReadRequest, Stamp, Storage, Ticket,
};

/// The timestamp of all records in these tests.
pub(super) const CREATED: TimestampMs = TimestampMs(1_700_000_000_000);

thread_local! {
    static BEFORE_READ: Cell<fn(&dyn Log)> = const { Cell::new(|_| {}) };
}

/// Lets the checks on this thread call `hook` before they read or search a log. It can wait until the storage has moved the records.
pub fn before_each_read(hook: fn(&dyn Log)) {
    BEFORE_READ.set(hook);
}

pub(super) fn before_read(log: &dyn Log) {
    BEFORE_READ.get()(log);
}

/// A topic to create, with an id and name made from `number`, and without settings.
pub fn topic(number: u8, partitions: u32) -> NewTopic {
    NewTopic {
        id: TopicId([number; 16]),
        name: format!("topic-{number}"),
        partitions,
        settings: [].into(),
        replicas: None,
    }
}

/// Creates a topic with one partition and opens its log.
pub(super) async fn new_log(store: &dyn Storage, number: u8) -> Arc<dyn Log> {
    let row = store.topics().create(topic(number, 1)).await.unwrap();
    store.open_log(row.logs[0], LogSettings::default())
}

/// The appender of a thread, with the deliveries for that thread.
pub(super) struct User {
    pub(super) appender: Box<dyn Appender>,
    deliveries: DeliveryReceiver,
    /// The logs that were reported as advanced, in order.
    pub(super) advanced: Vec<LogId>,
}

impl User {
    pub(super) fn new(store: &dyn Storage) -> Self {
        let (appender, deliveries) = store.appender();
        Self { appender, deliveries, advanced: Vec::new() }
    }

    /// Appends a batch and waits for the result.
    pub(super) async fn append(&mut self, log: &Arc<dyn Log>, batch: Bytes) -> Result<Appended, AppendError> {
        self.append_stamped(log, batch, Stamp::Keep).await
    }

    pub(super) async fn append_stamped(
        &mut self,
        log: &Arc<dyn Log>,
        batch: Bytes,
        stamp: Stamp,
    ) -> Result<Appended, AppendError> {
        self.appender.ready(batch.len()).await;
        let header = BatchHeader::parse(&batch).unwrap();
        let ticket =
            self.appender.append(log.clone(), Produced { bytes: batch, header, stamp, order_view: None });
        self.finish(ticket).await
    }

    /// Appends a batch without waiting.
    pub(super) fn start(&self, log: &Arc<dyn Log>, batch: Bytes) -> Ticket {
        let header = BatchHeader::parse(&batch).unwrap();
        self.appender
            .append(log.clone(), Produced { bytes: batch, header, stamp: Stamp::Keep, order_view: None })
    }

    /// Waits for the result of an append, and completes the tickets before it.
    pub(super) async fn finish(&mut self, mut ticket: Ticket) -> Result<Appended, AppendError> {
        poll_fn(|context| {
            self.take_deliveries(context);
            Pin::new(&mut ticket).poll(context)
        })
        .await
    }

    /// Waits for the report that the log has advanced, and clears the reports.
    pub(super) async fn hear(&mut self, log: LogId) {
        poll_fn(|context| {
            self.take_deliveries(context);
            if self.advanced.contains(&log) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.advanced.clear();
    }

    /// Processes all deliveries received so far.
    pub(super) fn take_deliveries(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(delivery)) = self.deliveries.poll_recv(context) {
            for (ticket, answer) in delivery.answers {
                // The ticket may have been dropped.
                let _ = ticket.send(answer);
            }
            self.advanced.extend(delivery.advanced);
        }
    }
}

/// A batch of `records` records. The first one has this value, and the others have none.
pub(super) fn batch(value: &str, records: usize) -> Bytes {
    fill(BatchBuilder::new(), value, records)
}

/// The same for an idempotent producer.
pub(super) fn batch_of(producer: (i64, i16), sequence: i32, records: usize) -> Bytes {
    let builder =
        BatchBuilder::new().producer(ProducerId(producer.0), ProducerEpoch(producer.1), Sequence(sequence));
    fill(builder, "idempotent", records)
}

fn fill(mut builder: BatchBuilder, value: &str, records: usize) -> Bytes {
    for i in 0..records {
        let value = (i == 0).then_some(value.as_bytes());
        builder.push(&NewRecord { timestamp: CREATED, key: None, value, headers: &[] }).unwrap();
    }
    builder.build().unwrap()
}

/// A request for all records from `offset`.
pub(super) fn from(offset: i64) -> ReadRequest {
    ReadRequest::new(Offset(offset), 1 << 30)
}

/// Reads as a network thread does: first from memory, and from disk if necessary.
pub async fn read(log: Arc<dyn Log>, request: ReadRequest) -> Result<Read, ReadError> {
    before_read(log.as_ref());
    log.read_now_or_later(request).await
}

/// The bytes of all pieces.
///
/// # Panics
/// If a file does not contain them.
pub fn bytes(read: &Read) -> Bytes {
    let mut bytes = BytesMut::new();
    for piece in &read.pieces {
        match piece {
            ReadPiece::Memory(memory) => bytes.extend_from_slice(memory),
            ReadPiece::File(range) => {
                let mut part = vec![0; range.len as usize];
                assert_eq!(range.file.read_at(&mut part, range.at).unwrap(), part.len());
                bytes.extend_from_slice(&part);
            }
        }
    }
    bytes.freeze()
}

/// All batches from `offset` to the high watermark. Checks the CRC of each.
pub(super) async fn batches(log: &Arc<dyn Log>, offset: i64) -> Vec<RecordBatch> {
    let mut found = Vec::new();
    let mut next = Offset(offset);
    let end = log.bounds().high_watermark;
    while next < end {
        let request = ReadRequest::new(next, 64 << 10);
        let read = bytes(&read(log.clone(), request).await.unwrap());
        let before = next;
        // The last batch may be cut off.
        for batch in Batches::new(read).map_while(Result::ok) {
            batch.check_crc().unwrap();
            if batch.header().next_offset() > next {
                next = batch.header().next_offset();
                found.push(batch);
            }
        }
        assert!(next > before, "a read at {before} with at_least_one gave no whole batch");
    }
    found
}

/// The base offset, the number of records and the first record's value of each batch from `offset`.
pub(super) async fn contents(log: &Arc<dyn Log>, offset: i64) -> Vec<(i64, i32, String)> {
    let describe = |batch: &RecordBatch| {
        let first = batch.records().unwrap().next().unwrap().unwrap();
        let value = String::from_utf8(first.value.unwrap().to_vec()).unwrap();
        (batch.header().base_offset.0, batch.header().record_count, value)
    };
    batches(log, offset).await.iter().map(describe).collect()
}

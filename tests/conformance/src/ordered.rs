//! The requirements for ordered topics: their rows, and the batches of their views.

use std::sync::Arc;

use bytes::Bytes;
use ottla_records::{BatchHeader, Marker, Offset, Outcome, ProducerInstance, Sequence, TimestampMs};
use ottla_storage::{
    AppendError, Appended, CreateTopicError, Log, LogSettings, NewTopic, ORDER_TOPIC, ORDER_VIEW, Produced,
    Stamp, Storage, TopicRow, TopicState, TopicStore,
};

use super::harness::{CREATED, User, batch, batch_of, batches, contents, topic};

/// Creates an ordered topic with two partitions from the first number, and its view from the second.
///
/// # Errors
/// Those of the store.
pub async fn create_ordered(
    store: &dyn TopicStore,
    ordered: u8,
    view: u8,
) -> Result<[TopicRow; 2], CreateTopicError> {
    let ordered = topic(ordered, 2);
    let view = topic(view, 1);
    let naming = |new: &NewTopic, setting: &str, other: &NewTopic| NewTopic {
        settings: [(setting.into(), other.name.clone())].into(),
        ..new.clone()
    };
    store.create_ordered(naming(&ordered, ORDER_VIEW, &view), naming(&view, ORDER_TOPIC, &ordered)).await
}

/// The logs of an ordered topic.
pub(super) struct Ordered {
    partitions: Vec<Arc<dyn Log>>,
    view: Arc<dyn Log>,
}

impl Ordered {
    pub(super) fn open(store: &dyn Storage, [topic, view]: &[TopicRow; 2]) -> Self {
        let open = |log: &_| store.open_log(*log, LogSettings::default());
        Self { partitions: topic.logs.iter().map(open).collect(), view: open(&view.logs[0]) }
    }

    fn produced(&self, bytes: Bytes, stamp: Stamp) -> Produced {
        Produced {
            header: BatchHeader::parse(&bytes).unwrap(),
            bytes,
            stamp,
            order_view: Some(self.view.clone()),
        }
    }

    async fn append(&self, user: &mut User, partition: usize, batch: Bytes) -> Result<Appended, AppendError> {
        let ticket =
            user.appender.append(self.partitions[partition].clone(), self.produced(batch, Stamp::Keep));
        user.finish(ticket).await
    }

    /// Writes the same sequence of one producer to both partitions. The first call must find the logs empty.
    pub(super) async fn check_retries(&self, store: &dyn Storage, user: &mut User, is_retry: bool) {
        for partition in 0..2 {
            let appended = self.append(user, partition, batch_of((1, 3), 0, 2)).await.unwrap();
            assert_eq!((appended.base_offset, appended.duplicate), (Offset(0), is_retry));
        }
        let gap = self.append(user, 0, batch_of((1, 3), 7, 1)).await;
        assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { .. })), "{gap:?}");
        let view_batches = batches(&self.view, 0).await;
        let view_batches = view_batches.iter().map(|it| {
            (it.header().base_offset.0, ProducerInstance::of(it.header()), it.header().base_sequence)
        });
        assert_eq!(
            Vec::from_iter(view_batches),
            [0, 2].map(|base| (base, ProducerInstance::new(1, 3), Sequence::NONE))
        );
        assert_eq!(store.producers(&self.view).await, [], "a view follows no sequences");
    }
}

pub(super) async fn ordered(store: &dyn Storage, user: &mut User) {
    let rows = create_ordered(store.topics(), 20, 21).await.unwrap();
    for (numbers, taken) in [((20, 22), 20), ((22, 21), 21), ((21, 20), 21)] {
        // A broker never uses an id twice.
        let [ordered, view] = [(numbers.0, 30), (numbers.1, 31)]
            .map(|(name, id)| NewTopic { name: topic(name, 1).name, ..topic(id, 1) });
        let refused = store.topics().create_ordered(ordered, view).await.unwrap_err();
        assert!(
            matches!(&refused, CreateTopicError::Exists(name) if *name == topic(taken, 1).name),
            "{refused}"
        );
    }
    let live = async || {
        let mut all = store.topics().load().await.unwrap();
        all.retain(|row| row.state == TopicState::Live && row.id.0[0] >= 20);
        all.sort_by_key(|row| row.id);
        all
    };
    assert_eq!(live().await, rows, "a refused pair leaves neither topic");

    let logs = Ordered::open(store, &rows);
    logs.check_retries(store, user, false).await;
    logs.check_retries(store, user, true).await;
    small_batches_do_not_overtake_large_ones(user, &logs).await;
    stamps_and_markers_reach_the_view(store, user, &logs).await;

    assert!(store.topics().mark_all_deleting(rows.iter().map(|row| row.id).collect()).await.unwrap());
    assert_eq!(live().await, []);
    store.delete_log(&logs.view).await.unwrap();
    assert_eq!(logs.append(user, 0, batch("late", 1)).await, Err(AppendError::Deleted));
    for log in &logs.partitions {
        store.delete_log(log).await.unwrap();
    }
}

/// Large batches could bypass the write-ahead log of a single broker, and go to the bucket of a cluster.
async fn small_batches_do_not_overtake_large_ones(user: &mut User, logs: &Ordered) {
    // Some tests have very little memory.
    let large = match logs.append(user, 0, batch(&"x".repeat(300_000), 1)).await {
        Err(AppendError::TooLarge { limit, .. }) => limit / 2,
        appended => appended.map(|_| 300_000).unwrap(),
    };
    let first = logs.view.bounds().high_watermark;
    let values = Vec::from_iter((0..8).map(|i| i.to_string().repeat(if i % 2 == 0 { large } else { 1 })));
    logs.view.watch(user.appender.number());
    let start = |(i, value): (usize, &String)| {
        user.appender.append(logs.partitions[i % 2].clone(), logs.produced(batch(value, 1), Stamp::Keep))
    };
    for (ticket, offset) in Vec::from_iter(values.iter().enumerate().map(start)).into_iter().zip(first.0..) {
        user.finish(ticket).await.unwrap();
        assert!(logs.view.bounds().high_watermark.0 > offset, "an acknowledged record is in the view");
    }
    user.hear(logs.view.id()).await;
    let found = contents(&logs.view, first.0).await;
    assert!(found.into_iter().eq((first.0..).zip(values).map(|(offset, value)| (offset, 1, value))));
}

async fn stamps_and_markers_reach_the_view(store: &dyn Storage, user: &mut User, logs: &Ordered) {
    let first = logs.view.bounds().high_watermark;
    let now = TimestampMs(CREATED.0 + 5);
    let stamped = logs.produced(batch_of((2, 0), 0, 1), Stamp::AppendTime(now));
    let ticket = user.appender.append(logs.partitions[0].clone(), stamped);
    user.finish(ticket).await.unwrap();
    let marker =
        Marker { producer: ProducerInstance::new(9, 0), outcome: Outcome::Abort }.to_batch(CREATED, 0);
    store.append_marker(logs.partitions[1].clone(), logs.produced(marker, Stamp::Keep)).await.unwrap();
    let view_batches = batches(&logs.view, first.0).await;
    let view_batches =
        Vec::from_iter(view_batches.iter().map(|it| (it.header().max_timestamp, it.header().is_control())));
    assert_eq!(view_batches, [(now, false), (CREATED, true)]);
}

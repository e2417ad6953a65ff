//! The outcomes of transactions after a repair: it keeps the known ones, and hides the records of the others.

use std::{collections::BTreeMap, ops::Range};

use ottla_records::{LogId, Offset, Outcome, ProducerInstance};
use ottla_storage::{Storage, TopicRow};
use ottla_storage_cluster::{Loss, Options};
use ottla_storage_sim::SimCluster;
use tokio::time::sleep;

use self::Act::{Abort, Commit, NextEpoch, Write};
use super::{
    broker::{Broker, Step, cluster, coordinate, options, seconds},
    compaction::{offsets, write, write_in_transaction},
    damage::repair,
};

/// A step of the producer with this id.
#[derive(Clone, Copy)]
enum Act {
    Write(i64),
    Commit(i64),
    Abort(i64),
    NextEpoch(i64),
}

/// A log whose offset 0 is a plain record.
struct History {
    cluster: SimCluster,
    topic: TopicRow,
    log: LogId,
    options: fn() -> Options,
    broker: Broker,
    /// The epoch and the next sequence of each producer.
    producers: BTreeMap<i64, (i16, i32)>,
    plain: Vec<Range<i64>>,
}

impl History {
    async fn new(options: fn() -> Options) -> Self {
        let (cluster, topic) = cluster(1).await;
        let broker = Broker::start(&cluster, &topic, options()).await;
        let log = topic.logs[0];
        let mut history =
            Self { cluster, topic, log, options, broker, producers: BTreeMap::new(), plain: Vec::new() };
        history.write_plain(1).await;
        history
    }

    /// Each group becomes a segment, and a segment with 100 plain records follows it. The broker then stops.
    async fn in_segments(groups: &[&[Act]]) -> Self {
        let mut history = Self::new(|| Options { segment_bytes: 4000, ..options(1) }).await;
        for group in groups {
            history.act(group).await;
            history.write_plain(100).await;
            sleep(seconds(2)).await;
        }
        sleep(seconds(15)).await;
        history.stop().await;
        assert_eq!([history.cluster.rows().segments, history.cluster.keys().len()], [2 * groups.len(); 2]);
        history
    }

    /// Each batch becomes an object, and none is merged.
    async fn in_uploads() -> Self {
        Self::new(|| Options { inline_bytes_per_second: 0, ..options(1) }).await
    }

    async fn act(&mut self, acts: &[Act]) {
        for act in acts {
            let (Write(id) | Commit(id) | Abort(id) | NextEpoch(id)) = *act;
            let (epoch, sequence) = self.producers.entry(id).or_default();
            let producer = ProducerInstance::new(id, *epoch);
            match act {
                Write(_) => {
                    write_in_transaction(&self.cluster, &self.topic, &self.broker, producer, *sequence).await;
                    *sequence += 1;
                }
                Commit(_) | Abort(_) => {
                    let outcome = if matches!(act, Commit(_)) { Outcome::Commit } else { Outcome::Abort };
                    coordinate(&self.cluster, &self.topic, producer, Step::End(outcome)).await;
                    sleep(seconds(1)).await;
                }
                NextEpoch(_) => (*epoch, *sequence) = (*epoch + 1, 0),
            }
        }
    }

    async fn write_plain(&mut self, count: u32) {
        let first = self.broker.logs[&self.log].bounds().high_watermark.0;
        write(&self.broker, self.log, 100..100 + count).await;
        self.plain.push(first..first + i64::from(count));
    }

    /// Deleting the first record makes the broker store the log's state.
    async fn save_state(&self) {
        self.broker.storage.delete_records(&self.broker.logs[&self.log], Offset(1)).await.unwrap();
    }

    async fn stop(&self) {
        self.broker.storage.close().await.unwrap();
    }

    async fn start(&mut self) {
        self.broker = Broker::start(&self.cluster, &self.topic, (self.options)()).await;
    }

    fn lose_objects(&self, indexes: &[usize]) {
        let keys = self.cluster.keys();
        indexes.iter().for_each(|it| drop(self.cluster.replace_object(&keys[*it], None)));
    }

    fn lose_row(&self, index: usize) {
        self.cluster.lose_row(&self.cluster.keys()[index]);
    }

    /// Repairs the cluster, and starts a broker. Returns the losses other than records.
    async fn repair(&mut self) -> Vec<Loss> {
        let mut losses = repair(&self.cluster).await.unwrap();
        losses.retain(|it| !matches!(it, Loss::Records { .. }));
        self.start().await;
        losses
    }

    /// The offsets of the transactional records that a consumer gets. No transaction may be open.
    async fn committed(&self) -> Vec<i64> {
        let bounds = self.broker.logs[&self.log].bounds();
        assert_eq!(bounds.last_stable, bounds.high_watermark);
        let mut found = offsets(&self.broker, self.log).await;
        found.retain(|offset| !self.plain.iter().any(|it| it.contains(offset)));
        found
    }
}

fn assumed(count: usize, from: i64) -> [Loss; 1] {
    [Loss::AssumedAborts { count, from: Offset(from) }]
}

#[tokio::test(start_paused = true)]
async fn a_later_list_shows_that_a_transaction_went_on_behind_several_lost_segments() {
    let mut history = History::in_segments(&[
        &[Write(1), Write(2)],
        &[Abort(2)],
        &[Write(3), Abort(3)],
        &[Write(4), Abort(4), Commit(1)],
    ])
    .await;
    history.lose_objects(&[2, 3, 4]);
    assert_eq!(history.repair().await, assumed(1, 2));
    assert_eq!(history.committed().await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_in_a_lost_segment_without_aborts_is_kept_if_its_producer_has_moved_on() {
    // The next transaction has another epoch, or a later list has its first offset.
    let by_epoch: &[&[Act]] = &[&[Write(1)], &[Commit(1)], &[NextEpoch(1), Write(1)], &[Abort(1)]];
    let mut history = History::in_segments(by_epoch).await;
    history.lose_objects(&[2, 6]);
    assert_eq!(history.repair().await, assumed(1, 203));
    assert_eq!(history.committed().await, [1]);

    let by_list: &[&[Act]] = &[&[Write(1), Write(2)], &[Commit(1), Write(1)], &[Abort(2)], &[Abort(1)]];
    let mut history = History::in_segments(by_list).await;
    history.lose_objects(&[2, 3, 4]);
    assert_eq!(history.repair().await, assumed(1, 2));
    assert_eq!(history.committed().await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_list_between_lost_segments_shows_that_a_transaction_was_committed() {
    let mut history = History::in_segments(&[
        &[Write(2), Abort(2)],
        &[Write(1)],
        &[Commit(1)],
        &[Write(1), Write(2), Abort(2)],
        &[Abort(1)],
    ])
    .await;
    history.lose_objects(&[0, 4, 8]);
    assert_eq!(history.repair().await, assumed(1, 305));
    assert_eq!(history.committed().await, [103]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_cannot_be_told_from_a_later_abort_is_announced() {
    let mut history = History::in_segments(&[&[Write(1)], &[Commit(1)], &[Write(1), Abort(1)]]).await;
    let key = &history.cluster.keys()[4];
    let bytes = history.cluster.object(key).unwrap();
    history.cluster.replace_object(key, Some(bytes.slice(..bytes.len() - 20)));
    history.lose_objects(&[2]);
    assert_eq!(history.repair().await[1..], assumed(1, 1));
    assert_eq!(history.committed().await, [0; 0]);
}

/// In the order of the producers' ids, the marker of producer 2 would end its next transaction too.
#[tokio::test(start_paused = true)]
async fn an_assumed_marker_precedes_the_next_aborted_transaction_of_its_producer() {
    let groups: &[&[Act]] = &[&[Write(1), Write(2)], &[Abort(2), Write(2), Abort(1)], &[Write(2), Abort(2)]];
    let mut history = History::in_segments(groups).await;
    history.lose_objects(&[2]);
    assert_eq!(history.repair().await, assumed(2, 1));
    assert_eq!(history.committed().await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn aborted_records_stay_hidden_after_the_loss_of_a_segments_row() {
    let mut history = History::in_segments(&[&[Write(1)], &[Abort(1)], &[Write(1), Commit(1)]]).await;
    history.lose_row(2);
    assert_eq!(history.repair().await, assumed(1, 1));
    assert_eq!(history.committed().await, [203]);
}

#[tokio::test(start_paused = true)]
async fn aborted_records_stay_hidden_after_the_loss_of_an_unmerged_markers_row() {
    // A broker may run between the loss and the repair, store the state, and see the producer's next transaction.
    type Acts = &'static [Act];
    let cases: [(Option<Acts>, Acts, &[i64]); 6] = [
        (None, &[], &[]),
        (None, &[Write(1), Commit(1)], &[4]),
        (Some(&[]), &[], &[]),
        (Some(&[Write(1)]), &[Commit(1)], &[4]),
        (Some(&[Write(1), Commit(1)]), &[], &[4]),
        (Some(&[Write(1), Abort(1)]), &[], &[]),
    ];
    for (case, (between, after, expected)) in cases.into_iter().enumerate() {
        let mut history = History::in_uploads().await;
        history.act(&[Write(1), Abort(1)]).await;
        history.write_plain(1).await;
        history.stop().await;
        history.lose_row(2);
        if let Some(acts) = between {
            history.start().await;
            history.act(acts).await;
            history.save_state().await;
            history.stop().await;
        }
        assert_eq!(history.repair().await, assumed(1, 1), "case {case}");
        history.act(after).await;
        assert_eq!(history.committed().await, expected, "case {case}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_state_keeps_the_outcomes_of_lost_rows() {
    let mut history = History::in_uploads().await;
    history.act(&[Write(1), Write(2), Commit(1), Abort(2)]).await;
    history.write_plain(1).await;
    history.save_state().await;
    history.stop().await;
    [3, 4].into_iter().for_each(|index| history.lose_row(index));
    assert_eq!(history.repair().await, []);
    assert_eq!(history.committed().await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_is_open_at_an_unknown_end_is_aborted() {
    let mut history = History::in_uploads().await;
    history.act(&[Write(1), Abort(1)]).await;
    history.stop().await;
    history.lose_objects(&[2]);
    history.cluster.drop_directory_copies();
    assert_eq!(history.repair().await[1..], assumed(1, 1));
    assert_eq!(history.committed().await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_repair_says_if_the_lost_offsets_are_too_few_for_the_markers() {
    let groups: &[&[Act]] = &[&[Write(1), Write(2)], &[Abort(1)], &[Commit(2), Write(1), Commit(1)]];
    let mut history = History::in_segments(groups).await;
    history.lose_objects(&[2]);
    assert_eq!(history.repair().await[1..], [Loss::Outcomes]);
}

#[tokio::test(start_paused = true)]
async fn a_single_lost_marker_belongs_to_the_transaction_that_has_no_other_end() {
    let mut history = History::in_segments(&[&[Write(1), Write(2)], &[Abort(2)], &[Commit(1)]]).await;
    history.lose_objects(&[2]);
    assert_eq!(history.repair().await, assumed(1, 2));
    assert_eq!(history.committed().await, [1]);

    // The first transaction is still open during the repair.
    let mut history = History::in_uploads().await;
    history.act(&[Write(1), Write(2), Write(3), Abort(3), Commit(2)]).await;
    history.stop().await;
    history.lose_row(4);
    assert_eq!(history.repair().await, assumed(1, 3));
    history.act(&[Commit(1)]).await;
    assert_eq!(history.committed().await, [1, 2]);
}

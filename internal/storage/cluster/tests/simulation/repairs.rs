//! A repair beside running brokers, and the records and outcomes that it keeps.

use std::{cell::Cell, sync::Arc};

use ottla_records::{
    BatchHeader, LeaderEpoch, Offset, Outcome, ProducerInstance, TimestampMs, copied::gap_marker,
};
use ottla_storage::{ReadRequest, SHARDS, SeededRandom, Storage, TopicRow};
use ottla_storage_cluster::{Loss, Options, Repair};
use ottla_storage_sim::SimCluster;
use tokio::time::sleep;

use super::{
    broker::{Broker, Step, batch, cluster, coordinate, millis, options, seconds},
    compaction::{begin, begin_as, offsets, write},
    damage::{batches, repair},
};

fn flip(cluster: &SimCluster, key: &str, at: usize, bits: u8) {
    let mut bytes = cluster.replace_object(key, None).unwrap().to_vec();
    bytes[at] ^= bits;
    cluster.replace_object(key, Some(bytes.into()));
}

#[tokio::test(start_paused = true)]
async fn a_repair_pauses_only_the_shards_of_the_damaged_logs() {
    let (cluster, topic) = cluster(8).await;
    let uploading = |id| Options { inline_bytes_per_second: 0, ..options(id) };
    let first = Broker::start(&cluster, &topic, uploading(1)).await;
    let log = topic.logs[0];
    for number in 0..2 {
        first.write(log, batch(number, 10)).await.unwrap();
    }
    cluster.replace_object(&cluster.keys()[0], None);
    let brokers = [first, Broker::start(&cluster, &topic, uploading(2)).await];
    sleep(seconds(2)).await;
    let leader = |log| brokers.iter().find(|it| it.epoch(log).is_some());
    let epochs = || Vec::from_iter(topic.logs[1..].iter().map(|log| leader(*log).unwrap().epoch(*log)));
    let before = epochs();
    let is_over = Cell::new(false);
    let mut kept = vec![(1, Some(1))];
    let host = cluster.host();
    let random = SeededRandom::new(9);
    let planned = Repair::plan(&host, Arc::new(host.clone()), &random, true).await.unwrap();
    // The repair takes longer than a silent member may live.
    host.set_object_delay(seconds(2));
    let repairing = async {
        sleep(seconds(1)).await;
        planned.apply(&host).await.unwrap();
        sleep(seconds(1)).await;
        is_over.set(true);
    };
    let writing = async {
        for number in (2..).take_while(|_| !is_over.get()) {
            if let Some(broker) = leader(log)
                && let Ok(appended) = broker.write(log, batch(number, 10)).await
            {
                kept.push((appended.base_offset.0, Some(number)));
            }
            assert!(brokers.iter().all(|it| it.cluster().view().nodes.len() == 2));
            sleep(millis(50)).await;
        }
    };
    tokio::join!(repairing, writing);
    let losses = Vec::from_iter(planned.losses().iter().map(|(_, loss)| loss.clone()));
    assert!(matches!(&losses[..], [Loss::Records { offsets, .. }] if offsets.end == Offset(1)), "{losses:?}");
    sleep(seconds(10)).await;
    assert_eq!((epochs(), brokers[0].shards() + brokers[1].shards()), (before, SHARDS));
    assert_eq!(batches(leader(log).unwrap(), log).await, kept);
    assert_eq!([brokers[0].conditions(), brokers[1].conditions()], ["", ""]);
}

#[tokio::test(start_paused = true)]
async fn one_damaged_byte_costs_only_its_batch() {
    let len = batch(0, 100).bytes.len();
    // The offset, the length, the epoch, the magic, the CRC and a record of the third batch, and then the directory.
    let places =
        [(0, 1), (7, 1), (7, 2), (8, 1), (11, 1), (12, 0x40), (16, 1), (18, 1), (100, 1), (3 * len + 9, 1)];
    for (is_segment, (at, bits)) in [true, false].into_iter().flat_map(|it| places.map(|place| (it, place))) {
        let is_directory = at > len;
        if is_directory && !is_segment {
            continue;
        }
        let (cluster, topic) = cluster(1).await;
        let segment_bytes = if is_segment { 5 * len } else { 1 << 20 };
        let sized = || Options { segment_bytes, inline_bytes_per_second: 0, ..options(1) };
        let broker = Broker::start(&cluster, &topic, sized()).await;
        let log = topic.logs[0];
        let appends = (0..5).map(|number| broker.append(log, batch(number, 100)));
        futures_util::future::try_join_all(appends).await.unwrap();
        sleep(seconds(1)).await;
        broker.storage.close().await.unwrap();
        assert_eq!(cluster.rows().segments, usize::from(is_segment));
        flip(&cluster, &cluster.keys().pop().unwrap(), 2 * len + at, bits);

        let losses = repair(&cluster).await.unwrap();
        match &losses[..] {
            [Loss::Nothing { .. }] if is_directory => {}
            [Loss::Records { offsets, .. }] => assert_eq!(*offsets, Offset(2)..Offset(3), "byte {at}"),
            _ => panic!("{losses:?}"),
        }
        let broker = Broker::start(&cluster, &topic, sized()).await;
        let kept = (0..5).filter(|it| is_directory || *it != 2).map(|it| (it, Some(it as usize)));
        assert_eq!(batches(&broker, log).await, Vec::from_iter(kept), "byte {at}");
    }
}

/// librdkafka commits the offset behind a marker, but not behind an empty batch. Its group would show a lag for ever.
#[tokio::test(start_paused = true)]
async fn lost_offsets_end_with_a_marker_only_at_the_end_of_the_log() {
    for (segment_bytes, is_last) in [(4000, true), (1 << 20, true), (4000, false)] {
        let (cluster, topic) = cluster(1).await;
        let sized = || Options { segment_bytes, inline_bytes_per_second: 0, ..options(1) };
        let broker = Broker::start(&cluster, &topic, sized()).await;
        let log = topic.logs[0];
        for _ in 0..2 {
            write(&broker, log, 0..100).await;
        }
        sleep(seconds(15)).await;
        broker.storage.close().await.unwrap();
        assert_eq!(cluster.keys().len(), 2);
        cluster.replace_object(&cluster.keys()[usize::from(is_last)], None);
        repair(&cluster).await.unwrap();

        let broker = Broker::start(&cluster, &topic, sized()).await;
        let at = Offset(if is_last { 199 } else { 99 });
        let header = *broker.read(log, ReadRequest::new(at, 1)).await.unwrap()[0].header();
        if is_last {
            let marker = BatchHeader::parse(&gap_marker(at, TimestampMs::NONE)).unwrap();
            assert_eq!(BatchHeader { leader_epoch: LeaderEpoch::NONE, ..header }, marker);
        } else {
            // A read skips empty batches.
            assert_eq!(header.base_offset, Offset(100));
        }
    }
}

/// A stopped cluster with six segments, and the offsets of its plain records. Three transactions begin at the offsets 0 to 2.
/// The third segment aborts the first one, and commits the second. The fifth segment aborts the third.
async fn with_transactions() -> (SimCluster, TopicRow, Vec<i64>) {
    let (cluster, topic) = cluster(1).await;
    let log = topic.logs[0];
    let broker = Broker::start(&cluster, &topic, Options { segment_bytes: 4000, ..options(1) }).await;
    let end = async |key, outcome| {
        coordinate(&cluster, &topic, ProducerInstance::new(key, 0), Step::End(outcome)).await;
        sleep(seconds(1)).await;
    };
    // These records do not fit into the current segment, and then fill one.
    let mut plain = Vec::new();
    let mut cut = async || {
        let first = broker.logs[&log].bounds().high_watermark.0;
        write(&broker, log, 100..200).await;
        sleep(seconds(2)).await;
        plain.extend(first..first + 100);
    };
    for key in 1..=3 {
        begin(&cluster, &topic, &broker, key).await;
    }
    cut().await;
    end(1, Outcome::Abort).await;
    end(2, Outcome::Commit).await;
    cut().await;
    end(3, Outcome::Abort).await;
    cut().await;
    sleep(seconds(15)).await;
    broker.storage.close().await.unwrap();
    assert_eq!((cluster.rows().segments, cluster.keys().len()), (6, 6));
    (cluster, topic, plain)
}

#[tokio::test(start_paused = true)]
async fn aborted_records_stay_hidden_after_the_repair_of_their_markers_segment() {
    for is_missing in [true, false] {
        let (cluster, topic, mut visible) = with_transactions().await;
        let key = &cluster.keys()[2];
        let bytes = cluster.replace_object(key, None).unwrap();
        cluster.replace_object(key, (!is_missing).then(|| bytes.slice(..bytes.len() - 20)));
        let losses = repair(&cluster).await.unwrap();
        if is_missing {
            assert_eq!(losses[1..], [Loss::AssumedAborts { count: 2, from: Offset(0) }]);
        } else {
            assert!(matches!(losses[..], [Loss::Nothing { .. }]), "{losses:?}");
            visible.insert(0, 1);
        }
        // A later transaction of the same producer is not hidden.
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        let log = topic.logs[0];
        visible.push(broker.logs[&log].bounds().high_watermark.0);
        let producer = ProducerInstance::new(1, 1);
        begin_as(&cluster, &topic, &broker, producer).await;
        coordinate(&cluster, &topic, producer, Step::End(Outcome::Commit)).await;
        sleep(seconds(1)).await;
        assert_eq!(offsets(&broker, log).await, visible);
    }
}

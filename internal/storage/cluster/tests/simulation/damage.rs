//! Missing and damaged objects: what goes on without them, and the repair.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use ottla_records::{LogId, Offset, Outcome, ProducerInstance};
use ottla_storage::{
    AbortedSearch, AppendError, ReadError, ReadRequest, SHARDS, SeededRandom, Shard, Storage, TopicRow,
    TopicStore,
};
use ottla_storage_cluster::{
    Loss, Options, Repair, RepairError,
    objects::{ObjectError, Objects, Revision},
};
use ottla_storage_sim::{SimCluster, SimHost};
use ottla_sweep::sample_or_full;
use tokio::time::{sleep, timeout};

use super::{
    broker::{
        Broker, Step, batch, build, builder, cluster, coordinate, is_gap, millis, number_of, options,
        seconds, tiny,
    },
    upkeep::{assert_becomes_empty, fill},
};

fn uploading() -> Options {
    Options { inline_bytes_per_second: 0, ..options(1) }
}

/// A stopped cluster whose logs have two records each. The object with the second ones is lost, and returned with its key.
async fn with_lost_object(partitions: u32) -> (SimCluster, TopicRow, String, Option<Bytes>) {
    let (cluster, topic) = cluster(partitions).await;
    let broker = Broker::start(&cluster, &topic, uploading()).await;
    for number in 0..2 {
        try_join_all(topic.logs.iter().map(|log| broker.append(*log, batch(number, 10)))).await.unwrap();
    }
    broker.storage.close().await.unwrap();
    let key = cluster.keys().pop().unwrap();
    let bytes = cluster.replace_object(&key, None);
    (cluster, topic, key, bytes)
}

async fn repair_with(host: SimHost, objects: impl Objects) -> Result<Vec<Loss>, RepairError> {
    let random = host.environment().random;
    let repair = Repair::plan(&host, Arc::new(objects), &*random, true).await?;
    repair.apply(&host).await?;
    Ok(repair.losses().iter().map(|(_, loss)| loss.clone()).collect())
}

pub async fn repair(cluster: &SimCluster) -> Result<Vec<Loss>, RepairError> {
    let losses = repair_with(cluster.host(), cluster.host()).await?;
    assert_eq!(cluster.check().await.unwrap().problems, [].into());
    Ok(losses)
}

/// The offset of each batch that stands for no gap, with its number unless it is a marker.
pub async fn batches(broker: &Broker, log: LogId) -> Vec<(i64, Option<usize>)> {
    let mut next = Offset::ZERO;
    let mut found = Vec::new();
    while next < broker.logs[&log].bounds().high_watermark {
        let read = broker.read(log, ReadRequest::new(next, 1 << 20)).await.unwrap();
        next = read.last().unwrap().header().next_offset();
        for batch in read.iter().filter(|it| !is_gap(it.header())) {
            found.push((
                batch.header().base_offset.0,
                (!batch.header().is_control()).then(|| number_of(batch)),
            ));
        }
    }
    found
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_with_a_long_directory_fails_only_its_reads() {
    let (cluster, topic, key, bytes) = with_lost_object(400).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[399];
    assert_eq!(broker.shards(), SHARDS);
    assert_eq!(broker.write(log, batch(2, 10)).await.unwrap().base_offset, Offset(2));
    for offset in 0..3 {
        match broker.read(log, ReadRequest::new(Offset(offset), 1 << 20)).await {
            Ok(read) => assert_eq!((read.len(), number_of(&read[0])), (1, offset as usize)),
            Err(error) => assert!(offset == 1 && matches!(error, ReadError::Damaged { .. }), "{error}"),
        }
    }
    cluster.replace_object(&key, bytes);
    assert_eq!(broker.numbers(log).await, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_of_an_old_release_stops_only_the_logs_that_may_be_in_it() {
    let (cluster, mut topic, key, bytes) = with_lost_object(2).await;
    cluster.drop_directory_copies();
    Broker::start(&cluster, &topic, options(1)).await.storage.close().await.unwrap();
    let old = topic.logs[0];
    let later = cluster.stores().create(ottla_conformance::topic(2, 1024)).await.unwrap();
    let new = *later.logs.iter().find(|log| Shard::of_log(**log) == Shard::of_log(old)).unwrap();
    topic.logs.push(new);
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    fill(&broker, new).await;
    sleep(seconds(20)).await;
    assert_eq!((broker.shards(), &*broker.conditions()), (SHARDS, "partitions-not-loaded"));
    assert_eq!(broker.write(old, batch(2, 10)).await, Err(AppendError::NotLeader));
    assert_eq!(cluster.check().await.unwrap().problems.len(), 2);

    cluster.replace_object(&key, bytes);
    broker.await_conditions("").await;
    broker.write(old, batch(2, 10)).await.unwrap();
    assert_eq!(broker.numbers(old).await, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn deleting_the_topic_ends_the_trouble_with_a_lost_directory() {
    let (cluster, topic, ..) = with_lost_object(2).await;
    cluster.drop_directory_copies();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.storage.topics().mark_deleting(topic.id).await.unwrap();
    assert_becomes_empty(&cluster).await;
    assert_eq!(broker.conditions(), "");
}

/// The oldest objects were chosen again and again.
#[tokio::test(start_paused = true)]
async fn lost_objects_do_not_keep_later_ones_from_being_merged() {
    let (cluster, topic, ..) = with_lost_object(2).await;
    cluster.replace_object(&cluster.keys()[0], None);
    let broker = Broker::start(&cluster, &topic, Options { merge_objects: 2, ..uploading() }).await;
    for number in 2..12 {
        broker.write(topic.logs[0], batch(number, 10)).await.unwrap();
    }
    sleep(seconds(10)).await;
    assert_eq!(cluster.rows().uploaded, 2);
}

#[tokio::test(start_paused = true)]
async fn merging_passes_a_lost_object_and_gives_up_nothing() {
    for is_restored in [true, false] {
        let (cluster, topic, key, bytes) = with_lost_object(1).await;
        let small = || Options { memory_bytes: 800 << 10, ..uploading() };
        let broker = Broker::start(&cluster, &topic, small()).await;
        let log = topic.logs[0];
        // The index has space for less than 300 of these runs behind damage.
        for number in 2..400 {
            timeout(seconds(10), broker.write(log, batch(number, 256 << 10))).await.unwrap().unwrap();
            sleep(millis(50)).await;
        }
        sleep(seconds(20)).await;
        assert!(cluster.object_bytes() < 1 << 20, "{:?}", cluster.rows());
        broker.storage.close().await.unwrap();
        cluster.replace_object(&key, bytes.clone());
        assert!(matches!(repair(&cluster).await, Err(RepairError::Returned(object)) if object.key() == key));
        cluster.replace_object(&key, None);
        let broker = Broker::start(&cluster, &topic, small()).await;
        sleep(seconds(2)).await;
        let cases = broker.storage.conditions().unwrap().cases("objects-damaged");
        assert!(cases[0].detail.contains(&key), "{cases:?}");
        assert_eq!(cluster.rows().dead, 1, "the lost object must not be deleted when it returns");
        if is_restored {
            cluster.replace_object(&key, bytes);
        } else {
            repair(&cluster).await.unwrap();
        }
        broker.await_conditions("").await;
        sleep(seconds(20)).await;
        let kept = (0..400).filter(|it| is_restored || *it != 1).map(|it| (it, Some(it as usize)));
        assert_eq!(batches(&broker, log).await, Vec::from_iter(kept));
        assert!(cluster.rows().dead == 0 && !cluster.keys().contains(&key));
    }
}

#[tokio::test(start_paused = true)]
async fn the_stand_in_of_a_shortened_object_keeps_its_remaining_bytes() {
    let (cluster, topic) = cluster(1).await;
    let small = || Options { memory_bytes: 800 << 10, ..uploading() };
    let broker = Broker::start(&cluster, &topic, small()).await;
    let log = topic.logs[0];
    try_join_all((0..3).map(|number| broker.append(log, batch(number, 100)))).await.unwrap();
    broker.storage.close().await.unwrap();
    let key = cluster.keys().pop().unwrap();
    let len = batch(0, 100).bytes.len();
    let rest = cluster.object(&key).unwrap().slice(..2 * len + 30);
    cluster.replace_object(&key, Some(rest.clone()));

    let broker = Broker::start(&cluster, &topic, small()).await;
    let mut next = 3;
    while cluster.rows().segments == 0 {
        assert!(next < 400, "{:?}", cluster.rows());
        broker.write(log, batch(next, 256 << 10)).await.unwrap();
        sleep(millis(50)).await;
        next += 1;
    }
    broker.storage.close().await.unwrap();
    let mut others = cluster.keys().into_iter().filter(|it| *it != key).filter_map(|it| cluster.object(&it));
    let stand_in = others.find(|it| it.starts_with(&rest)).expect("a segment has the remaining bytes");
    assert_eq!(stand_in[rest.len()..3 * len], vec![0; len - 30]);

    let losses = repair(&cluster).await.unwrap();
    assert!(
        matches!(&losses[..], [Loss::Records { offsets, .. }] if *offsets == (Offset(2)..Offset(3))),
        "{losses:?}"
    );
    let broker = Broker::start(&cluster, &topic, small()).await;
    let kept = (0..next).filter(|it| *it != 2).map(|it| (it as i64, Some(it)));
    assert_eq!(batches(&broker, log).await, Vec::from_iter(kept));
}

#[tokio::test(start_paused = true)]
async fn a_repair_gives_up_exactly_the_offsets_that_it_names() {
    for case in (0..12).step_by(sample_or_full(5, 1)) {
        let (cluster, topic) = cluster(1).await;
        let cluster = if case < 6 { cluster } else { cluster.without_bucket() };
        let broker = Broker::start(&cluster, &topic, tiny(1)).await;
        let log = topic.logs[0];
        fill(&broker, log).await;
        broker.write(log, batch(40, 1100)).await.unwrap();
        sleep(seconds(15)).await;
        broker.storage.close().await.unwrap();
        let keys = cluster.keys();
        let key = &keys[(keys.len() - 1) * (case % 3) / 2];
        let mut bytes = cluster.replace_object(key, None).unwrap().to_vec();
        bytes[100] ^= 1;
        cluster.replace_object(key, (case % 2 == 0).then(|| bytes.into()));

        let losses = repair(&cluster).await.unwrap();
        let [Loss::Records { offsets, why }] = &losses[..] else { panic!("{losses:?}") };
        assert!(why.contains(key) && offsets.end.0 - offsets.start.0 <= 4, "{losses:?}");
        assert_eq!(repair(&cluster).await.unwrap(), []);
        let broker = Broker::start(&cluster, &topic, tiny(1)).await;
        broker.write(log, batch(41, 2000)).await.unwrap();
        sleep(seconds(20)).await;
        let kept = (0..42).filter(|it| !offsets.contains(&Offset(*it))).map(|it| (it, Some(it as usize)));
        assert_eq!((batches(&broker, log).await, &*broker.conditions()), (kept.collect(), ""), "{case}");
        assert_eq!((cluster.keys().len(), cluster.object_bytes()), (cluster.rows().segments, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_keeps_the_intact_runs_of_a_segment() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, Options { segment_bytes: 1 << 20, ..options(1) }).await;
    let log = topic.logs[0];
    for number in 0..4 {
        broker.write(log, batch(number, 300_000)).await.unwrap();
    }
    sleep(seconds(2)).await;
    broker.storage.close().await.unwrap();
    let key = cluster.keys().pop().unwrap();
    let mut bytes = cluster.replace_object(&key, None).unwrap().to_vec();
    bytes[450_000] ^= 1;
    cluster.replace_object(&key, Some(bytes.into()));
    repair(&cluster).await.unwrap();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    assert_eq!(batches(&broker, log).await, [(0, Some(0)), (2, Some(2)), (3, Some(3))]);
}

#[tokio::test(start_paused = true)]
async fn a_repair_keeps_a_lost_abort_and_the_sequences_of_producers() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, uploading()).await;
    let log = topic.logs[0];
    let producer = ProducerInstance::new(7, 0);
    let idempotent = || build(builder(ProducerInstance::new(8, 0), 0), 1, 10, 1);
    coordinate(&cluster, &topic, producer, Step::Add(log)).await;
    broker.write(log, build(builder(producer, 0).transactional(), 0, 10, 1)).await.unwrap();
    let pending = broker.append(log, idempotent());
    coordinate(&cluster, &topic, producer, Step::End(Outcome::Abort)).await;
    pending.await.unwrap();
    sleep(seconds(1)).await;
    broker.storage.close().await.unwrap();
    cluster.keys()[1..].iter().for_each(|key| drop(cluster.replace_object(key, None)));
    let losses = repair(&cluster).await.unwrap();
    assert!(
        matches!(losses.last(), Some(Loss::Records { offsets, .. }) if offsets.end == Offset(3)),
        "{losses:?}"
    );

    // The first broker drops the rows of the lost objects.
    for _ in 0..2 {
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        assert_eq!(batches(&broker, log).await, [(0, Some(0)), (2, None)]);
        let search = broker.logs[&log].clone().find_aborted(AbortedSearch::new(Offset(0)..Offset(3), 9));
        assert_eq!(search.await.unwrap().into_found(), [(Offset(0), producer.id)]);
        assert!(broker.write(log, idempotent()).await.unwrap().duplicate);
        sleep(seconds(2)).await;
        broker.storage.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_skips_the_offsets_that_an_unknown_object_may_have() {
    let (cluster, topic, ..) = with_lost_object(1).await;
    cluster.drop_directory_copies();
    let losses = repair(&cluster).await.unwrap();
    assert!(matches!(losses[..], [Loss::End { from: Offset(1), .. }]), "{losses:?}");
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    broker.write(log, batch(2, 10)).await.unwrap();
    assert_eq!(batches(&broker, log).await, [(0, Some(0)), (1_000_000_001, Some(2))]);
}

/// A bucket that answers the downloads below a prefix with an error.
#[derive(Debug)]
struct Refusing(SimHost, &'static str, ObjectError);

#[async_trait]
impl Objects for Refusing {
    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ObjectError> {
        self.0.put(key, pieces).await
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        if key.starts_with(self.1) { Err(self.2.clone()) } else { self.0.get(key, range).await }
    }

    async fn revision(&self, key: &str) -> Result<Option<Revision>, ObjectError> {
        self.0.revision(key).await
    }

    async fn replace(&self, key: &str, bytes: Bytes, seen: Option<&Revision>) -> Result<bool, ObjectError> {
        self.0.replace(key, bytes, seen).await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError> {
        self.0.delete(keys).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError> {
        self.0.list(prefix, after).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_changes_nothing_when_in_doubt() {
    let (cluster, topic, key, bytes) = with_lost_object(1).await;
    let rows = cluster.rows();
    let copy = cluster.with_database(cluster.backup());
    for (prefix, error, expected) in [
        ("o/", ObjectError::Failed("AccessDenied".into()), "AccessDenied"),
        ("o/", ObjectError::Missing(String::new()), "but does not return it"),
        ("", ObjectError::Missing(String::new()), "belongs to another bucket"),
    ] {
        let refusal = repair_with(cluster.host(), Refusing(cluster.host(), prefix, error)).await.unwrap_err();
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.storage.close().await.unwrap();
    for copy in [copy, cluster.with_database(cluster.backup())] {
        assert!(matches!(repair(&copy).await, Err(RepairError::Copy)));
    }

    let host = cluster.host();
    let random = SeededRandom::new(9);
    let planned = Repair::plan(&host, Arc::new(host.clone()), &random, false).await.unwrap();
    cluster.replace_object(&key, bytes);
    assert!(matches!(planned.apply(&host).await, Err(RepairError::Changed)));
    assert_eq!((cluster.rows(), cluster.has_brokers()), (rows, false));
}

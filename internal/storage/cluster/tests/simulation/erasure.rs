//! Deleted records leave the live rows and objects within a day, and the bucket after the deletion delay.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use std::time::Duration;

use ottla_conformance::topic;
use ottla_records::{
    BatchBuilder, BatchHeader, Compression, LogId, NewRecord, Offset, Outcome, ProducerInstance, RecordBatch,
    TimestampMs,
    batch::{ATTRIBUTES_AT, HEADER_SIZE},
    crc::crc32c,
    recompress,
};
use ottla_storage::{
    AbortedSearch, BucketCall, CleanerPace, Compaction, CompactionScope, LogSettings, Produced, Random,
    ReadRequest, SeededRandom, Stamp, Storage, TopicRow, TopicStore,
};
use ottla_storage_cluster::Options;
use ottla_storage_sim::{Faults, SimCluster};
use ottla_sweep::amount;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::broker::{Broker, CREATED, Step, builder, cluster, coordinate, millis, options, seconds};

const MARKER: &str = "customer-4711";
const HOUR_MS: i64 = 3_600_000;
const DELETION_DELAY: Duration = seconds(20);
const EAGER: Compaction = Compaction {
    dirty_ratio: 0.0,
    min_lag: Duration::ZERO,
    max_lag: None,
    delete_retention: seconds(2),
    scope: CompactionScope::AllRecords,
};

/// A broker whose clock can skip hours. Each skip is followed by a few seconds for its upkeep.
struct Site {
    cluster: SimCluster,
    topic: TopicRow,
    log: LogId,
    broker: Broker,
    options: Options,
    settings: LogSettings,
    skipped_ms: i64,
}

impl Site {
    async fn new(settings: LogSettings) -> Self {
        let (cluster, topic) = cluster(1).await;
        Self::with(cluster, topic, settings, |_| ()).await
    }

    async fn with(
        cluster: SimCluster,
        topic: TopicRow,
        settings: LogSettings,
        adjust: impl FnOnce(&mut Options),
    ) -> Self {
        let mut options =
            Options { retention_interval: millis(500), deletion_delay: DELETION_DELAY, ..options(1) };
        adjust(&mut options);
        let broker = Broker::start(&cluster, &topic, options.clone()).await;
        let site = Self { log: topic.logs[0], cluster, topic, broker, options, settings, skipped_ms: 0 };
        site.configure();
        site
    }

    fn configure(&self) {
        self.broker.logs.values().for_each(|log| log.set_settings(self.settings.clone()));
        self.broker
            .storage
            .set_cleaner_pace(CleanerPace { backoff: millis(500), bytes_per_second: f64::MAX });
    }

    async fn restart(&mut self) {
        self.broker.storage.close().await.unwrap();
        self.start().await;
    }

    async fn start(&mut self) {
        let host = self.cluster.host();
        host.set_skipped_time(self.skipped_ms);
        self.broker = Broker::on(host, &self.topic, self.options.clone()).await.unwrap();
        self.configure();
    }

    async fn pass_minutes(&mut self, minutes: i64) {
        self.skipped_ms += minutes * 60_000;
        self.broker.host.set_skipped_time(self.skipped_ms);
        sleep(seconds(2)).await;
    }

    async fn pass_hours(&mut self, hours: i64) {
        for _ in 0..hours {
            self.pass_minutes(60).await;
        }
    }

    /// A batch with the present time. Each value is its own key too.
    fn batch(&self, mut builder: BatchBuilder, values: &[&str]) -> Produced {
        let timestamp = TimestampMs(CREATED.0 + self.skipped_ms);
        for value in values.iter().map(|it| Some(it.as_bytes())) {
            builder.push(&NewRecord { timestamp, key: value, value, headers: &[] }).unwrap();
        }
        produced(builder)
    }

    async fn write(&self, values: &[&str]) {
        self.broker.write(self.log, self.batch(BatchBuilder::new(), values)).await.unwrap();
    }

    async fn delete_before(&self, offset: i64) {
        self.broker.storage.delete_records(&self.broker.logs[&self.log], Offset(offset)).await.unwrap();
    }

    /// The offsets and values from the log's start on, without markers.
    async fn records(&self) -> Vec<(i64, String)> {
        let bounds = self.broker.logs[&self.log].bounds();
        let mut records = Vec::new();
        let mut next = bounds.log_start;
        while next < bounds.high_watermark {
            for batch in self.broker.read(self.log, ReadRequest::new(next, 1 << 20)).await.unwrap() {
                next = batch.header().next_offset();
                for record in batch.records().unwrap().map(Result::unwrap) {
                    if record.offset >= bounds.log_start && !batch.header().is_control() {
                        let value = String::from_utf8_lossy(record.value.unwrap_or_default());
                        records.push((record.offset.0, value.into()));
                    }
                }
            }
        }
        records
    }

    fn is_live(&self, text: &str) -> bool {
        self.cluster.live_bytes().iter().any(|bytes| contains(bytes, text))
    }

    fn is_in_bucket(&self, text: &str) -> bool {
        self.cluster.keys().iter().any(|key| contains(&self.cluster.object(key).unwrap(), text))
    }

    fn requests(&self, call: BucketCall) -> u64 {
        self.broker.storage.metrics().bucket.unwrap().calls[call as usize].requests
    }

    /// Checks that the marker is gone, and that the log has these records, also for its next owner.
    async fn assert_erased(&mut self, expected: &[(i64, String)]) {
        assert!(!self.is_live(MARKER), "{:?}", self.cluster.rows());
        assert_eq!(self.records().await, expected);
        sleep(DELETION_DELAY * 2).await;
        assert!(!self.is_in_bucket(MARKER));
        assert_eq!(self.broker.conditions(), "");
        self.restart().await;
        assert_eq!(self.records().await, expected);
        assert_eq!(self.cluster.check().await.unwrap().problems, [].into());
    }
}

fn produced(builder: BatchBuilder) -> Produced {
    let bytes = builder.build().unwrap();
    Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|it| it == text.as_bytes())
}

fn retention(days: u64) -> LogSettings {
    LogSettings { retention_age: Some(Duration::from_hours(24 * days)), ..LogSettings::default() }
}

#[tokio::test(start_paused = true)]
async fn deleted_records_go_from_rows_uploads_and_segments() {
    for case in 0..16 {
        let [has_bucket, is_in_segment, is_within_batch, restarts] = [1, 2, 4, 8].map(|bit| case & bit != 0);
        let (cluster, topic) = cluster(1).await;
        let cluster = if has_bucket { cluster } else { cluster.without_bucket() };
        let adjust = |it: &mut Options| it.inline_bytes_per_second = usize::from(is_within_batch) << 20;
        let mut site = Site::with(cluster, topic, retention(7), adjust).await;
        let batches: [&[&str]; 2] =
            if is_within_batch { [&["a", MARKER, "b"], &["c"]] } else { [&["a", MARKER], &["b", "c"]] };
        for batch in batches {
            site.write(batch).await;
        }
        site.pass_hours(if is_in_segment { 7 } else { 0 }).await;
        assert_eq!(site.cluster.rows().segments, usize::from(is_in_segment));
        site.delete_before(2).await;
        assert!(site.is_live(MARKER));
        for _ in 0..6 {
            if restarts {
                site.restart().await;
            }
            site.pass_hours(4).await;
        }
        site.assert_erased(&[(2, "b".into()), (3, "c".into())]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_log_keeps_no_records_of_another_in_shared_objects() {
    for deletes_topic in [false, true] {
        let mut site = Site::new(LogSettings::default()).await;
        let other = site.broker.storage.topics().create(topic(2, 1)).await.unwrap();
        let log = site.broker.storage.open_log(other.logs[0], LogSettings::default());
        site.write(&["a"]).await;
        site.pass_hours(5).await;
        let secret = site.broker.appender.append(log.clone(), site.batch(BatchBuilder::new(), &[MARKER]));
        site.write(&["b"]).await;
        secret.await.unwrap();
        site.pass_minutes(20).await;
        assert!(site.cluster.live_bytes().iter().any(|it| contains(it, MARKER) && contains(it, "b\x02b")));
        if deletes_topic {
            site.broker.storage.topics().mark_deleting(other.id).await.unwrap();
            site.broker.storage.delete_log(&log).await.unwrap();
        } else {
            site.broker.storage.delete_records(&log, Offset(1)).await.unwrap();
        }
        site.pass_hours(12).await;
        site.assert_erased(&[(0, "a".into()), (1, "b".into())]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn expired_records_leave_a_joined_segment_within_a_day() {
    let mut site = Site::new(retention(160)).await;
    let value = |period: i64| format!("{MARKER}-{period}.");
    for period in 0..16 {
        site.write(&[&value(period)]).await;
        site.pass_minutes(6 * 60).await;
    }
    assert!(site.cluster.rows().segments < 4, "{:?}", site.cluster.rows());
    site.pass_minutes(156 * 24 * 60 - 60).await;
    for hour in 0..5 * 24 {
        site.pass_hours(1).await;
        for period in 0..16 {
            let expired_for = hour - 6 * period;
            if expired_for < 0 {
                assert!(site.records().await.contains(&(period, value(period))), "{period} in hour {hour}");
            } else if expired_for >= 24 {
                assert!(!site.is_live(&value(period)), "{period} in hour {hour}");
            }
        }
    }
    site.assert_erased(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn an_expired_prefix_ends_at_held_records_and_those_without_a_timestamp() {
    let mut site = Site::new(LogSettings { kept_from: Some(Offset(1)), ..retention(7) }).await;
    let old = CREATED.0 - 30 * 24 * HOUR_MS;
    for (time, value) in
        [(old, MARKER), (old, "held"), (-1, "timeless"), (old, "behind"), (CREATED.0, "young")]
    {
        let mut builder = BatchBuilder::new();
        let value = Some(value.as_bytes());
        builder.push(&NewRecord { timestamp: TimestampMs(time), value, ..NewRecord::default() }).unwrap();
        site.broker.append(site.log, produced(builder));
    }
    sleep(seconds(1)).await;
    let all = site.records().await;
    assert_eq!(all.len(), 5);
    site.pass_hours(24).await;
    site.assert_erased(&all[1..]).await;
    site.broker.logs[&site.log].release_before(Offset(5));
    site.pass_hours(24).await;
    assert!(!site.is_live("held"));
    assert_eq!(site.records().await, all[2..]);
}

#[tokio::test(start_paused = true)]
async fn constant_deletions_cause_one_rewrite_a_day_across_restarts() {
    let mut site = Site::new(retention(7)).await;
    let values = Vec::from_iter((0..500).map(|number| format!("{MARKER}-{number}.")));
    site.write(&Vec::from_iter(values.iter().map(String::as_str))).await;
    site.pass_hours(7).await;
    let mut rewrites = Vec::new();
    for step in 1..=3 * 24 * 6 {
        site.delete_before(step as i64).await;
        if step % 30 == 0 {
            site.restart().await;
        }
        let before = site.cluster.live_bytes();
        site.pass_minutes(10).await;
        rewrites.extend((site.cluster.live_bytes() != before).then_some(step / 6));
        assert!(step < 24 * 6 || !site.is_live(&values[step - 24 * 6]), "step {step}");
    }
    assert!(rewrites.len() == 3 && rewrites.windows(2).all(|it| it[1] - it[0] >= 22), "{rewrites:?}");
}

#[tokio::test(start_paused = true)]
async fn aborted_records_stay_aborted_in_each_piece() {
    let (cluster, topic) = cluster(1).await;
    let mut site = Site::with(cluster, topic, LogSettings::default(), |it| it.memory_bytes = 24 << 20).await;
    let producer = ProducerInstance::new(7, 0);
    let large = "x".repeat(100_000);
    for number in 0..8 {
        coordinate(&site.cluster, &site.topic, producer, Step::Add(site.log)).await;
        let values = [if number == 0 { MARKER } else { "a" }, &large];
        let batch = site.batch(builder(producer, 2 * number).transactional(), &values);
        site.broker.write(site.log, batch).await.unwrap();
        let outcome = [Outcome::Abort, Outcome::Commit][number as usize % 2];
        coordinate(&site.cluster, &site.topic, producer, Step::End(outcome)).await;
        sleep(seconds(1)).await;
    }
    site.pass_hours(7).await;
    assert_eq!(site.cluster.rows().segments, 1);
    site.delete_before(1).await;
    let kept = site.records().await;
    site.pass_hours(24).await;
    assert!(site.cluster.rows().segments > 2, "{:?}", site.cluster.rows());
    site.assert_erased(&kept).await;
    let search = AbortedSearch::new(Offset(1)..Offset(24), usize::MAX);
    let found = site.broker.logs[&site.log].clone().find_aborted(search).await.unwrap().into_found();
    assert_eq!(Vec::from_iter(found.iter().map(|(first, _)| first.0)), [0, 6, 12, 18]);
}

#[tokio::test(start_paused = true)]
async fn a_compacted_log_with_a_trickle_loses_its_head() {
    // In the second case, compaction has left no record of the first batch from the start on.
    for again in ["b", "a"] {
        let mut site = Site::new(LogSettings { compaction: Some(EAGER), ..LogSettings::default() }).await;
        site.write(&[MARKER, "a"]).await;
        site.write(&[again]).await;
        site.pass_hours(1).await;
        site.delete_before(1).await;
        let mut kept = site.records().await;
        assert_eq!(kept.len(), if again == "a" { 1 } else { 2 });
        for hour in 0..24 {
            site.write(&[&hour.to_string()]).await;
            kept.push((3 + hour, hour.to_string()));
            site.pass_hours(1).await;
        }
        site.assert_erased(&kept).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_tombstone_erases_its_values_with_default_settings() {
    let compaction = Compaction { dirty_ratio: 0.5, delete_retention: Duration::from_hours(24), ..EAGER };
    let mut site = Site::new(LogSettings { compaction: Some(compaction), ..LogSettings::default() }).await;
    site.write(&[&"x".repeat(5000)]).await;
    for value in [Some(MARKER.as_bytes()), None] {
        site.pass_hours(7).await;
        let mut builder = BatchBuilder::new();
        let timestamp = TimestampMs(CREATED.0 + site.skipped_ms);
        builder.push(&NewRecord { timestamp, key: Some(b"key"), value, headers: &[] }).unwrap();
        site.broker.write(site.log, produced(builder)).await.unwrap();
    }
    for _ in 0..6 {
        site.restart().await;
        site.pass_hours(4).await;
    }
    site.assert_erased(&[(0, "x".repeat(5000)), (2, String::new())]).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_segment_stays_until_it_is_readable_again() {
    let mut site = Site::new(LogSettings::default()).await;
    site.write(&[MARKER, "a"]).await;
    site.pass_hours(7).await;
    sleep(DELETION_DELAY * 2).await;
    let [key] = &site.cluster.keys()[..] else { panic!("{:?}", site.cluster.keys()) };
    let intact = site.cluster.object(key).unwrap();
    let mut damaged = intact.to_vec();
    damaged[30] ^= 1;
    site.cluster.replace_object(key, Some(damaged.into()));
    site.delete_before(1).await;
    site.pass_hours(48).await;
    assert_eq!((&*site.broker.conditions(), site.cluster.keys()), ("objects-damaged", vec![key.clone()]));
    site.cluster.replace_object(key, Some(intact));
    sleep(seconds(20)).await;
    site.assert_erased(&[(1, "a".into())]).await;
}

#[tokio::test(start_paused = true)]
async fn a_compressed_batch_loses_its_deleted_records_unless_it_cannot_be_opened() {
    for is_readable in [true, false] {
        let mut site = Site::new(LogSettings::default()).await;
        let plain = site.batch(BatchBuilder::new(), &[MARKER, "a"]);
        let batch = RecordBatch::parse(plain.bytes.clone()).unwrap();
        let mut bytes = recompress(&batch, Compression::Zstd, 64 << 20).unwrap().to_vec();
        if !is_readable {
            bytes[HEADER_SIZE] ^= 1;
            let crc = crc32c(&bytes[ATTRIBUTES_AT..]);
            bytes[ATTRIBUTES_AT - 4..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
        }
        let header = BatchHeader::parse(&bytes).unwrap();
        site.broker.write(site.log, Produced { header, bytes: bytes.into(), ..plain }).await.unwrap();
        site.delete_before(1).await;
        site.pass_hours(24).await;
        let stored = site.broker.read(site.log, ReadRequest::new(Offset(1), 1)).await.unwrap();
        let stored = stored[0].header();
        let expected = if is_readable { (1, "") } else { (2, "retention-fails") };
        assert_eq!((stored.record_count, &*site.broker.conditions()), expected);
        assert_eq!((stored.next_offset(), stored.attributes), (Offset(2), header.attributes));
        site.delete_before(2).await;
        site.pass_hours(1).await;
        site.assert_erased(&[]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn faults_and_crashes_during_erasures_lose_no_record_and_leave_no_copy() {
    for seed in 0..amount("OTTLA_ERASURE_SEEDS", 2, 6) {
        let random = SeededRandom::new(seed);
        let below = |end: usize| (random.next_u64() % end as u64) as usize;
        let cluster = SimCluster::new(seed);
        let topic = cluster.stores().create(topic(1, 1)).await.unwrap();
        let settings = LogSettings { compaction: (seed % 2 == 1).then_some(EAGER), ..retention(365) };
        let mut site = Site::with(cluster, topic, settings, |_| ()).await;
        let mut kept = Vec::new();
        let mut deleted = Vec::new();
        for _ in 0..30 {
            let end = kept.len() + deleted.len();
            let new = Vec::from_iter((end..=end + below(6)).map(|at| (at as i64, format!("value-{at}."))));
            site.write(&Vec::from_iter(new.iter().map(|(_, value)| value.as_str()))).await;
            kept.extend(new);
            deleted.extend(kept.drain(..below(4).min(kept.len())));
            site.delete_before(deleted.len() as i64).await;
            site.cluster.set_faults(Faults {
                latency: millis(100),
                lateness: seconds(1),
                database: 0.01,
                bucket: 0.1,
                damage: 0.05,
            });
            site.skipped_ms += below(30) as i64 * HOUR_MS;
            site.broker.host.set_skipped_time(site.skipped_ms);
            sleep(millis(below(3000) as u64)).await;
            site.cluster.set_faults(Faults::default());
            if below(3) == 0 {
                site.broker.host.kill();
                site.start().await;
            }
            sleep(seconds(2)).await;
            assert!(within(seconds(60), async || site.broker.epoch(site.log).is_some()).await);
            assert_eq!(site.records().await, kept, "seed {seed}");
        }
        site.pass_hours(24).await;
        sleep(DELETION_DELAY * 3).await;
        for (_, value) in &deleted {
            assert!(!site.is_live(value) && !site.is_in_bucket(value), "seed {seed}: {value}");
        }
        assert_eq!(site.records().await, kept, "seed {seed}");
        assert_eq!(site.cluster.check().await.unwrap().problems, [].into());
    }
}

#[tokio::test(start_paused = true)]
async fn idle_logs_need_one_visit() {
    let (cluster, topic) = cluster(100).await;
    let mut site = Site::with(cluster, topic, retention(365), |it| it.scrub_interval = None).await;
    for log in site.broker.logs.values() {
        site.broker.write(log.id(), site.batch(BatchBuilder::new(), &[MARKER, "a"])).await.unwrap();
        site.broker.storage.delete_records(log, Offset(1)).await.unwrap();
    }
    site.pass_hours(24).await;
    site.assert_erased(&[(1, "a".into())]).await;
    sleep(seconds(20)).await;
    site.pass_hours(24).await;
    let gets = site.requests(BucketCall::Get);
    let objects = site.cluster.keys();
    site.pass_hours(48).await;
    // The broker reads the mark every two seconds.
    assert!(site.requests(BucketCall::Get) - gets < 60);
    assert_eq!(site.cluster.keys(), objects);
}

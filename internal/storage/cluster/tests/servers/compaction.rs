//! Compaction and erasure over the real tables.

use std::time::Duration;

use ottla_conformance::{bytes, read, topic};
use ottla_records::{Batches, NewRecord, Offset};
use ottla_storage::{CleanerPace, Compaction, CompactionScope, LogSettings, ReadRequest, Storage};
use ottla_storage_cluster::{Options, Postgres, check, objects::Objects};
use ottla_testing_internal::{PATIENCE, within};

use super::site::{Site, append, append_record, options, tiny};

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_segment_is_replaced_by_its_records_from_the_start_on() {
    let site = Site::new();
    let observer = site.observer().await;
    let store = site.open(Options { retention_interval: Duration::from_millis(50), ..options(1) }).await;
    let id = store.topics().create(topic(1, 1)).await.unwrap().logs[0];
    let log = store.open_log(id, LogSettings::default());
    for value in ["deleted", "kept"] {
        append(&store, &log, value).await.unwrap();
    }
    store.close().await.unwrap();

    observer.sql("UPDATE object SET written_at = written_at - 7 * 3600000").await;
    let store = site.open(Options { retention_interval: Duration::from_millis(50), ..options(1) }).await;
    let log = store.open_log(id, LogSettings::default());
    let segments = "SELECT base || '-' || end_offset FROM segment";
    observer.until(segments, "0-2").await;
    observer
        .sql("UPDATE segment SET written_at = written_at - 86400000, oldest_at = oldest_at - 86400000")
        .await;
    store.delete_records(&log, Offset(1)).await.unwrap();
    observer.until(segments, "1-2").await;
    observer.until("SELECT count(*) FROM object", "0").await;
    assert_eq!(observer.sql("SELECT segment_bytes = size FROM log, segment").await, "t");
    let mut batches = Batches::new(bytes(&read(log, ReadRequest::new(Offset(1), 1 << 20)).await.unwrap()));
    assert!(batches.next().unwrap().unwrap().bytes().ends_with(b"kept\0"));
    let report = check(&Postgres::read_only(&site.url, None).unwrap(), &site.s3(), true).await.unwrap();
    assert!(report.problems.is_empty(), "{report:?}");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn the_next_owner_continues_the_compaction_of_a_log() {
    let site = Site::new();
    let s3 = site.s3();
    let observer = site.observer().await;
    let compaction = Compaction {
        dirty_ratio: 0.0,
        min_lag: Duration::ZERO,
        max_lag: None,
        delete_retention: Duration::from_secs(3600),
        scope: CompactionScope::AllRecords,
    };
    let settings = LogSettings { compaction: Some(compaction), ..LogSettings::default() };
    let pace = CleanerPace { backoff: Duration::from_millis(20), bytes_per_second: f64::MAX };
    let first = site.open(tiny(1)).await;
    let id = first.topics().create(topic(1, 1)).await.unwrap().logs[0];
    let log = first.open_log(id, settings.clone());
    let value = [7; 6000];
    for (key, is_tombstone) in
        [("a", false), ("b", false), ("c", false), ("a", false), ("b", true), ("c", false)]
    {
        let (key, value) = (Some(key.as_bytes()), (!is_tombstone).then_some(&value[..]));
        append_record(&first, &log, &NewRecord { key, value, ..NewRecord::default() }).await.unwrap();
    }
    first.set_cleaner_pace(pace);
    observer.until("SELECT max(clean_end) FROM segment HAVING count(horizon) = 1", "6").await;
    first.close().await.unwrap();

    // The horizon in the row starts a round, but the one in the batch decides.
    observer.sql("UPDATE segment SET horizon = 1 WHERE horizon IS NOT NULL").await;
    let second = site.open(Options { segment_bytes: 8 << 10, ..tiny(2) }).await;
    let log = second.open_log(id, settings);
    second.set_cleaner_pace(pace);
    observer.until("SELECT count(*) FROM segment WHERE horizon > 1", "1").await;
    assert_eq!(observer.sql("SELECT base || '-' || end_offset FROM segment ORDER BY base").await, "0-5 5-6");
    let size = observer.sql("SELECT segment_bytes FROM log UNION SELECT sum(size) FROM segment").await;
    assert!(within(PATIENCE, async || size == log.size().to_string()).await, "the size");
    let batches =
        Batches::new(bytes(&read(log.clone(), ReadRequest::new(Offset(1), 1 << 20)).await.unwrap()));
    assert_eq!(Vec::from_iter(batches.map(|batch| batch.unwrap().header().base_offset.0)), [3, 4]);
    let report = check(&Postgres::read_only(&site.url, None).unwrap(), &s3, true).await.unwrap();
    assert!(report.problems.is_empty(), "{report:?}");
    assert!(
        within(PATIENCE, async || s3.list("o", None).await.unwrap().len() == 2).await,
        "only the segments"
    );
}

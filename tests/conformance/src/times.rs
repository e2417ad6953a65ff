//! The requirements for searches by time, and for deleting records.

use std::sync::Arc;

use bytes::Bytes;
use ottla_records::{BatchBuilder, Compression, Compressor, Level, NewRecord, Offset, TimestampMs};
use ottla_storage::{
    FoundRecord, Log, LogSettings, Random, ReadError, SeededRandom, Stamp, Storage, TimeQuery,
};
use ottla_sweep::sample_or_full;

use super::harness::{User, before_read, from, new_log, read};

/// The latest timestamp that a record gets here.
const LATEST: i64 = 2000;

/// Appends batches with all kinds of timestamps, deletes records, and compares every search with a look at all
/// records. The store must be empty and commit by itself.
///
/// # Panics
/// If the store violates a requirement.
pub async fn times(store: &dyn Storage) {
    let user = &mut User::new(store);
    let log = new_log(store, 1).await;
    log.set_settings(LogSettings {
        segment_bytes: 8 << 10,
        index_interval_bytes: 300,
        ..LogSettings::default()
    });
    check(&log, &[], 0).await;
    let random = SeededRandom::new(7);
    let below = |limit: u64| (random.next_u64() % limit).cast_signed();
    let mut records = Vec::new();
    let mut deleted = 0;
    for round in 0..300 {
        // Timestamps rise slowly and jump in between, as those of real clients do.
        let times: Vec<i64> =
            (0..=below(5)).map(|_| round * 5 + below(40) + 400 * (below(50) / 49)).collect();
        let times = if below(12) == 0 { vec![-1; times.len()] } else { times };
        let stamp = if below(8) == 0 { Stamp::AppendTime(TimestampMs(round * 5)) } else { Stamp::Keep };
        let appended = user.append_stamped(&log, batch(&times, below(3) == 0), stamp).await.unwrap();
        let shown = |time| stamp.append_time().map_or(time, |time| time.0);
        records.extend((appended.base_offset.0..).zip(times.into_iter().map(shown)));
        if round % 60 == 59 {
            check(&log, &records, deleted).await;
            deleted += below((records.len() as u64 - deleted.cast_unsigned()) / 3);
            assert_eq!(store.delete_records(&log, Offset(deleted)).await.unwrap(), Offset(deleted));
            check(&log, &records, deleted).await;
        }
    }
    let earlier = store.delete_records(&log, Offset(deleted / 2)).await.unwrap();
    assert_eq!(earlier, Offset(deleted), "deleted records do not come back");
    let gone = read(log.clone(), from(deleted - 1)).await;
    assert!(matches!(gone, Err(ReadError::OutOfRange { .. })), "{gone:?}");

    let end = log.bounds().high_watermark;
    assert_eq!(store.delete_records(&log, end.plus(5)).await.unwrap(), end);
    check(&log, &records, end.0).await;
    let next = user.append(&log, batch(&[1], false)).await.unwrap();
    assert_eq!((next.base_offset, next.log_start), (end, end));
    records.push((end.0, 1));
    check(&log, &records, end.0).await;
}

/// Compares searches in a log with the offsets and timestamps of its records. Those before `start` are deleted.
async fn check(log: &Arc<dyn Log>, records: &[(i64, i64)], start: i64) {
    before_read(log.as_ref());
    let left = &records[usize::try_from(start).unwrap()..];
    let found = |record: Option<&(i64, i64)>| {
        record.map(|(offset, timestamp)| FoundRecord {
            offset: Offset(*offset),
            timestamp: TimestampMs(*timestamp),
            leader_epoch: log.bounds().leader_epoch,
        })
    };
    for time in (0..=LATEST).step_by(sample_or_full(199, 23)) {
        let expected = found(left.iter().find(|record| record.1 >= time));
        let answer = log.clone().find_by_time(TimeQuery::AtOrAfter(TimestampMs(time))).await.unwrap();
        assert_eq!(answer, expected, "at {time}, from offset {start}");
    }
    let greatest = left.iter().map(|record| record.1).max().filter(|greatest| *greatest >= 0);
    let expected = greatest.and_then(|greatest| found(left.iter().find(|record| record.1 == greatest)));
    assert_eq!(log.clone().find_by_time(TimeQuery::Greatest).await.unwrap(), expected, "from offset {start}");

    let segments = log.clone().segments().await.unwrap();
    assert!(!segments.is_empty() || left.is_empty());
    if let (Some((first, _)), Some(greatest)) = (segments.first(), greatest) {
        assert_eq!(*first, Offset(start));
        assert!(segments.iter().any(|(_, time)| time.0 >= greatest), "{segments:?}");
    }
    assert!(segments.is_sorted_by_key(|(offset, _)| *offset), "{segments:?}");
}

fn batch(times: &[i64], compressed: bool) -> Bytes {
    let mut builder = BatchBuilder::new();
    for time in times {
        let record =
            NewRecord { timestamp: TimestampMs(*time), value: Some(&[b'v'; 50]), ..NewRecord::default() };
        builder.push(&record).unwrap();
    }
    if compressed {
        let mut compressor = Compressor::new(Level::default_of(Compression::Lz4)).unwrap();
        builder.build_compressed(&mut compressor).unwrap()
    } else {
        builder.build().unwrap()
    }
}

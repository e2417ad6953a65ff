//! Compaction against a map of the last values, with transactions, all codecs, power cuts and failing disks.
//! `OTTLA_COMPACTION_SEEDS` sets the number of random logs.

use crate::harness::{self, settle, simulated};
mod last_tombstone;
mod model;
mod tools;

use std::{ops::Range, path::Path, sync::Arc, time::Duration};

use model::{EAGER, HOUR, Model, ROOT, Running, last, values};
use ottla_conformance as conformance;
use ottla_records::Offset;
use ottla_storage::{Compaction, Disk, Log, LogSettings, ManualClock, ReadRequest, TimeQuery};
use ottla_storage_files::{disk::read_file, segment::TimesEntry};
use ottla_sweep::{amount, sample_or_full};
use ottla_testing_internal::{FailingDisk, Failure, NOTHING, PATIENCE, PowerCut, SimDisk, within};
use tokio::time::sleep;

fn seeds(full: u64) -> Range<u64> {
    0..amount("OTTLA_COMPACTION_SEEDS", 1, full)
}

/// A log that was not cleaned yet.
async fn written(seed: u64, batches: usize) -> (SimDisk, Running, Model) {
    let disk = SimDisk::recording(Path::new(ROOT));
    let mut model = Model::new(seed);
    let mut it = Running::open(disk.clone(), &Arc::new(ManualClock::at(1_700_000_000_000)));
    model.write(&mut it, batches).await;
    (disk, it, model)
}

fn files(disk: &SimDisk, extension: &str) -> usize {
    // A power cut before the first checkpoint can remove the directory.
    disk.list(Path::new("/data/logs/1"))
        .unwrap_or_default()
        .iter()
        .filter(|it| it.extension().unwrap() == extension)
        .count()
}

/// Lets time pass until the tombstones are gone.
async fn expire(it: &Running, model: &mut Model) {
    model.committed = values(&model.committed);
    for _ in 0..3000 {
        it.clock.advance(HOUR);
        if it.read().await.0 == model.committed {
            return;
        }
        sleep(Duration::from_millis(5)).await;
    }
    panic!("tombstones stay");
}

#[tokio::test]
async fn the_last_value_of_each_key_stays() {
    for seed in seeds(2) {
        let (disk, mut it, mut model) = written(seed, 40).await;
        for _ in 0..4 {
            it.compact(EAGER);
            model.write(&mut it, 40).await;
            let start = it.log.bounds().high_watermark.plus(-i64::from(model.below(250)));
            model.committed =
                model.committed.split_off(&it.store.store.delete_records(&it.log, start).await.unwrap());
            it.reach(&model, &last(&model.committed)).await;
            expire(&it, &mut model).await;
            it.store.close();
            it = Running::open(disk.clone(), &it.clock);
            assert_eq!(it.read().await.0, model.committed, "seed {seed}");
        }
        it.store.close();
    }
}

#[tokio::test]
async fn the_cleaner_passes_a_batch_that_it_cannot_open_and_catches_up_when_that_is_deleted() {
    let (_, mut it, mut model) = written(10, 0).await;
    let start = it.log.bounds().high_watermark;
    // Its CRC is right, but its records are not what its codec writes.
    let mut bytes = harness::batch("value", 1).to_vec();
    bytes[22] |= 1;
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    it.store.append(&it.log, bytes.clone().into()).await.unwrap();
    let from = it.log.bounds().high_watermark;
    model.write(&mut it, 60).await;
    it.compact(EAGER);
    for _ in 0..2 {
        it.reach_from(from, &last(&model.committed)).await;
        it.clock.advance(48 * HOUR);
        model.write(&mut it, 5).await;
    }
    assert!(within(PATIENCE, async || it.store.store.metrics().compaction_failing == 1).await);
    let kept = conformance::read(it.log.clone(), ReadRequest::new(start, 1)).await.unwrap();
    assert_eq!(conformance::bytes(&kept)[17..bytes.len()], bytes[17..]);
    it.store.store.delete_records(&it.log, from).await.unwrap();
    expire(&it, &mut model).await;
    it.store.close();
}

/// The cleaner is paced all the time, and the store's clock stands still.
#[tokio::test]
async fn cleaning_finishes_while_commits_never_pause() {
    let (disk, mut it, model) = written(1, 40).await;
    disk.slow_down(Path::new("/data/wal"), Duration::from_millis(5));
    let busy = it.store.log(2);
    let bytes = harness::batch(&"v".repeat(16 << 10), 1);
    it.compact(EAGER);
    let produce = async {
        while it.store.store.metrics().compacted_bytes == 0 {
            it.store.append(&busy, bytes.clone()).await.unwrap();
        }
    };
    tokio::time::timeout(PATIENCE, produce).await.unwrap();
    it.reach(&model, &last(&model.committed)).await;
    it.store.close();
}

#[tokio::test]
async fn several_cleaners_clean_all_logs_and_one_does_not_hold_up_the_others() {
    let disk = SimDisk::recording(Path::new(ROOT));
    let mut it =
        Running::with_cleaners(disk.clone(), &Arc::new(ManualClock::at(1_700_000_000_000)), 3, 32 << 20);
    let mut models = [1, 2, 3].map(|id| (id, Model::new(id)));
    for (id, model) in &mut models {
        it.turn_to(*id);
        model.write(&mut it, 40).await;
    }
    // The cleaner of the first log waits for the disk.
    disk.hold_writes(Path::new("/data/logs/1/00000000000000000000.log.new"));
    it.turn_to(1);
    it.compact(EAGER);
    assert!(within(PATIENCE, async || disk.holds_a_write()).await);
    for (id, model) in models.iter().rev() {
        if *id == 1 {
            disk.release_writes();
        }
        it.turn_to(*id);
        it.compact(EAGER);
        it.reach(model, &last(&model.committed)).await;
    }
    it.store.close();
}

#[tokio::test]
async fn a_power_cut_or_a_kill_at_any_step_loses_no_value_and_revives_none() {
    for seed in seeds(1) {
        let (disk, it, mut model) = written(seed, 18).await;
        let first = disk.record().ops().len();
        let committed = model.committed.clone();
        it.compact(EAGER);
        expire(&it, &mut model).await;
        it.store.close();
        model.committed = committed;
        let record = disk.record();
        assert!(record.ops().len() > first + 100);
        for at in (first..=record.ops().len()).step_by(sample_or_full(11, 1)) {
            let cut = |record, at, seed| {
                SimDisk::from_image(PowerCut::new(record, at, NOTHING).image(Path::new(ROOT), seed))
            };
            let check = async |disk: SimDisk| {
                let after = Running::open(disk.clone(), &it.clock);
                model.check(&after.read().await.0);
                assert_eq!(
                    (after.log.bounds().high_watermark, files(&disk, "new") + files(&disk, "swap")),
                    (it.log.bounds().high_watermark, 0)
                );
                after.store.close();
            };
            check(cut(&record, at, at as u64)).await;
            // The power fails during the start after a kill.
            let killed = SimDisk::after_kill(&record, at, seed);
            let before = killed.record().ops().len();
            check(killed.clone()).await;
            let again = killed.record();
            check(cut(&again, again.ops().len().min(before + usize::from(model.below(30))), at as u64)).await;
        }
    }
}

#[tokio::test]
async fn a_disk_that_fails_at_any_step_loses_no_value() {
    let (disk, it, model) = written(1, 12).await;
    it.store.close();
    for at in 0..50 {
        let disk = SimDisk::from_image(disk.image());
        let failing = FailingDisk::new(Arc::new(disk.clone()), Failure::Broken, u64::MAX)
            .only_below(Path::new("/data/logs"));
        let during = Running::open(failing.clone(), &it.clock);
        failing.fail_after(at);
        during.compact(EAGER);
        assert!(within(PATIENCE, async || failing.has_failed()).await);
        let _ = during.store.try_close();
        let after = Running::open(disk, &it.clock);
        model.check(&after.read().await.0);
        after.store.close();
    }
}

#[tokio::test]
async fn a_full_disk_at_the_commit_of_a_swap_only_delays_the_round() {
    let (disk, it, model) = written(1, 12).await;
    it.store.close();
    let full = FailingDisk::new(Arc::new(disk.clone()), Failure::FullDirectory(1), 0)
        .only_below(Path::new("/data/logs"));
    let it = Running::open(full.clone(), &it.clock);
    it.compact(EAGER);
    assert!(within(PATIENCE, async || full.has_failed() && files(&disk, "new") == 0).await);
    let is_retried = async || {
        it.clock.advance(Duration::from_secs(1));
        files(&disk, "cleaned") > 0
    };
    assert!(within(PATIENCE, is_retried).await);
    it.reach(&model, &last(&model.committed)).await;
    it.store.close();
}

#[tokio::test]
async fn a_slow_reader_finishes_on_the_old_segment() {
    let (disk, it, model) = written(2, 60).await;
    assert!(within(PATIENCE, async || files(&disk, "log") > 2).await);
    let read = conformance::read(it.log.clone(), ReadRequest::new(Offset(0), 1000)).await.unwrap();
    let mut released = read.origin.clone();
    it.log.release_files(&mut released);
    let read_released = async || it.log.clone().read_again(released.clone(), 5, 1000).await;
    assert_eq!(read_released().await.unwrap(), conformance::bytes(&read)[5..]);
    it.compact(EAGER);
    it.reach(&model, &last(&model.committed)).await;
    assert_eq!(
        it.log.clone().read_again(read.origin.clone(), 5, 1000).await.unwrap(),
        conformance::bytes(&read)[5..]
    );
    assert!(
        it.log.clone().read_again(Offset(0).into(), 5, 1000).await.is_err(),
        "other bytes must not pass for those of the tail"
    );
    drop(read);
    let is_gone = async || read_released().await.is_err();
    assert!(within(PATIENCE, is_gone).await, "a released origin must not keep the old segment");
    it.store.close();
}

#[test]
fn the_lag_the_ratio_and_the_free_space_hold_the_cleaner_back() {
    simulated(async || {
        let (disk, it, model) = written(3, 60).await;
        let is_untouched = async || {
            settle().await;
            it.read().await.0 == model.committed
        };
        let lazy = Compaction { dirty_ratio: 1.0, max_lag: Some(HOUR), ..EAGER };
        for compaction in [Compaction { min_lag: HOUR, max_lag: None, ..EAGER }, lazy] {
            it.compact(compaction);
            assert!(is_untouched().await);
        }
        disk.report_free(1000);
        it.clock.advance(HOUR);
        assert!(is_untouched().await);
        disk.report_free(1 << 30);
        settle().await;
        it.clock.advance(Duration::from_secs(1));
        it.reach(&model, &last(&model.committed)).await;
        it.store.close();
    });
}

#[test]
fn tombstones_are_applied_after_twenty_hours_although_the_broker_keeps_restarting() {
    simulated(async || {
        let (disk, mut it, model) = written(3, 60).await;
        for hours in [5, 10, 15, 20] {
            it.compact(Compaction { dirty_ratio: 1.0, max_lag: None, ..EAGER });
            settle().await;
            it.clock.advance(4 * HOUR);
            settle().await;
            assert_eq!(it.read().await.0, model.committed, "before hour {hours}");
            it.clock.advance(HOUR + Duration::from_secs(60));
            if hours < 20 {
                settle().await;
                it.store.close();
                it = Running::open(disk.clone(), &it.clock);
            }
        }
        it.reach(&model, &last(&model.committed)).await;
        it.store.close();
    });
}

#[test]
fn an_open_transaction_replaces_nothing() {
    simulated(async || {
        let (disk, mut it, mut model) = written(4, 30).await;
        for _ in 0..40 {
            model.append(&mut it, 0).await;
        }
        it.compact(EAGER);
        assert!(within(PATIENCE, async || files(&disk, "cleaned") > 0).await);
        settle().await;
        model.check(&it.read().await.0);
        it.store.close();
    });
}

#[tokio::test]
async fn markers_go_after_their_records_and_a_cleaned_log_is_found_by_time_and_expires() {
    let (disk, mut it, mut model) = written(6, 10).await;
    for _ in 0..80 {
        model.append(&mut it, 3).await;
    }
    it.compact(EAGER);
    assert!(it.reach(&model, &last(&model.committed)).await > 0);
    expire(&it, &mut model).await;
    assert_eq!((it.read().await.1, files(&disk, "txnindex")), (0, 0));
    it.store.close();
    let it = Running::open(disk.clone(), &it.clock);
    for time in model.committed.values().map(|entry| entry.time) {
        let found = it.log.clone().find_by_time(TimeQuery::AtOrAfter(time)).await.unwrap().unwrap();
        assert_eq!(found.offset, *model.committed.iter().find(|(_, entry)| entry.time >= time).unwrap().0);
    }
    let cached = read_file(&disk, Path::new("/data/segment.times")).unwrap();
    assert!(cached.chunks(TimesEntry::LEN).all(|it| !TimesEntry::decode(it).unwrap().times.has_untimed));
    it.log.set_settings(LogSettings { retention_age: Some(HOUR), ..model::settings(Some(EAGER)) });
    it.clock.advance(HOUR);
    assert!(within(PATIENCE, async || it.log.bounds().log_start == it.log.bounds().high_watermark).await);
    it.store.close();
}

#[tokio::test]
async fn a_segment_that_could_not_be_begun_hides_no_records() {
    for at in 0..12 {
        let (disk, it, mut model) = written(7, 2).await;
        it.store.close();
        let full = FailingDisk::new(Arc::new(disk.clone()), Failure::Full(1), u64::MAX)
            .only_below(Path::new("/data/logs"));
        let mut during = Running::open(full.clone(), &it.clock);
        full.fail_after(at);
        during.compact(EAGER);
        assert!(within(PATIENCE, async || full.has_failed()).await);
        during.log.set_settings(model::settings(None));
        model.write(&mut during, 30).await;
        during.store.close();
        let after = Running::open(disk, &it.clock);
        model.check(&after.read().await.0);
        after.store.close();
    }
}

#[tokio::test]
async fn segments_are_merged_under_retention_too() {
    let (disk, it, model) = written(8, 60).await;
    assert!(within(PATIENCE, async || files(&disk, "log") > 6).await);
    it.log.set_settings(LogSettings {
        retention_age: Some(HOUR),
        segment_bytes: 1 << 20,
        ..model::settings(Some(EAGER))
    });
    it.reach(&model, &last(&model.committed)).await;
    assert!(within(PATIENCE, async || files(&disk, "log") == 2).await);
    it.store.close();
}

#[test]
fn the_end_of_the_log_stays_without_keeping_the_cleaner_busy() {
    simulated(async || {
        let (disk, it, mut model) = written(9, 0).await;
        it.compact(EAGER);
        while it.read().await.1 > 1 {
            expire(&it, &mut model).await;
            settle().await;
        }
        assert!(within(PATIENCE, async || files(&disk, "swap") == 0).await);
        let renames = || {
            disk.record()
            .ops()
            .iter()
            .filter(
                |op| matches!(op, ottla_testing_internal::Op::Rename(_, to) if to.starts_with("/data/logs")),
            )
            .count()
        };
        let before = renames();
        it.clock.advance(HOUR);
        settle().await;
        assert_eq!((it.read().await.1, renames()), (1, before));
        it.store.close();
    });
}

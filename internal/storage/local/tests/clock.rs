//! The last known time in a data directory.

use std::{fs, path::Path, sync::Arc};

use ottla_storage::{Clock, ManualClock, SeededRandom, Storage, SystemClock, clock_numbers::lowest_epoch};
use ottla_storage_files::data_dir::CLOCK_FILE;
use ottla_storage_local::{Environment, LocalStorage, RealDisk};
use ottla_storage_tools::{backup, restore};
use tempfile::tempdir;

use crate::fixture;

fn open(dir: &Path, years_ahead: i64) -> LocalStorage {
    let environment = Environment {
        disk: Arc::new(RealDisk::probe(dir).unwrap()),
        clock: Arc::new(ManualClock::at(SystemClock::new().wall().0 + years_ahead * 365 * 86_400_000)),
        random: Arc::new(SeededRandom::new(1)),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    LocalStorage::open(environment, dir, &fixture::options()).unwrap()
}

async fn check(dir: &Path, years_ahead: i64) {
    let store = open(dir, years_ahead);
    let wrong = store.conditions().unwrap().cases("clock-wrong");
    let cases = |subject: &str| wrong.iter().filter(|it| it.subject == subject).count();
    assert_eq!([cases("ahead"), cases("behind")], [years_ahead > 0, years_ahead < 0].map(usize::from));
    assert!((store.leader_epoch().0 - lowest_epoch(SystemClock::new().wall())).abs() < 600);
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_wrong_clock_is_noticed_at_each_start_and_in_each_copy() {
    let dir = tempdir().unwrap();
    let killed = tempdir().unwrap();
    let copies = tempdir().unwrap();
    let [saved, restored] = ["saved", "restored"].map(|name| copies.path().join(name));
    let store = open(dir.path(), 0);
    fixture::copy_running(dir.path(), killed.path());
    store.close().await.unwrap();
    backup(dir.path(), &saved).unwrap();
    restore(&saved, &restored).unwrap();
    for dir in [dir.path(), killed.path(), &restored] {
        for years_ahead in [-10, -10, 10, 10, 0] {
            check(dir, years_ahead).await;
        }
    }
}

#[tokio::test]
async fn the_times_of_other_files_replace_a_missing_or_damaged_one() {
    let dir = tempdir().unwrap();
    open(dir.path(), 0).close().await.unwrap();
    fs::remove_file(dir.path().join(CLOCK_FILE)).unwrap();
    check(dir.path(), 10).await;
    fs::write(dir.path().join(CLOCK_FILE), "damaged").unwrap();
    check(dir.path(), 10).await;
    check(dir.path(), 0).await;
}

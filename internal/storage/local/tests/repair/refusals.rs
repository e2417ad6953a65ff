//! The directories that a repair leaves unchanged, or must not take for new ones.

use std::{fs, path::Path};

use ottla_storage::Storage;
use ottla_storage_tools::{
    inspect::InspectError,
    offline::StoredData,
    repair::{Repair, RepairError},
};
use ottla_testing_internal::scratch_dir;

use super::{
    files::{change, checkpoint},
    killed::{Killed, logs},
};
use crate::fixture::{FIRST, Writer, build, contents, files_of, open, plain};

/// The rows of the topics may have been only in the journal of the state database.
#[tokio::test]
async fn a_used_state_database_alone_is_not_taken_for_a_new_directory() {
    let dir = scratch_dir();
    let store = open(dir.path());
    store.topics().cluster_id("a-cluster").await.unwrap();
    store.close().await.unwrap();
    drop(store);
    for part in ["wal", "checkpoint", "logs"] {
        fs::remove_dir_all(dir.path().join(part)).unwrap();
    }
    let error = StoredData::open(dir.path()).err().unwrap().to_string();
    assert!(error.contains("missing"), "{error}");
}

/// A copy can lack the lock file. Then a broker can start after the losses were listed.
#[tokio::test]
async fn records_written_after_the_plan_stay() {
    let killed = Killed::new().await;
    let dir = killed.copy();
    change(&files_of(dir.path(), FIRST, "log")[0], |bytes| bytes[10_000] ^= 1);
    fs::remove_file(dir.path().join("lock")).unwrap();
    let repair = Repair::plan(dir.path()).unwrap();
    let store = open(dir.path());
    let [_, second] = logs(&store);
    assert_eq!(Writer::new(&store).write(&second, plain(1)).await.0, killed.ends[1]);
    store.close().await.unwrap();
    repair.apply().unwrap().unwrap();
    let store = open(dir.path());
    let [_, second] = logs(&store);
    assert_eq!(second.bounds().high_watermark.0, killed.ends[1] + 1);
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_directory_that_needs_no_repair_stays_as_it_is() {
    let killed = Killed::new().await;
    let dir = killed.copy();
    let before = contents(dir.path());
    let repair = Repair::plan(dir.path()).unwrap();
    assert!(!repair.is_needed(), "{repair}");
    assert_eq!(repair.apply().unwrap(), None);
    assert_eq!(contents(dir.path()), before);
    let new = scratch_dir();
    open(new.path()).close().await.unwrap();
    assert!(!Repair::plan(new.path()).unwrap().is_needed());
}

#[tokio::test]
async fn some_directories_are_refused() {
    let dir = scratch_dir();
    let refused = |dir: &Path| Repair::plan(dir).unwrap_err();
    assert!(matches!(refused(dir.path()), RepairError::Inspect(InspectError::NoDataDirectory { .. })));
    build(dir.path()).await;
    let store = open(dir.path());
    assert!(matches!(refused(dir.path()), RepairError::Inspect(InspectError::InUse { .. })));
    store.close().await.unwrap();
    change(&checkpoint(dir.path()), |bytes| bytes[8] = 9);
    assert!(refused(dir.path()).to_string().contains("written by a newer version"));
}

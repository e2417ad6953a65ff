//! Tests which records a consumer of committed records sees after a repair.

use std::{collections::HashMap, fs, path::Path, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{BatchHeader, Outcome, ProducerInstance};
use ottla_storage::{LogSettings, Storage};
use ottla_storage_local::{LocalStorage, Options};
use ottla_storage_tools::{inspect, repair::Repair};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::scratch_dir;
use tempfile::TempDir;

use crate::fixture::{self, FIRST, SECOND, Writer, files_of, transactions};

/// A word for each offset: producer, epoch, and `r` for a record, `c` for a commit or `a` for an abort.
const MIXED: &str = "10r 20r 10a 10r 20r 10c 10r 21c 21r 10a 22a 22r 23c 30r 10r 10c";
/// The committed offsets, and the first offsets of open transactions.
const SEEN: [&[i64]; 2] = [&[1, 3, 4, 11], &[13]];

fn open(dir: &Path) -> LocalStorage {
    let options = Options {
        arena_bytes: 4 << 20,
        wal_max: Some(96 << 10),
        wal_file_bytes: 32 << 10,
        bypass_bytes: Some(0),
        checkpoint_interval: Duration::ZERO,
        ..Options::default()
    };
    fixture::try_open_with(dir, &options).unwrap()
}

/// Writes two logs, and then `later` plain batches. With 30 of these, the transactions are only in segments.
async fn build(scripts: [&str; 2], later: i64) -> TempDir {
    let dir = scratch_dir();
    let store = open(dir.path());
    store.topics().create(conformance::topic(1, 2)).await.unwrap();
    let mut writer = Writer::new(&store);
    let logs = [(FIRST, 400), (SECOND, 1 << 20)].map(|(id, segment_bytes)| {
        store.open_log(id, LogSettings { segment_bytes, ..LogSettings::default() })
    });
    for (log, script) in logs.iter().zip(scripts) {
        let mut sequences = HashMap::new();
        for word in script.split_whitespace() {
            let producer = ProducerInstance::new(word[..1].parse().unwrap(), word[1..2].parse().unwrap());
            match &word[2..] {
                "c" => transactions::mark(&store, log, producer, Outcome::Commit).await,
                "a" => transactions::mark(&store, log, producer, Outcome::Abort).await,
                _ => {
                    let sequence = sequences.entry(word).and_modify(|it| *it += 1).or_insert(0);
                    writer.write(log, transactions::batch(producer, *sequence)).await;
                }
            }
        }
    }
    for number in 0..later {
        writer.write(&logs[1], fixture::plain(number)).await;
    }
    store.close().await.unwrap();
    dir
}

/// Damages the batches with these offsets in the segments of the first log.
fn lose(dir: &Path, offsets: &[i64]) {
    for path in files_of(dir, FIRST, "log") {
        let mut bytes = fs::read(&path).unwrap();
        let mut at = 0;
        while let Ok(header) = BatchHeader::parse(&bytes[at..]) {
            at += header.length;
            bytes[at - 1] ^= u8::from(offsets.contains(&header.base_offset.0));
        }
        fs::write(path, bytes).unwrap();
    }
}

fn lose_checkpoint_and_indexes(dir: &Path) {
    fs::remove_dir_all(dir.join("checkpoint")).unwrap();
    files_of(dir, FIRST, "txnindex").iter().for_each(|path| fs::remove_file(path).unwrap());
}

/// Repairs the directory, and compares the first log as in [`SEEN`]. Returns the report.
async fn check(dir: &Path, expected: [&[i64]; 2]) -> String {
    let repair = Repair::plan(dir).unwrap();
    let report = repair.to_string();
    assert!(repair.apply().unwrap().is_some());
    inspect::check(dir, &mut |problem| panic!("{problem}")).unwrap();
    assert!(!Repair::plan(dir).unwrap().is_needed());
    let store = open(dir);
    let log = store.open_log(FIRST, LogSettings::default());
    let committed = Vec::from_iter(transactions::committed(&log).await.iter().map(|it| it.base_offset.0));
    let open = Vec::from_iter(log.open_transactions().iter().map(|it| it.first.0));
    assert_eq!([committed, open], expected, "{report}");
    store.close().await.unwrap();
    report
}

#[tokio::test]
async fn a_damaged_index_is_reported_and_rebuilt() {
    let dir = build([MIXED, ""], 30).await;
    let index = files_of(dir.path(), FIRST, "txnindex").remove(1);
    let bytes = fs::read(&index).unwrap();
    for (damage, what) in
        [(Some(&[1; 99][..]), "its CRC"), (Some(&bytes[..9]), "too short"), (None, "missing")]
    {
        damage.map_or_else(|| fs::remove_file(&index), |bytes| fs::write(&index, bytes)).unwrap();
        let mut problems = Vec::new();
        inspect::check(dir.path(), &mut |problem| problems.push(problem.clone())).unwrap();
        assert!(matches!(&problems[..], [it] if it.path == index && it.what.contains(what)), "{problems:?}");
        assert!(check(dir.path(), SEEN).await.contains(".txnindex is missing or damaged"));
        assert_eq!(fs::read(&index).unwrap(), bytes);
    }
}

#[tokio::test]
async fn the_batches_alone_are_enough() {
    for later in [0, 30] {
        let dir = build([MIXED, ""], later).await;
        lose_checkpoint_and_indexes(dir.path());
        check(dir.path(), SEEN).await;
    }
}

#[tokio::test]
async fn lost_batches_and_markers_change_no_recorded_outcome() {
    let built = build([MIXED, ""], 30).await;
    let several = [vec![2, 3], vec![5, 6], vec![2, 5, 7, 9, 10, 12, 15], vec![7, 8, 9, 10]];
    for lost in (0..13).map(|offset| vec![offset]).chain(several).step_by(sample_or_full(3, 1)) {
        let dir = scratch_dir();
        fixture::copy(built.path(), dir.path());
        lose(dir.path(), &lost);
        let left = Vec::from_iter(SEEN[0].iter().copied().filter(|it| !lost.contains(it)));
        let report = check(dir.path(), [&left, SEEN[1]]).await;
        assert!(!report.contains("its marker"), "{report}");
    }
}

#[tokio::test]
async fn an_index_tells_of_an_abort_without_the_checkpoint() {
    let dir = build([MIXED, ""], 30).await;
    lose(dir.path(), &[2, 9]);
    fs::remove_dir_all(dir.path().join("checkpoint")).unwrap();
    assert!(check(dir.path(), SEEN).await.contains("written again (2)"));
}

#[tokio::test]
async fn other_partitions_and_the_database_tell_of_commits_and_the_rest_is_reported() {
    let dir = build(["10r 11c 11r 12a 12r 13c 20r 21c 30r 30c 30r 30c", "10r 11c"], 30).await;
    let store = open(dir.path());
    let mut change = transactions::change(ProducerInstance::new(2, 1), Some(Outcome::Commit));
    change.row.previous = Some(ProducerInstance::new(2, 0));
    store.groups().change_transaction(change).await.unwrap();
    store.close().await.unwrap();
    lose(dir.path(), &[1, 3, 7, 9]);
    lose_checkpoint_and_indexes(dir.path());
    let report = check(dir.path(), [&[0, 4, 6, 8, 10], &[]]).await;
    assert!(report.contains("producer 1 with offset 2 has lost its marker"), "{report}");
    assert!(report.contains("producer 3 with offset 8 may have lost its marker"), "{report}");
    assert_eq!(report.matches("its marker").count(), 2, "{report}");
}

#[tokio::test]
async fn a_loss_aborts_the_undecided_transactions() {
    use Outcome::{Abort, Commit};
    let row = |id, epoch, previous: Option<i16>, outcome| {
        let mut change = transactions::change(ProducerInstance::new(id, epoch), outcome);
        change.row.previous = previous.map(|epoch| ProducerInstance::new(id, epoch));
        change
    };
    // The epoch, the previous epoch and the outcome of each producer, before and after the repair.
    let cases = [
        // It is stored as open.
        ((0, None, None), (1, Some(0), Some(Abort))),
        // It is open only in the log.
        ((1, Some(0), Some(Commit)), (2, Some(1), Some(Abort))),
        // These two are decided, and lack their markers.
        ((0, None, Some(Commit)), (0, None, Some(Commit))),
        ((1, Some(0), Some(Commit)), (1, Some(0), Some(Commit))),
        // One transaction lacks its marker, and the next one is open.
        ((1, Some(0), Some(Commit)), (2, Some(0), Some(Commit))),
        // It is idle.
        ((1, Some(0), Some(Commit)), (1, Some(0), Some(Commit))),
        // It needs a new producer id.
        ((i16::MAX - 1, None, None), (0, Some(i16::MAX - 1), Some(Abort))),
    ];
    for has_loss in [false, true] {
        let dir = build(["10r 90r 90a 10r 21r 30r 40r 50r", "51r"], 30).await;
        let store = open(dir.path());
        for (((epoch, previous, outcome), _), id) in cases.into_iter().zip(1..) {
            store.groups().change_transaction(row(id, epoch, previous, outcome)).await.unwrap();
        }
        store.close().await.unwrap();
        if has_loss {
            lose(dir.path(), &[0]);
        } else {
            fs::remove_file(files_of(dir.path(), FIRST, "txnindex").remove(0)).unwrap();
        }
        let repair = Repair::plan(dir.path()).unwrap();
        let report = repair.to_string();
        assert_eq!(report.contains("The open transaction of 1 will be aborted"), has_loss, "{report}");
        assert!(repair.apply().unwrap().is_some());
        inspect::check(dir.path(), &mut |problem| panic!("{problem}")).unwrap();
        let store = open(dir.path());
        let rows = store.groups().load_transactions("", 9).await.unwrap();
        let found = rows.iter().map(|it| (it.producer.epoch.0, it.previous.map(|it| it.epoch.0), it.outcome));
        assert_eq!(Vec::from_iter(found), cases.map(|(before, after)| if has_loss { after } else { before }));
        assert_eq!(rows[6].producer.id.0 != 7, has_loss);
        store.close().await.unwrap();
    }
}

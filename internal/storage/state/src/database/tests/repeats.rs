//! Tests commits that repeat the stored offsets.

use std::{
    task::{Context, Waker},
    time::Duration,
};

use ottla_records::{
    LeaderEpoch, Offset, Outcome, PartitionIndex, ProducerEpoch, ProducerInstance, TimestampMs,
};
use ottla_storage::{
    Expirable, Expiry, ManualClock, OffsetRow, OffsetStore, TransactionChange, TransactionRow,
    TransactionStore,
};

use super::{groups::offset, *};
use crate::database::repeats::{REPEAT_DELAY_MAX_MS as HOUR, TIMES_MAX};

const MINUTE: i64 = 60_000;
const WEEK: i64 = 7 * 24 * HOUR;

/// A consumer without membership, and its database.
struct Consumer {
    db: StateDb,
    clock: Arc<ManualClock>,
    fixture: Fixture,
}

impl Consumer {
    fn new() -> Self {
        Self::open(Fixture::new(), Arc::new(ManualClock::at(1_700_000_000_000)))
    }

    fn open(fixture: Fixture, clock: Arc<ManualClock>) -> Self {
        Self { db: Arc::into_inner(fixture.open()).unwrap().with_clock(clock.clone()), clock, fixture }
    }

    /// Starts another database on a copy of the open files, after a downtime.
    fn crash(self, down_ms: i64) -> Self {
        let copy = Fixture::new();
        // The writer first empties the journal, if that is due.
        run(self.db.request(|_| Ok(()))).unwrap();
        for name in ["state.db", "state.db-wal", "state.mark"] {
            fs::copy(self.fixture.file(name), copy.file(name)).unwrap();
        }
        self.wait(down_ms);
        Self::open(copy, self.clock)
    }

    fn wait(&self, ms: i64) {
        self.clock.advance(Duration::from_millis(ms.cast_unsigned()));
    }

    fn row(&self, partition: i32, retention_ms: Option<i64>) -> OffsetRow {
        let now = self.clock.wall();
        let expires_at = retention_ms.map(|ms| TimestampMs(now.0.saturating_add(ms)));
        OffsetRow { committed_at: now, expires_at, ..offset(1, partition, 5) }
    }

    /// Commits all of the group's offsets, and reads them back. Returns whether the database has changed.
    fn commit(&self, rows: &[OffsetRow]) -> bool {
        let commits = || self.db.page_versions().unwrap().last_commit();
        let before = commits();
        run(self.db.commit_offsets("group", rows.to_vec())).unwrap();
        assert_eq!(self.offsets(), rows);
        assert_eq!(
            run(self.db.read_offsets("group", rows.iter().map(|row| row.key).collect())).unwrap(),
            rows
        );
        commits() != before
    }

    fn offsets(&self) -> Vec<OffsetRow> {
        run(self.db.read_offset_page("group", None, 10)).unwrap().rows
    }

    #[track_caller]
    fn assert_expires_in(&self, ms: i64, which: &Expirable, retention_ms: i64) {
        let deleted = [ms - 1, 1].map(|step| {
            self.wait(step);
            let expiry = Expiry { now: self.clock.wall(), retention_ms };
            run(self.db.expire_offsets("group", which.clone(), expiry, 10)).unwrap().deleted.len()
        });
        assert_eq!(deleted, [0, 1], "{ms} ms, {which:?}, retention {retention_ms}");
    }
}

#[test]
fn an_idle_consumer_writes_once_an_hour() {
    for retention_ms in [None, Some(MINUTE), Some(i64::MAX)] {
        let it = Consumer::new();
        it.commit(&[it.row(0, retention_ms)]);
        let written = Vec::from_iter((1..=130).filter(|_| {
            it.wait(MINUTE);
            it.commit(&[it.row(0, retention_ms), it.row(1, retention_ms)])
        }));
        assert_eq!(written, [1, 62, 123]);
    }
}

#[test]
fn every_change_is_written() {
    let it = Consumer::new();
    let changes: [fn(&mut OffsetRow); 5] = [
        |row| row.offset = Offset(4),
        |row| row.leader_epoch = LeaderEpoch(0),
        |row| row.metadata = "m".into(),
        |row| row.expires_at = Some(row.committed_at),
        |row| row.committed_at.0 -= WEEK,
    ];
    for retention_ms in [None, Some(WEEK)] {
        for change in changes {
            assert!(it.commit(&[it.row(0, retention_ms)]));
            it.wait(MINUTE);
            let mut rows = [it.row(0, retention_ms)];
            assert!(!it.commit(&rows));
            change(&mut rows[0]);
            assert!(it.commit(&rows), "{rows:?}");
        }
    }
}

#[test]
fn a_deleted_offset_is_written_again() {
    let it = Consumer::new();
    let rows = [it.row(0, None)];
    let check = || assert_eq!([it.commit(&rows), it.commit(&rows)], [true, false]);
    check();
    run(it.db.delete_offsets("group", vec![rows[0].key])).unwrap();
    check();
    run(it.db.delete_offsets_of_group("group")).unwrap();
    check();
    run(it.db.delete_offsets_of_topic(rows[0].key.topic)).unwrap();
    check();
}

#[test]
fn a_repeat_replaces_the_offset_of_an_open_transaction() {
    let it = Consumer::new();
    let rows = [it.row(0, None)];
    let change = |outcome, offsets| {
        let row = TransactionRow {
            id: "id".into(),
            producer: ProducerInstance { id: ProducerId(0), epoch: ProducerEpoch(0) },
            previous: None,
            is_previous_fenced: false,
            timeout_ms: 1000,
            started_at: Some(it.clock.wall()),
            outcome,
            updated_at: it.clock.wall(),
        };
        run(it.db.change_transaction(TransactionChange { row, partitions: Vec::new(), offsets })).unwrap();
    };
    it.commit(&rows);
    change(None, Some(("group".into(), vec![offset(1, 0, 9)])));
    assert!(it.commit(&rows));
    change(Some(Outcome::Commit), None);
    assert_eq!(it.offsets(), rows);
}

#[test]
fn retention_counts_from_the_last_repeat() {
    // The retention time, the downtime after a crash, and the time from then until the offset expires.
    for (retention_ms, down_ms, left_ms) in [
        (MINUTE, None, MINUTE),
        (WEEK, None, WEEK),
        (MINUTE, Some(0), MINUTE),
        (WEEK, Some(MINUTE), WEEK),
        (WEEK, Some(WEEK), 10 * MINUTE),
    ] {
        for which in [Expirable::OfMemberless, Expirable::OfTopics(vec![numbered(1, 1).id])] {
            for (own_ms, broker_ms) in [(None, retention_ms), (Some(retention_ms), 1)] {
                let mut it = Consumer::new();
                it.commit(&[it.row(0, own_ms)]);
                it.wait(50 * MINUTE);
                assert!(!it.commit(&[it.row(0, own_ms)]));
                if let Some(down_ms) = down_ms {
                    it = it.crash(down_ms);
                }
                it.assert_expires_in(left_ms, &which, broker_ms);
            }
        }
    }
}

#[test]
fn a_repeat_waits_until_the_first_commit_is_durable() {
    let it = Consumer::new();
    let rows = vec![it.row(0, None)];
    // Stops the writer in its transaction. The receiver tells when it is there, and dropping the sender lets it continue.
    let stop = || {
        let (go, wait) = mpsc::channel::<()>();
        let (arrive, arrived) = mpsc::channel();
        drop(it.db.request(move |_| Ok((arrive.send(()), wait.recv()))));
        (go, arrived)
    };
    let before = stop();
    drop(it.db.commit_offsets("group", rows.clone()));
    let mut repeat = it.db.commit_offsets("group", rows.clone());
    let (go, arrived) = stop();
    drop(before);
    arrived.recv().unwrap();
    assert_eq!(it.offsets(), []);
    assert!(
        repeat.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending(),
        "it was answered early"
    );
    drop(go);
    run(repeat).unwrap();
    assert_eq!(it.crash(0).offsets(), rows);
}

#[test]
fn a_full_disk_accepts_repeats_only_of_stored_commits() {
    let it = Consumer::new();
    it.commit(&[it.row(0, None)]);
    run(it.db.request(|db| set(db, "max_page_count", 1))).unwrap();
    it.wait(MINUTE);
    assert!(!it.commit(&[it.row(0, None)]));
    it.wait(MINUTE);
    let rows = vec![
        OffsetRow { offset: Offset(6), ..it.row(0, None) },
        OffsetRow { metadata: "m".repeat(1 << 20), ..it.row(1, None) },
    ];
    for commit in [it.db.commit_offsets("group", rows.clone()), it.db.commit_offsets("group", rows)] {
        assert!(matches!(run(commit), Err(StateStoreError::DiskFull)));
    }
    it.assert_expires_in(WEEK - MINUTE, &Expirable::OfMemberless, WEEK);
}

#[test]
fn the_limit_of_memory_lets_no_offset_expire_early() {
    let it = Consumer::new();
    let add = |group: usize| {
        it.db.repeats.remember((i64::try_from(group).unwrap(), -1, PartitionIndex(0)), it.clock.wall())
    };
    it.commit(&[it.row(0, None)]);
    it.wait(MINUTE);
    assert!(!it.commit(&[it.row(0, None)]));
    // The last of these clears the times.
    assert!((0..TIMES_MAX).all(add));
    it.assert_expires_in(MINUTE, &Expirable::OfMemberless, MINUTE);

    assert!((0..TIMES_MAX).all(add));
    for (wait_ms, is_written) in [(0, true), (MINUTE, true), (HOUR, false)] {
        it.wait(wait_ms);
        assert_eq!(it.commit(&[it.row(0, None)]), is_written);
    }
}

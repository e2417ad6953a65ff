//! The catalog and the objects have exactly the files of a checkpoint, whatever happens to these files meanwhile.

use std::{
    collections::BTreeSet,
    fs,
    ops::Range,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use ottla_conformance as conformance;
use ottla_records::{
    BatchBuilder, BatchHeader, LogId, Marker, NewRecord, Offset, Outcome, ProducerInstance, Sequence,
    TimestampMs,
};
use ottla_simulator::simulate;
use ottla_storage::{CleanerPace, Clock, Compaction, CompactionScope, LogSettings, Produced, Stamp, Storage};
use ottla_storage_bucket::{Bucket, cuts::Target, pieces::Pieces};
use ottla_storage_files::segment::Part;
use ottla_storage_local::{
    STATE_FILE, Sorting, StateDb,
    capture::files::{FileError, FileGroup, FileReader},
    catalog::{Catalog, CatalogFile, FileId, FileName, ObjectId},
};
use ottla_storage_state::edit;
use ottla_storage_tools::repair::Repair;

use crate::harness::{Machine, Store, batch, block_on, pass_seconds};

const LOG: LogId = LogId(1);
const FIRST_SEGMENT: FileName = FileName::Segment(LOG, Offset::ZERO, Part::Log);
const EAGER: Compaction = Compaction {
    dirty_ratio: 0.0,
    min_lag: Duration::ZERO,
    max_lag: None,
    delete_retention: Duration::ZERO,
    scope: CompactionScope::AllRecords,
};
const FAST: CleanerPace = CleanerPace { backoff: Duration::from_millis(100), bytes_per_second: 1e12 };

/// One run of a broker that uploads pieces, but neither cuts nor heals.
struct Run<'a> {
    machine: &'a Machine,
    pieces: Pieces,
    catalog: Catalog,
    bucket: Bucket,
    store: Store,
    claim: u64,
}

impl<'a> Run<'a> {
    fn start(machine: &'a Machine, claim: u64) -> Self {
        let store = machine.open_without_bucket();
        let bucket = machine.bucket();
        if claim == 1 {
            assert_eq!(store.create(1), LOG);
        }
        Self {
            machine,
            pieces: Pieces::new(&store.storage, bucket.clone()),
            catalog: store.storage.catalog(),
            bucket,
            store,
            claim,
        }
    }

    fn base(&self) -> u64 {
        let number = self.pieces.prepare(self.claim).unwrap().number;
        self.pieces.confirmed(number).unwrap();
        number
    }

    fn rows(&self) -> Vec<CatalogFile> {
        self.catalog.files().map(Result::unwrap).collect()
    }

    fn copy_of(&self, name: FileName) -> Vec<u8> {
        let file = self.catalog.file(name).unwrap().unwrap();
        let mut bytes = file.content.unwrap_or_default();
        for piece in self.catalog.pieces(file.id, 0, usize::MAX).unwrap() {
            bytes.extend_from_slice(
                &self.bucket.read(&piece.object.key(), piece.at..piece.at + piece.len).unwrap(),
            );
        }
        assert_eq!(bytes.len() as u64, file.len, "{name}");
        bytes
    }

    /// Deletes the released objects, and checks that all others are in use.
    fn sweep(&self) {
        let released = self.catalog.released(u64::MAX, usize::MAX).unwrap();
        self.bucket.delete(&Vec::from_iter(released.iter().copied().map(ObjectId::key))).unwrap();
        self.catalog.forget(&released).unwrap();
        let pieces =
            self.rows().into_iter().flat_map(|it| self.catalog.pieces(it.id, 0, usize::MAX).unwrap());
        assert_eq!(
            BTreeSet::from_iter(pieces.map(|it| it.object.key())),
            self.machine.sim.keys().into_iter().collect()
        );
    }

    fn check(&self) {
        self.sweep();
        assert_eq!(self.pieces.damaged_files().unwrap(), []);
        assert!(!self.rows().is_empty());
        for CatalogFile { name, .. } in self.rows() {
            let local = fs::read(name.path(self.machine.path())).unwrap();
            let copy = self.copy_of(name);
            assert!(
                local.strip_prefix(&*copy).is_some_and(|padding| padding.iter().all(|it| *it == 0)),
                "{name}"
            );
        }
    }
}

/// Appends records of 8 kB with five keys.
fn fill(store: &Store, log: LogId, numbers: Range<usize>) {
    for number in numbers {
        let (key, value) = ((number % 5).to_string(), format!("{number:08}").repeat(1000));
        store.try_append(log, batch(store.storage.logs().time().wall(), Some(&key), &value)).unwrap();
    }
}

pub fn abort_a_record(store: &Store) {
    let producer = ProducerInstance::new(1, 0);
    let timestamp = store.storage.logs().time().wall();
    let mut builder = BatchBuilder::new().producer(producer.id, producer.epoch, Sequence(0)).transactional();
    builder.push(&NewRecord { timestamp, key: Some(b"0"), ..NewRecord::default() }).unwrap();
    store.try_append(LOG, builder.build().unwrap()).unwrap();
    let bytes = Marker { producer, outcome: Outcome::Abort }.to_batch(timestamp, 0);
    let marker =
        Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None };
    block_on(store.storage.append_marker(store.log(LOG), marker)).unwrap();
}

fn flip(path: &Path, at: impl Fn(&[u8]) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = at(&bytes);
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn position(bytes: &[u8], text: &str) -> Option<usize> {
    bytes.windows(text.len()).position(|it| it == text.as_bytes())
}

#[test]
fn each_byte_is_uploaded_once_even_across_restarts() {
    simulate(2, |seed| {
        let mut machine = Machine::new(seed);
        machine.settings.segment_bytes = 1 << 20;
        for claim in 1..=3 {
            let run = Run::start(&machine, claim);
            fill(&run.store, LOG, 0..40);
            let last =
                run.store.try_append(LOG, batch(TimestampMs::NONE, None, &"x".repeat(300_000))).unwrap();
            assert_eq!(run.pieces.prepare(claim).unwrap().end(LOG), last.plus(1));
            run.base();
            assert_eq!(run.catalog.stored_bytes().unwrap(), run.rows().iter().map(|it| it.len).sum::<u64>());
            let first = run.catalog.file(FIRST_SEGMENT).unwrap().unwrap();
            assert!(first.has_untimed && (0..60_000).contains(&(machine.clock.wall().0 - first.newest.0)));
            assert!(!run.pieces.is_base_due());
            run.check();
        }
    });
}

#[test]
fn a_slowly_growing_file_keeps_few_pieces() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let run = Run::start(&machine, 1);
        for _ in 0..80 {
            run.store.append(LOG, "small");
            run.base();
        }
        let file = run.catalog.file(FIRST_SEGMENT).unwrap().unwrap();
        assert!(run.catalog.pieces(file.id, 0, usize::MAX).unwrap().len() < 24);
        assert!(run.catalog.stored_bytes().unwrap() < 4 * file.len);
        run.check();
    });
}

#[test]
fn a_shared_object_loses_deleted_records_within_a_day_and_takes_no_local_damage() {
    simulate(2, |seed| {
        let machine = Machine::new(seed);
        let run = Run::start(&machine, 1);
        let has_secret = || {
            machine
                .sim
                .keys()
                .iter()
                .any(|key| position(&machine.sim.object(key).unwrap(), "secret").is_some())
        };
        let other = run.store.create(2);
        run.store.append(LOG, "kept");
        run.store.append(other, "secret");
        run.base();
        let kept = run.copy_of(FIRST_SEGMENT);
        run.store.delete_records(other, Offset(1));
        assert!(run.pieces.is_base_due());
        run.base();
        run.sweep();
        assert!(has_secret());
        if seed % 2 == 0 {
            flip(&FIRST_SEGMENT.path(machine.path()), |bytes| position(bytes, "kept").unwrap());
        }
        machine.clock.shift.advance(Duration::from_hours(20));
        assert!(run.pieces.is_base_due());
        run.base();
        run.sweep();
        assert!(!has_secret() && run.copy_of(FIRST_SEGMENT) == kept);
    });
}

#[test]
fn failed_uploads_keep_their_progress_and_leave_no_unknown_object() {
    simulate(3, |seed| {
        let mut machine = Machine::new(seed);
        machine.settings.segment_bytes = 1 << 30;
        let run = Run::start(&machine, 1);
        for _ in 0..25 {
            run.store.append(LOG, &"x".repeat(200_000));
        }
        machine.sim.set_delay(Duration::from_secs(1));
        thread::scope(|scope| {
            let preparing = scope.spawn(|| run.pieces.prepare(1).is_err());
            while machine.sim.keys().len() < 20 {
                pass_seconds(1);
            }
            machine.sim.set_down(true);
            assert!(preparing.join().unwrap());
        });
        machine.sim.set_down(false);
        machine.sim.set_delay(Duration::ZERO);
        run.base();
        assert!(machine.sim.bytes() < 6_500_000);
        run.check();
    });
}

#[test]
fn damage_before_the_upload_is_reported_until_the_file_is_mended() {
    simulate(2, |seed| {
        let mut machine = Machine::new(seed);
        machine.options.sorting = if seed % 2 == 0 { Sorting::Never } else { Sorting::ByLoad };
        let run = Run::start(&machine, 1);
        fill(&run.store, LOG, 0..20);
        run.base();
        let find = |it: CatalogFile| Some((it.name, position(&run.copy_of(it.name), "0000000300000003")?));
        let (name, at) = run.rows().into_iter().find_map(find).unwrap();
        assert_eq!(name.log().is_none(), seed % 2 == 0);
        run.catalog.clear().unwrap();
        drop(run);
        for (claim, damaged) in [(2, vec![name]), (3, vec![]), (4, vec![])] {
            flip(&name.path(machine.path()), |_| at);
            let run = Run::start(&machine, claim);
            run.base();
            assert_eq!(run.pieces.damaged_files().unwrap(), damaged);
        }
    });
}

#[test]
fn a_file_that_differs_by_damage_keeps_its_copy() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let run = Run::start(&machine, 1);
        fill(&run.store, LOG, 0..20);
        run.base();
        let good = run.copy_of(FIRST_SEGMENT);
        drop(run);
        // The second one ends between two batches.
        for (claim, bytes) in
            (2..).zip([&vec![0; good.len()][..], &good[..good.len() / 2], &good[..100], &[]])
        {
            fs::write(FIRST_SEGMENT.path(machine.path()), bytes).unwrap();
            let run = Run::start(&machine, claim);
            run.base();
            assert!(run.copy_of(FIRST_SEGMENT) == good && run.pieces.damaged_files().unwrap().is_empty());
        }
    });
}

#[test]
fn files_that_a_repair_or_the_cleaner_has_replaced_are_uploaded_again() {
    simulate(2, |seed| {
        let mut machine = Machine::new(seed);
        let run = Run::start(&machine, 1);
        fill(&run.store, LOG, 0..4);
        run.base();
        drop(run);
        flip(&FIRST_SEGMENT.path(machine.path()), |_| 10_000);
        assert!(Repair::plan(machine.path()).unwrap().apply().unwrap().is_some());
        machine.settings.compaction = Some(EAGER);
        for claim in 2..5 {
            let store = machine.open_without_bucket();
            fill(&store, LOG, 0..if claim == 2 { 3 } else { 40 });
            store.storage.set_cleaner_pace(FAST);
            pass_seconds(3);
            drop(store);
            let run = Run::start(&machine, claim);
            run.base();
            assert_eq!(run.rows().iter().any(|it| it.content.is_some()), claim > 2);
            run.check();
        }
    });
}

#[test]
fn a_rewind_undoes_later_uploads_and_only_confirmed_files_become_remote() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let run = Run::start(&machine, 1);
        fill(&run.store, LOG, 0..20);
        let base = run.base();
        let rows = run.rows();
        let copies = || Vec::from_iter(rows.iter().map(|it| run.copy_of(it.name)));
        let before = copies();
        run.store.delete_records(LOG, Offset(10));
        for _ in 0..30 {
            run.store.append(LOG, "small");
            run.pieces.prepare(1).unwrap();
        }
        // The first segment is removed, the second unchanged, and the third longer.
        assert_eq!([1, 4, 7].map(|at| run.catalog.set_remote(&[rows[at].id]).unwrap()), [false, true, false]);
        run.catalog.set_local(&[rows[4].id]).unwrap();
        run.catalog.rewind(base).unwrap();
        run.sweep();
        assert!(run.rows() == rows && copies() == before);
    });
}

#[test]
fn a_repair_mends_a_catalog_that_has_lost_rows() {
    for (table, condition) in [("files", "number = 0"), ("pieces", "file = 1"), ("objects", "object = 1")] {
        let machine = Machine::new(1);
        let run = Run::start(&machine, 1);
        let path = machine.path().join(STATE_FILE);
        fill(&run.store, LOG, 0..20);
        run.base();
        drop(run);
        assert_eq!(StateDb::check(&path).unwrap(), []);
        edit(&path, &format!("DELETE FROM bucket_{table} WHERE {condition}")).unwrap();
        assert_eq!(StateDb::check(&path).unwrap().len(), 1);
        let repair = Repair::plan(machine.path()).unwrap();
        assert!(repair.to_string().contains("the list of files in the bucket may be incomplete"), "{repair}");
        repair.apply().unwrap();
        assert_eq!(StateDb::check(&path).unwrap(), []);
        let run = Run::start(&machine, 2);
        run.base();
        assert!(run.copy_of(FIRST_SEGMENT) == fs::read(FIRST_SEGMENT.path(machine.path())).unwrap());
    }
}

#[test]
fn pinned_files_outlast_sorting_and_compaction_and_others_never_look_damaged() {
    simulate(2, |seed| {
        let mut machine = Machine::new(seed);
        machine.options.sorting = if seed % 2 == 0 { Sorting::Never } else { Sorting::ByLoad };
        let store = machine.open_without_bucket();
        store.create(1);
        abort_a_record(&store);
        fill(&store, LOG, 0..40);
        let mut groups = store.storage.capture().files().snapshot().unwrap().groups;
        let group = if seed % 2 == 0 { groups.last_mut() } else { groups.first_mut() }.unwrap();
        let files = group.files().unwrap();
        assert!(
            files
                .iter()
                .any(|it| matches!(it.name, FileName::Sealed(_) | FileName::Segment(.., Part::TxnIndex)))
        );
        let read = |group: &FileGroup| {
            Result::<Vec<_>, _>::from_iter(files.iter().map(|file| {
                let mut reader = FileReader::open(group, file, None, FileId(1), false)?;
                reader.read(usize::MAX).inspect(|_| assert!(!reader.copy.is_damaged, "{}", file.name))
            }))
        };
        let before = read(group).unwrap();
        store.storage.open_log(LOG, LogSettings { compaction: Some(EAGER), ..machine.settings.clone() });
        store.storage.set_cleaner_pace(FAST);
        pass_seconds(5);
        assert!(store.values(LOG).len() < 20 && read(group).unwrap() == before);
        group.unpin();
        pass_seconds(1);
        assert!(matches!(read(group), Err(FileError::Moved)));
    });
}

#[test]
fn slow_bases_end_beside_producers_retention_sorting_and_the_cleaner() {
    simulate(3, |seed| {
        let mut machine = Machine::new(seed);
        machine.options.sorting = if seed % 3 == 0 { Sorting::ByLoad } else { Sorting::Random };
        let store = machine.open();
        let is_done = AtomicBool::new(false);
        let plain = machine.settings.clone();
        let logs = [1, 2, 3].map(|number| store.create(number));
        store.storage.open_log(logs[1], LogSettings { retention_bytes: Some(50_000), ..plain.clone() });
        store.storage.open_log(logs[2], LogSettings { compaction: Some(EAGER), ..plain });
        store.storage.set_cleaner_pace(FAST);
        machine.sim.set_delay(Duration::from_millis(100));
        let bases = thread::scope(|scope| {
            scope.spawn(|| {
                for round in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    assert!(round < 300, "the bases do not end");
                    logs.iter().for_each(|log| fill(&store, *log, 5 * round..5 * round + 5));
                    thread::park_timeout(Duration::from_millis(400));
                }
            });
            pass_seconds(3);
            let bases = [(); 4].map(|()| store.copier().base_now());
            is_done.store(true, Ordering::Relaxed);
            bases
        });
        machine.sim.set_delay(Duration::ZERO);
        assert!(store.log(logs[1]).bounds().log_start > Offset::ZERO);
        assert!(store.values(logs[2]).len() < store.values(logs[0]).len());
        for base in bases {
            let restored = machine.restore(Target::Cut(base.unwrap())).unwrap();
            for log in logs {
                let numbers =
                    Vec::from_iter(restored.values(log).iter().map(|it| it[..8].parse::<i64>().unwrap()));
                let bounds = restored.log(log).bounds();
                let first = if log == logs[2] { bounds.high_watermark.0 - 5 } else { bounds.log_start.0 };
                assert!(
                    numbers.ends_with(&Vec::from_iter(first..bounds.high_watermark.0)),
                    "log {log}: {numbers:?}"
                );
            }
        }
    });
}

#[test]
fn many_partitions_share_objects() {
    check_partitions(400);
}

#[test]
#[ignore = "creates 30,000 files"]
fn ten_thousand_partitions_share_objects() {
    check_partitions(10_000);
}

fn check_partitions(count: u32) {
    let machine = Machine::new(1);
    let run = Run::start(&machine, 1);
    let logs = block_on(run.store.storage.topics().create(conformance::topic(2, count))).unwrap().logs;
    let timed_base = |what: &str| {
        let began = machine.clock.monotonic();
        run.base();
        println!("a base with {what} files took {:?}", machine.clock.monotonic() - began);
    };
    for what in ["new", "longer"] {
        for log in &logs {
            run.store.append(*log, "small");
        }
        timed_base(what);
    }
    timed_base("unchanged");
    assert_eq!(run.rows().len(), 3 * logs.len());
    assert!(machine.sim.keys().len() <= logs.len() / 100);
    run.check();
}

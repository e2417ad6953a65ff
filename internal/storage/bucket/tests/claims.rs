//! The mistakes with a bucket: each is refused, and changes nothing.

use std::{fs, path::Path, sync::Arc, thread, time::Duration};

use ottla_simulator::simulate;
use ottla_storage::{BucketCall, Clock, SystemClock, SystemRandom, Tiering};
use ottla_storage_bucket::{
    Bucket, BucketError, BucketOptions, CopyOptions,
    claims::{self, BUCKET_FILE, Claim, ClaimError},
    cuts::Target,
};
use ottla_storage_local::{Environment, RealDisk, STATE_FILE};
use ottla_storage_tools::{inspect, repair::Repair};
use ottla_testing_internal::SimBucket;
use tempfile::TempDir;

use crate::{
    calls::{connect, folder, simulated},
    harness::{Machine, Store, batch, change, pass_seconds},
};

macro_rules! assert_refused {
    ($result:expr, $error:ident) => {{
        let result = $result;
        assert!(matches!(result, Err(ClaimError::$error { .. })), "{result:?}");
    }};
}

/// A data directory without a broker.
pub struct Directory {
    root: TempDir,
    environment: Environment,
}

impl Directory {
    pub fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join(STATE_FILE), "").unwrap();
        let environment = Environment {
            disk: Arc::new(RealDisk::new(false)),
            clock: Arc::new(SystemClock::new()),
            random: Arc::new(SystemRandom::open().unwrap()),
            faults: Arc::new(|fault| panic!("{fault}")),
        };
        Self { root, environment }
    }

    pub fn start(&self, bucket: &Bucket) -> Result<Claim, ClaimError> {
        self.check(bucket)?;
        Claim::take(&self.environment, self.path(), bucket)
    }

    pub fn take_over(&self, bucket: &Bucket) -> Result<Claim, ClaimError> {
        Claim::take_over(&self.environment, self.path(), bucket)
    }

    fn check(&self, bucket: &Bucket) -> Result<(), ClaimError> {
        claims::check(&*self.environment.disk, self.path(), bucket)
    }

    fn path(&self) -> &Path {
        self.root.path()
    }

    fn note(&self) -> Vec<u8> {
        fs::read(self.path().join(BUCKET_FILE)).unwrap()
    }

    fn set_note(&self, bytes: &[u8]) {
        fs::write(self.path().join(BUCKET_FILE), bytes).unwrap();
    }
}

fn claimed() -> (SimBucket, Bucket, Directory, Claim) {
    let store = SimBucket::default();
    let dir = Directory::new();
    let bucket = simulated(&store);
    let claim = dir.start(&bucket).unwrap();
    (store, bucket, dir, claim)
}

#[test]
fn only_a_takeover_replaces_a_broker() {
    let (store, bucket, first, claim) = claimed();
    let second = Directory::new();
    let puts = store.requests(BucketCall::Put);
    assert_refused!(second.start(&bucket), InUse);
    assert_eq!(store.requests(BucketCall::Put), puts);
    assert_eq!(second.take_over(&bucket).unwrap().number(), 2);
    assert_refused!(claim.watch(), Replaced);
    assert_refused!(first.check(&bucket), Replaced);
    assert_eq!(second.start(&bucket).unwrap().number(), 3);
}

#[test]
fn one_of_several_new_brokers_wins_a_faulty_bucket_and_keeps_it() {
    simulate(6, |seed| {
        let store = SimBucket::new(seed);
        store.set_faults(50);
        let run = || {
            let dir = Directory::new();
            let bucket = simulated(&store);
            let results = Vec::from_iter((0..60).map(|_| dir.start(&bucket)));
            let has_won = results.iter().any(Result::is_ok);
            assert_ne!(has_won, results.iter().any(|it| it.as_ref().is_err_and(ClaimError::is_fatal)));
            has_won
        };
        let won = thread::scope(|scope| [(); 3].map(|()| scope.spawn(run)).map(|it| it.join().unwrap()));
        assert_eq!(won.iter().filter(|has_won| **has_won).count(), 1);
    });
}

#[test]
fn only_the_owner_starts_during_an_outage() {
    simulate(1, |_| {
        let (store, bucket, dir, _) = claimed();
        store.stall(Some(""));
        let clock = SystemClock::new();
        dir.check(&bucket).unwrap();
        assert!(clock.monotonic() < Duration::from_secs(4));
        assert!(!dir.start(&bucket).unwrap_err().is_fatal());
        assert_refused!(Directory::new().check(&bucket), Bucket);
        store.stall(None);
        assert_eq!(dir.start(&bucket).unwrap().number(), 2);
    });
}

#[test]
fn a_copied_directory_needs_a_decision() {
    let (_store, bucket, original, claim) = claimed();
    let [moved, staging] = [(); 2].map(|()| Directory::new());
    for copy in [&moved, &staging] {
        copy.set_note(&original.note());
        assert_refused!(copy.check(&bucket), Copied);
    }
    assert!(!claims::leave(&*staging.environment.disk, staging.path(), false).unwrap());
    assert_refused!(staging.check(&bucket), InUse);
    staging.start(&simulated(&SimBucket::default())).unwrap();
    claim.confirm().unwrap();
    assert_eq!(claims::keep(&*moved.environment.disk, moved.path()).unwrap(), bucket.url());
    moved.start(&bucket).unwrap();
    assert_refused!(claim.confirm(), Replaced);
}

#[test]
fn a_new_url_must_have_the_copy() {
    let (store, _bucket, dir, claim) = claimed();
    let at_new_url = |store: &SimBucket| connect(store.objects(), "sim://new/");
    assert_refused!(dir.check(&at_new_url(&SimBucket::default())), OtherUrl);
    assert_refused!(dir.check(&at_new_url(&claimed().0)), OtherUrl);
    claim.note_cut(2).unwrap();
    assert_refused!(dir.check(&at_new_url(&store)), OtherUrl);
    claim.note_cut(1).unwrap();
    dir.start(&at_new_url(&store)).unwrap();
    assert_eq!(claims::bucket_of(&*dir.environment.disk, dir.path()).unwrap().unwrap(), "sim://new");
}

#[test]
fn an_idle_broker_notices_an_emptied_bucket() {
    let (store, bucket, dir, claim) = claimed();
    let gets = store.requests(BucketCall::Get);
    (0..100).for_each(|_| claim.watch().unwrap());
    assert_eq!(store.requests(BucketCall::Get) - gets, 105);
    bucket.delete(&store.keys()).unwrap();
    assert_refused!((0..20).try_for_each(|_| claim.watch()), Emptied);
    assert_refused!(claim.watch(), Emptied);
    assert_refused!(dir.start(&bucket), Emptied);
    assert!(store.keys().is_empty());
    Directory::new().start(&bucket).unwrap();
    assert!(claim.watch().unwrap_err().is_fatal());
}

#[test]
fn the_bucket_of_a_cluster_is_refused() {
    let store = SimBucket::default();
    store.replace_object("cluster", Some("0f".repeat(16).into()));
    assert_refused!(Directory::new().start(&simulated(&store)), OfCluster);
    assert_refused!(Directory::new().take_over(&simulated(&store)), OfCluster);
    assert_eq!(store.requests(BucketCall::Put), 0);
}

#[test]
fn a_store_without_conditional_writes_needs_consent() {
    let store = SimBucket::default();
    let dir = Directory::new();
    store.ignore_conditions();
    assert_refused!(dir.start(&simulated(&store)), Unfenced);
    let options = BucketOptions { trusts_create: true, ..BucketOptions::new("sim://bucket", 0) };
    let bucket = Bucket::new(store.objects(), options).unwrap();
    dir.start(&bucket).unwrap();
    assert_refused!(Directory::new().start(&bucket), InUse);
}

#[test]
fn a_damaged_claim_or_line_does_not_end_the_copy() {
    let (store, bucket, dir, claim) = claimed();
    store.keys().iter().for_each(|key| store.damage(key));
    claim.confirm().unwrap();
    let start_with_damage = |places: &[usize]| {
        let mut note = dir.note();
        places.iter().for_each(|&at| note[at] ^= 1);
        dir.set_note(&note);
        dir.start(&bucket)
    };
    start_with_damage(&[15]).unwrap();
    start_with_damage(&[4096 + 15]).unwrap();
    assert_refused!(start_with_damage(&[15, 4096 + 15]), DamagedFile);
}

#[test]
fn a_directory_that_has_lost_its_data_does_not_continue_the_copy() {
    let (_store, bucket, dir, _) = claimed();
    fs::remove_file(dir.path().join(STATE_FILE)).unwrap();
    assert_refused!(dir.check(&bucket), NoData);
}

#[test]
fn a_folder_that_is_not_mounted_is_an_outage() {
    let root = tempfile::tempdir().unwrap();
    let dir = Directory::new();
    let [mount, away] = ["mount", "away"].map(|name| root.path().join(name));
    let bucket = folder(&mount);
    assert!(dir.check(&bucket).unwrap_err().to_string().contains("is mounted"));
    fs::create_dir(&mount).unwrap();
    assert!(!claims::shares_file_system(dir.path(), bucket.url()));
    let claim = dir.start(&bucket).unwrap();
    assert!(claims::shares_file_system(dir.path(), bucket.url()));

    fs::rename(&mount, &away).unwrap();
    fs::create_dir(&mount).unwrap();
    dir.check(&bucket).unwrap();
    assert_refused!(dir.start(&bucket), Emptied);
    assert_refused!(claim.confirm(), Emptied);
    for result in
        [bucket.write("a/b", "x".into()), bucket.read("a/b", 0..1).map(drop), bucket.delete(&["a/b".into()])]
    {
        assert!(matches!(result, Err(BucketError::Unavailable(_))), "{result:?}");
    }
    fs::remove_dir(&mount).expect("the mount point is empty");

    fs::rename(&away, &mount).unwrap();
    claim.confirm().unwrap();
}

#[test]
fn a_folder_and_the_data_directory_are_not_inside_each_other() {
    let dir = Directory::new();
    assert_refused!(dir.check(&folder(dir.path())), Nested);
    assert_refused!(dir.check(&folder(&dir.path().join("copy"))), Nested);
    let inner = dir.path().join("data");
    assert_refused!(claims::check(&*dir.environment.disk, &inner, &folder(dir.path())), Nested);
}

#[test]
fn a_snapshot_does_not_continue_after_later_cuts() {
    simulate(1, |_| {
        let machine = Machine::new(0);
        let store = machine.open();
        let path = machine.path().join(BUCKET_FILE);
        let snapshot = fs::read(&path).unwrap();
        store.create(1);
        store.close();
        fs::write(path, snapshot).unwrap();
        assert_refused!(claims::check(&*machine.disk, machine.path(), &machine.bucket()), Behind);
    });
}

#[test]
fn a_broker_that_loses_its_bucket_says_so_and_keeps_its_records() {
    simulate(1, |seed| {
        let mut machine = Machine::new(seed);
        machine.copy.interval = Duration::from_secs(5);
        let store = machine.open();
        let clone = Directory::new();
        let log = store.create(1);
        store.cut();
        clone.set_note(&fs::read(machine.path().join(BUCKET_FILE)).unwrap());
        // In a clone of a whole disk, the inode matches already.
        claims::keep(&*clone.environment.disk, clone.path()).unwrap();
        clone.start(&machine.bucket()).unwrap();
        store.append(log, "a");
        pass_seconds(6);
        assert!(machine.faults.lock()[0].contains("a clone of this disk"));
        assert!(store.try_append(log, batch(machine.clock.wall(), None, "b")).is_err());
        store.close();
        assert!(!claims::leave(&*machine.disk, machine.path(), false).unwrap());
        assert_eq!(machine.open_without_bucket().values(log), ["a"]);
    });
}

/// Copies the disk of an idle broker.
pub fn clone_of(machine: &Machine) -> Machine {
    fn copy(from: &Path, to: &Path) {
        if !from.is_dir() {
            fs::copy(from, to).unwrap();
            return;
        }
        fs::create_dir_all(to).unwrap();
        for name in fs::read_dir(from).unwrap().map(|entry| entry.unwrap().file_name()) {
            copy(&from.join(&name), &to.join(&name));
        }
    }
    let clone = Machine { faults: Arc::default(), ..machine.other() };
    copy(machine.path(), clone.path());
    // In a clone of a whole disk, the inode matches already.
    claims::keep(&*clone.disk, clone.path()).unwrap();
    clone
}

#[test]
fn a_directory_takes_its_bucket_back_although_the_clone_has_deleted_its_objects() {
    simulate(2, |seed| {
        let mut machine = Machine::new(seed);
        let store = machine.open();
        let log = store.create(1);
        let mut values = Vec::from_iter((0..20).map(|number| format!("{number:10000}")));
        values.iter().for_each(|value| _ = store.append(log, value));
        store.base();
        store.close();
        let clone = clone_of(&machine);
        let test = clone.open();
        test.append(log, "test");
        let of_clone = test.cut();
        assert_refused!(claims::check(&*machine.disk, machine.path(), &machine.bucket()), Replaced);

        assert_eq!(claims::take_back(&*machine.disk, machine.path()).unwrap(), machine.bucket().url());
        // An outage does not use up the request.
        machine.sim.stall(Some(""));
        assert!(machine.try_open(None).is_err());
        machine.sim.stall(None);
        let old_objects =
            Vec::from_iter(machine.sim.keys().into_iter().filter(|key| key.starts_with("data/")));
        machine.copy.history = Duration::from_mins(10);
        let store = machine.open();
        assert!(test.copier().cut_now().is_err() && test.copier().is_replaced());
        assert_eq!(machine.restore(Target::Cut(of_clone)).unwrap().values(log).last().unwrap(), "test");
        // The deletions of the clone can arrive late.
        old_objects.iter().for_each(|key| drop(machine.sim.replace_object(key, None)));
        values.push("later".into());
        store.append(log, "later");
        store.cut();
        assert!(machine.restore(Target::Newest).unwrap().values(log) == values);
        pass_seconds(700);
        assert!(machine.restore(Target::Cut(of_clone)).is_err());
        assert!(store.values(log) == values && store.cases("backup-objects-missing").is_empty());
        store.close();

        // The request was for one start.
        machine.other().take_over(Target::Newest).close();
        assert!(machine.try_open(None).is_err());
    });
}

#[test]
fn a_snapshot_that_takes_its_bucket_back_gets_the_precautions_of_a_restore() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let store = machine.open();
        let path = machine.path().join(BUCKET_FILE);
        store.cut();
        let snapshot = fs::read(&path).unwrap();
        store.create(1);
        store.close();
        fs::write(path, snapshot).unwrap();
        claims::take_back(&*machine.disk, machine.path()).unwrap();
        let store = machine.open();
        let skipped_ids =
            crate::harness::block_on(ottla_storage::Storage::schemas(&store.storage).schema_rows(0, 9));
        assert_eq!(skipped_ids.unwrap().len(), 1);
        store.close();
        let note = ottla_storage_tools::RestoreNote::read(machine.path()).unwrap().unwrap();
        assert!(note.point.is_some() && note.newer.is_some(), "{note:?}");
    });
}

#[test]
fn a_directory_that_takes_its_bucket_back_keeps_its_tiered_records() {
    simulate(1, |seed| {
        let mut machine = Machine::new(seed);
        machine.settings.tiering = Some(Tiering { local_bytes: Some(0), ..Tiering::default() });
        let store = machine.open();
        let log = store.create(1);
        let values = Vec::from_iter((0..20).map(|number| format!("{number:10000}")));
        values.iter().for_each(|value| _ = store.append(log, value));
        store.base();
        pass_seconds(70);
        assert!(store.log(log).tiers().unwrap().local_start.0 > 0);
        store.close();
        machine.other().take_over(Target::Newest).close();
        claims::take_back(&*machine.disk, machine.path()).unwrap();
        machine.copy.history = Duration::from_mins(1);
        let store = machine.open();
        pass_seconds(200);
        assert!(
            store.values(log) == values && machine.restore(Target::Newest).unwrap().values(log) == values
        );
    });
}

#[test]
fn a_directory_does_not_take_back_the_backup_of_an_unrelated_broker() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        machine.open().close();
        machine.bucket().delete(&machine.sim.keys()).unwrap();
        let unrelated = machine.other();
        (0..2).for_each(|_| unrelated.open().close());
        claims::take_back(&*machine.disk, machine.path()).unwrap();
        for _ in 0..2 {
            let keys = machine.sim.keys();
            assert!(machine.try_open(None).is_err());
            assert_eq!(machine.sim.keys(), keys);
            expire_claims(&machine);
        }
    });
}

#[test]
fn an_idle_broker_keeps_its_bucket_when_a_clone_starts() {
    simulate(3, |seed| {
        let machine = Machine { copy: CopyOptions::default(), ..Machine::new(seed) };
        let store = machine.open();
        let log = store.create(1);
        store.append(log, "a");
        pass_seconds(20 + seed);
        let clone = clone_of(&machine);
        let test = clone.try_open(None).unwrap();
        test.append(log, "test");
        pass_seconds(10);
        assert!(clone.faults.lock()[0].contains("another clone of this disk"));
        test.close();
        assert_refused!(claims::check(&*clone.disk, clone.path(), &clone.bucket()), Cloned);
        store.append(log, "b");
        assert_eq!(store.stop(), None);
        assert_eq!(*machine.faults.lock(), [""; 0]);
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["a", "b"]);
        assert_eq!(machine.open().values(log), ["a", "b"]);
    });
}

#[test]
fn a_broker_with_a_long_interval_keeps_its_bucket_when_a_clone_starts() {
    simulate(3, |seed| {
        let copy = CopyOptions { interval: Duration::from_hours(1), ..CopyOptions::default() };
        let machine = Machine { copy, ..Machine::new(seed) };
        let store = machine.open();
        pass_seconds(61 + 29 * seed);
        let clone = clone_of(&machine);
        let _test = clone.try_open(None).unwrap();
        pass_seconds(70);
        assert!(clone.faults.lock()[0].contains("another clone of this disk"));
        assert_eq!(store.stop(), None);
    });
}

#[test]
fn a_broker_with_a_long_cut_keeps_its_bucket_when_a_clone_starts() {
    simulate(1, |seed| {
        for head_start in [0, 6] {
            let machine = Machine { copy: CopyOptions::default(), ..Machine::new(seed) };
            let store = machine.open();
            let log = store.create(1);
            pass_seconds(21);
            let clone = clone_of(&machine);
            machine.sim.set_upload_rate(100_000);
            (0..40).for_each(|_| _ = store.append(log, &"x".repeat(50_000)));
            pass_seconds(head_start);
            let _test = clone.try_open(None).unwrap();
            pass_seconds(60);
            assert_eq!(*machine.faults.lock(), [""; 0], "{head_start}");
            assert!(clone.faults.lock()[0].contains("another clone of this disk"), "{head_start}");
        }
    });
}

#[test]
fn only_a_start_after_a_crash_waits_for_a_clone_even_if_it_crashes_meanwhile() {
    simulate(1, |seed| {
        let machine = Machine { copy: CopyOptions::default(), ..Machine::new(seed) };
        let seconds_to_cut = |end: fn(Store)| {
            let began = machine.clock.monotonic();
            let store = machine.open();
            let seconds = (machine.clock.monotonic() - began).as_secs();
            end(store);
            seconds
        };
        assert_eq!([seconds_to_cut(Store::close), seconds_to_cut(drop)], [0, 0]);
        let waiting = machine.try_open(None).unwrap();
        pass_seconds(3);
        drop(waiting);
        assert_eq!([seconds_to_cut(Store::close), seconds_to_cut(drop)], [7, 0]);
    });
}

fn expire_claims(machine: &Machine) {
    for key in machine.sim.keys().iter().filter(|key| key.starts_with("claims/") || *key == "cluster") {
        machine.sim.replace_object(key, None);
    }
}

#[test]
fn the_owner_of_the_newest_cut_claims_again_after_its_claim_has_expired() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let store = machine.open();
        let log = store.create(1);
        expire_claims(&machine);
        store.append(log, "a");
        store.cut();
        assert!(store.cases("backup-objects-missing")[0].contains("claim"));
        assert!(machine.sim.object("cluster").is_some());
        store.close();
        for (value, has_lines) in [("b", true), ("c", false)] {
            expire_claims(&machine);
            if !has_lines {
                change(&machine.path().join(BUCKET_FILE), |bytes| bytes.truncate(8192));
            }
            let store = machine.open();
            store.append(log, value);
            assert_eq!(store.stop(), None);
        }
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["a", "b", "c"]);
    });
}

#[test]
fn an_expired_claim_is_not_renewed_over_the_cuts_of_another_directory() {
    simulate(1, |seed| {
        let check = |machine: &Machine| claims::check(&*machine.disk, machine.path(), &machine.bucket());
        let run = |machine: &Machine| {
            let store = machine.open();
            pass_seconds(5);
            store.close();
        };
        let machine = Machine::new(seed);
        run(&machine);
        machine.other().take_over(Target::Newest).close();
        expire_claims(&machine);
        assert_refused!(check(&machine), Replaced);

        // Another broker has filled the emptied bucket, and has reached the same numbers.
        machine.bucket().delete(&machine.sim.keys()).unwrap();
        pass_seconds(1);
        run(&machine.other());
        expire_claims(&machine);
        let keys = machine.sim.keys();
        match machine.try_open(None) {
            Ok(store) => assert!(store.copier().cut_now().unwrap_err().contains("no longer has")),
            // With some seeds, the other broker has taken one cut more.
            Err(error) => assert!(error.to_string().contains("older than its backup"), "{error}"),
        }
        assert_eq!(machine.sim.keys(), keys);
    });
}

#[test]
fn an_expired_claim_is_not_renewed_over_a_foreign_backup_that_ends_just_before_the_own_base() {
    simulate(3, |seed| {
        let machine = Machine::new(seed);
        let store = machine.open();
        pass_seconds(5);
        let own = (store.base(), store.base()).1;
        drop(store);
        machine.bucket().delete(&machine.sim.keys()).unwrap();
        let other = machine.other().open();
        pass_seconds(5);
        while other.cut().number + 1 < own.number {
            other.base();
        }
        drop(other);
        expire_claims(&machine);
        let checked = Claim::take(&machine.environment(), machine.path(), &machine.bucket());
        assert_refused!(checked, Emptied);
    });
}

#[test]
fn the_numbers_of_deleted_claims_are_not_used_again() {
    simulate(1, |_| {
        let machine = Machine::new(0);
        machine.open().close();
        let bucket = machine.bucket();
        bucket.delete(&Vec::from_iter(bucket.list("claims", None).map(Result::unwrap))).unwrap();
        assert_refused!(Directory::new().start(&bucket), InUse);
        assert_eq!(Directory::new().take_over(&bucket).unwrap().number(), 2);
    });
}

#[test]
fn a_directory_leaves_its_bucket_and_fills_another() {
    simulate(1, |_| {
        for is_tiered in [false, true] {
            let mut machine = Machine::new(0);
            machine.settings.tiering =
                is_tiered.then(|| Tiering { local_bytes: Some(0), ..Tiering::default() });
            let store = machine.open();
            let log = store.create(1);
            let values = Vec::from_iter((0..20).map(|number| format!("{number:10000}")));
            for value in &values {
                store.append(log, value);
            }
            store.base();
            pass_seconds(70);
            let local_start = store.log(log).tiers().unwrap().local_start.0 as usize;
            assert_eq!(local_start > 0, is_tiered);
            let leave = |may_lose_remote| claims::leave(&*machine.disk, machine.path(), may_lose_remote);
            assert_refused!(leave(true), Directory);
            store.close();

            if is_tiered {
                assert_refused!(leave(false), HasRemoteFiles);
                assert!(leave(true).unwrap());
                Repair::plan(machine.path()).unwrap().apply().unwrap();
            }
            assert!(!leave(false).unwrap());
            inspect::check(machine.path(), &mut |problem| panic!("{problem}")).unwrap();
            assert!(machine.restore(Target::Newest).unwrap().values(log) == values);
            machine.sim = SimBucket::default();
            let left = machine.open().values(log);
            // The repair may find evicted records in the write-ahead log.
            assert!(
                values.ends_with(&left) && left.len() >= values.len() - local_start,
                "{} are left",
                left.len()
            );
            assert!(machine.restore(Target::Newest).unwrap().values(log) == left);
        }
    });
}

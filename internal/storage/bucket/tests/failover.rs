//! Machines with `bucket.failover`, in simulated time.

use std::{
    fs,
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_records::{LogId, TimestampMs};
use ottla_simulator::simulate;
use ottla_storage::Storage;
use ottla_storage_bucket::{
    Awaited, CopyOptions, OpenError,
    claims::ClaimError,
    cuts::{ChainError, Target},
    restore::{RestoreError, RestoreOptions},
};

use crate::{
    claims::clone_of,
    harness::{Machine, Store, batch, pass_seconds},
};

/// The time after which a start may serve in a bucket without heartbeats, with a margin.
const FIRST_BOOT_SECONDS: u64 = 25;

/// A start on its own thread.
struct Start(JoinHandle<Result<Store, OpenError>>);

impl Start {
    fn on(machine: &Machine) -> Self {
        let machine = machine.clone();
        Self(thread::spawn(move || machine.try_open(None)))
    }

    fn restoring(machine: &Machine) -> Self {
        let machine = machine.clone();
        Self(thread::spawn(move || machine.try_open(Some(Target::Newest))))
    }

    fn is_waiting(&self) -> bool {
        !self.0.is_finished()
    }

    #[track_caller]
    fn ends_within(self, seconds: u64) -> Result<Store, OpenError> {
        (0..seconds).take_while(|_| self.is_waiting()).for_each(|_| pass_seconds(1));
        assert!(!self.is_waiting(), "it still waits after {seconds} s");
        self.0.join().unwrap()
    }
}

fn with_failover(seed: u64) -> Machine {
    let copy = CopyOptions { failover: Some(RestoreOptions::default()), ..CopyOptions::default() };
    Machine { copy, ..Machine::new(seed) }
}

/// The bucket has the record "a".
fn serving(machine: &Machine) -> (Store, LogId) {
    let store = Start::on(machine).ends_within(FIRST_BOOT_SECONDS).unwrap();
    let log = store.create(1);
    store.append(log, "a");
    store.cut();
    (store, log)
}

fn accepts(store: &Store, log: LogId) -> bool {
    store.try_append(log, batch(TimestampMs(1), None, "probe")).is_ok()
}

fn count(machine: &Machine, prefix: &str) -> usize {
    machine.sim.keys().iter().filter(|key| key.starts_with(prefix)).count()
}

fn delete(machine: &Machine, prefix: &str) {
    for key in machine.sim.keys().iter().filter(|key| key.starts_with(prefix)) {
        machine.sim.replace_object(key, None);
    }
}

/// The reason why the machine's start waits, if it does.
fn awaited(machine: &Machine) -> Option<Awaited> {
    machine.copy.waits.borrow().as_ref().map(|wait| wait.awaited)
}

#[test]
fn one_of_two_waiting_machines_replaces_a_dead_owner_and_the_other_follows_a_clean_stop() {
    simulate(4, |seed| {
        let first = with_failover(seed);
        let (store, log) = serving(&first);
        let mut starts = Vec::from([Start::on(&first.other()), Start::on(&first.other())]);
        pass_seconds(200 + seed);
        assert!(starts.iter().all(Start::is_waiting) && accepts(&store, log));
        store.cut();
        assert!(count(&first, "heartbeats/") <= 16 && count(&first, "claims/") == 1);

        drop(store);
        pass_seconds(27);
        starts.sort_by_key(Start::is_waiting);
        let second = starts.remove(0).ends_within(0).unwrap();
        assert_eq!(second.values(log), ["a", "probe"]);
        second.append(log, "b");
        pass_seconds(100);
        assert!(starts[0].is_waiting());
        second.append(log, "c");
        second.close();
        assert_eq!(starts.remove(0).ends_within(4).unwrap().values(log), ["a", "probe", "b", "c"]);

        let refusal = first.try_open(None).err().unwrap();
        assert!(matches!(refusal, OpenError::Claim(ClaimError::Replaced { .. })), "{refusal}");
        assert_eq!(first.open_without_bucket().values(log)[0], "a");
    });
}

#[test]
fn an_owner_without_its_bucket_refuses_records_before_another_broker_takes_any() {
    simulate(2, |seed| {
        for successor in ["empty", "clone", "restore"] {
            let old = with_failover(seed);
            let (store, log) = serving(&old);
            pass_seconds(6 + seed % 5);
            let new = if successor == "clone" { clone_of(&old) } else { old.other() };
            old.sim.stall(Some(""));
            let target = (successor == "restore").then_some(Target::Newest);
            let _new_store = new.try_open(target).unwrap();
            assert!(!accepts(&store, log) && store.storage.lacks_lease(), "{successor}");
            assert_eq!(store.cases("lease-expired").len(), 1);

            old.sim.stall(None);
            for _ in 0..90 {
                assert!(store.storage.lacks_lease(), "{successor}");
                pass_seconds(1);
            }
            assert!(store.copier().is_replaced(), "{successor}");
        }
    });
}

#[test]
fn two_machines_never_have_a_lease_together_through_a_faulty_bucket() {
    simulate(8, |seed| {
        let old = with_failover(seed);
        let (store, _) = serving(&old);
        let new = old.other();
        new.sim.set_faults(10);
        let start = Start::on(&new);
        for step in 0..600 {
            old.sim.set_faults(step.min(100));
            pass_seconds(1);
            if !start.is_waiting() {
                break;
            }
        }
        let _successor = start.ends_within(0).unwrap();
        old.sim.set_faults(0);
        for _ in 0..30 {
            assert!(store.storage.lacks_lease());
            pass_seconds(1);
        }
    });
}

#[test]
fn an_outage_for_all_stops_the_writes_and_replaces_nobody() {
    simulate(3, |seed| {
        let owner = with_failover(seed);
        let waiting = owner.other();
        let (store, log) = serving(&owner);
        let start = Start::on(&waiting);
        for hangs in [false, true] {
            let set = |is_down: bool| {
                for sim in [&owner.sim, &waiting.sim] {
                    if hangs { sim.stall(is_down.then_some("")) } else { sim.set_down(is_down) }
                }
            };
            pass_seconds(7 + seed);
            set(true);
            pass_seconds(14);
            assert!(accepts(&store, log));
            pass_seconds(7);
            assert!(!accepts(&store, log));
            pass_seconds(100);
            set(false);
            pass_seconds(10);
            assert!(accepts(&store, log) && store.cases("lease-expired").is_empty());
            pass_seconds(60);
            assert!(start.is_waiting());
        }
        store.close();
        start.ends_within(4).unwrap();
    });
}

#[test]
fn a_lease_ends_if_only_the_wall_clock_shows_a_pause() {
    simulate(1, |seed| {
        let machine = with_failover(seed);
        let (store, log) = serving(&machine);
        machine.clock.shift.set_wall_by(21_000);
        assert!(!accepts(&store, log));
        pass_seconds(6);
        assert!(accepts(&store, log));
    });
}

#[test]
fn heartbeats_do_not_wait_for_other_uploads() {
    simulate(1, |seed| {
        let machine = with_failover(seed);
        let (store, log) = serving(&machine);
        machine.sim.set_upload_rate(100_000);
        (0..200).for_each(|_| _ = store.append(log, &"x".repeat(50_000)));
        for _ in 0..60 {
            pass_seconds(1);
            assert!(!store.storage.lacks_lease());
        }
    });
}

#[test]
fn a_restart_after_a_crash_keeps_the_bucket_and_the_uncopied_records() {
    simulate(3, |seed| {
        let machine = with_failover(seed);
        let (store, log) = serving(&machine);
        let waiting = Start::on(&machine.other());
        pass_seconds(31 + seed);
        store.append(log, "b");
        drop(store);
        pass_seconds(5);
        let store = Start::on(&machine).ends_within(24).unwrap();
        assert_eq!(store.values(log), ["a", "b"]);
        pass_seconds(100);
        assert!(waiting.is_waiting());
        store.close();
        assert_eq!(waiting.ends_within(4).unwrap().values(log), ["a", "b"]);
    });
}

#[test]
fn a_clone_of_a_running_owner_never_serves() {
    simulate(2, |seed| {
        let machine = with_failover(seed);
        let (store, log) = serving(&machine);
        pass_seconds(11 + seed);
        let refusal = Start::on(&clone_of(&machine)).ends_within(20).err().unwrap();
        assert!(matches!(refusal, OpenError::Claim(ClaimError::Cloned { .. })), "{refusal}");
        pass_seconds(30);
        assert!(accepts(&store, log));
    });
}

#[test]
fn no_start_serves_during_an_outage() {
    simulate(1, |seed| {
        let machine = with_failover(seed);
        let start_in_outage = |machine: &Machine| {
            machine.sim.set_down(true);
            let start = Start::on(machine);
            pass_seconds(100);
            assert!(start.is_waiting());
            machine.sim.set_down(false);
            start
        };
        let store = start_in_outage(&machine).ends_within(FIRST_BOOT_SECONDS + 2).unwrap();
        let log = store.create(1);
        store.append(log, "a");
        store.close();
        start_in_outage(&machine).ends_within(5).unwrap().close();
        assert_eq!(start_in_outage(&machine.other()).ends_within(5).unwrap().values(log), ["a"]);
        assert!(start_in_outage(&machine).ends_within(5).is_err());
    });
}

#[test]
fn an_idle_owner_without_the_setting_is_replaced_only_after_its_death() {
    simulate(2, |seed| {
        let new = with_failover(seed);
        let old = Machine { copy: CopyOptions::default(), ..new.other() };
        let (store, log) = serving(&old);
        let start = Start::on(&new);
        pass_seconds(700);
        assert!(start.is_waiting() && old.faults.lock().is_empty());
        // The first claim, and two announcements with their answers.
        assert_eq!(count(&old, "claims/"), 5);
        drop(store);
        assert_eq!(start.ends_within(700).unwrap().values(log), ["a"]);
    });
}

#[test]
fn a_broker_without_the_setting_can_get_it_or_hand_over_at_once() {
    simulate(1, |seed| {
        let machine = with_failover(seed);
        let store = machine.open_without_bucket();
        let log = store.create(1);
        store.append(log, "a");
        store.close();
        let store = Start::on(&machine).ends_within(FIRST_BOOT_SECONDS).unwrap();
        store.cut();
        store.close();
        Machine { copy: CopyOptions::default(), ..machine.clone() }.open().close();
        assert_eq!(Start::on(&machine.other()).ends_within(3).unwrap().values(log), ["a"]);
    });
}

#[test]
fn a_bucket_without_a_restore_point_is_not_empty() {
    simulate(1, |seed| {
        for kept in ["claims/", "heartbeats/", "state/"] {
            let machine = with_failover(seed);
            serving(&machine).0.close();
            for key in machine.sim.keys().iter().filter(|key| !key.starts_with(kept)) {
                machine.sim.replace_object(key, None);
            }
            let refusal = Start::on(&machine.other()).ends_within(100).err().unwrap();
            assert!(
                matches!(refusal, OpenError::Restore(RestoreError::Chain(ChainError::NoBase))),
                "{refusal}"
            );
        }
    });
}

#[test]
fn a_waiting_machine_makes_no_first_boot_in_an_emptied_bucket() {
    simulate(1, |seed| {
        let machine = with_failover(seed);
        drop(serving(&machine));
        let other = machine.other();
        // It does not forget the broker when it restarts.
        let waiting = thread::spawn(move || (0..2).for_each(|_| other.die_during_start(50)));
        pass_seconds(5);
        delete(&machine, "");
        for seconds in [5, 80] {
            pass_seconds(seconds);
            assert_eq!(awaited(&machine), Some(Awaited::Bucket));
        }
        pass_seconds(20);
        waiting.join().unwrap();
        assert_eq!(count(&machine, "claims/"), 0);
    });
}

#[test]
fn a_fresh_machine_leaves_an_emptied_bucket_to_the_running_owner() {
    simulate(3, |seed| {
        let owner = with_failover(seed);
        let (store, log) = serving(&owner);
        pass_seconds(6 + seed);
        let objects = owner.sim.snapshot();
        delete(&owner, "");
        let refusal = Start::on(&owner.other()).ends_within(40).err().unwrap();
        assert!(matches!(refusal, OpenError::Restore(RestoreError::Chain(ChainError::NoBase))), "{refusal}");
        assert!(!accepts(&store, log));
        assert!(store.cases("lease-expired")[0].contains("no longer has the backup"));

        objects.keys().iter().for_each(|key| _ = owner.sim.replace_object(key, objects.object(key)));
        pass_seconds(7);
        assert!(accepts(&store, log));
    });
}

#[test]
fn a_first_claim_in_an_emptied_bucket_outlasts_the_lease_of_an_unreachable_owner() {
    simulate(2, |seed| {
        for has_data in [false, true] {
            let old = with_failover(seed);
            serving(&old).0.close();
            // The first claim of the new machine does not collide with the second one of the owner.
            let store = Start::on(&old).ends_within(2).unwrap();
            let new = old.other();
            if has_data {
                new.open_without_bucket().close();
            }
            old.sim.set_down(true);
            delete(&old, "");
            let _successor = Start::on(&new).ends_within(FIRST_BOOT_SECONDS).unwrap();
            old.sim.set_down(false);
            let third = new.other();
            let waiting = thread::spawn(move || third.die_during_start(60));
            for _ in 0..60 {
                assert!(store.storage.lacks_lease(), "{has_data}");
                pass_seconds(1);
            }
            waiting.join().unwrap();
            assert_eq!(count(&old, "claims/"), 1);
        }
    });
}

#[test]
fn an_owner_whose_claim_has_expired_keeps_its_lease() {
    simulate(1, |seed| {
        let machine = with_failover(seed);
        let (store, _) = serving(&machine);
        delete(&machine, "claims/");
        for _ in 0..40 {
            pass_seconds(1);
            assert!(!store.storage.lacks_lease());
        }
        assert_eq!(count(&machine, "claims/"), 1);
    });
}

#[test]
fn a_waiting_machine_replaces_an_owner_in_a_crash_loop() {
    simulate(2, |seed| {
        for fails_in_recovery in [true, false] {
            let owner = with_failover(seed);
            let (store, log) = serving(&owner);
            pass_seconds(70 + seed);
            let mut waiting = Vec::from([Start::on(&owner.other()), Start::on(&owner.other())]);
            drop(store);
            if fails_in_recovery {
                fs::write(owner.path().join("state.db"), [1; 8192]).unwrap();
            }
            let has_lost = |error| {
                matches!(error, OpenError::Claim(ClaimError::Replaced { .. } | ClaimError::Cloned { .. }))
            };
            let last_start = (1..6).find(|_| owner.try_open(None).is_err_and(has_lost));
            assert!(matches!(last_start, Some(3 | 4)), "{fails_in_recovery}: {last_start:?}");
            pass_seconds(FIRST_BOOT_SECONDS);
            waiting.sort_by_key(Start::is_waiting);
            let successor = waiting.remove(0).ends_within(0).unwrap();
            assert_eq!(successor.values(log), ["a"]);
            pass_seconds(30);
            assert!(accepts(&successor, log));
            successor.close();
            waiting.remove(0).ends_within(4).unwrap();
        }
    });
}

#[test]
fn an_owner_that_serves_again_after_a_crash_loop_keeps_the_bucket() {
    simulate(1, |seed| {
        let owner = with_failover(seed);
        let log = serving(&owner).1;
        (0..3).for_each(|_| drop(owner.try_open(None).unwrap()));
        let store = owner.try_open(None).unwrap();
        let waiting = Start::on(&owner.other());
        pass_seconds(70);
        store.append(log, "b");
        drop(store);
        // The count has begun again.
        let store = owner.try_open(None).unwrap();
        assert!(waiting.is_waiting());
        store.close();
        assert_eq!(waiting.ends_within(4).unwrap().values(log), ["a", "b"]);
    });
}

#[test]
fn a_bucket_that_only_stalls_writes_replaces_nobody() {
    simulate(3, |seed| {
        let owner = with_failover(seed);
        let waiting = owner.other();
        let (store, log) = serving(&owner);
        let start = Start::on(&waiting);
        pass_seconds(7 + seed);
        owner.sim.stall_writes(true);
        waiting.sim.stall_writes(true);
        pass_seconds(32);
        assert!(!accepts(&store, log));
        // The owner's repeated request comes later than that of the waiting machine.
        waiting.sim.stall_writes(false);
        pass_seconds(3);
        owner.sim.stall_writes(false);
        pass_seconds(60);
        assert!(start.is_waiting() && accepts(&store, log));
        store.close();
        start.ends_within(4).unwrap();
    });
}

#[test]
fn a_stall_that_ends_just_before_the_takeover_replaces_nobody() {
    simulate(1, |seed| {
        for stall_seconds in [17, 19, 21, 23] {
            let owner = with_failover(seed);
            let waiting = owner.other();
            let (store, log) = serving(&owner);
            let start = Start::on(&waiting);
            pass_seconds(7);
            owner.sim.stall_writes(true);
            waiting.sim.stall_writes(true);
            pass_seconds(stall_seconds);
            waiting.sim.stall_writes(false);
            pass_seconds(8);
            owner.sim.stall_writes(false);
            pass_seconds(30);
            assert!(start.is_waiting() && accepts(&store, log), "{stall_seconds}");
            store.close();
            start.ends_within(4).unwrap();
        }
    });
}

#[test]
fn a_watch_passes_only_the_delete_markers_of_the_last_minutes() {
    simulate(1, |seed| {
        let owner = with_failover(seed);
        owner.sim.keep_delete_markers();
        let (store, log) = serving(&owner);
        // The owner begins its third folder during the watch.
        pass_seconds(2500);
        let waiting = owner.other();
        let start = Start::on(&waiting);
        pass_seconds(9);
        // One listing of all heartbeats would pass about 500 markers, and the machine has looked at least five times.
        assert!((1..=5 * 258).contains(&waiting.sim.listed_markers()), "{}", waiting.sim.listed_markers());
        pass_seconds(140);
        let before = waiting.sim.listed_markers();
        pass_seconds(10);
        assert!(waiting.sim.listed_markers() - before < 5 * 40);
        assert!(start.is_waiting() && count(&owner, "heartbeats/") <= 16 && count(&owner, "claims/") == 1);
        drop(store);
        assert_eq!(start.ends_within(30).unwrap().values(log), ["a"]);
    });
}

#[test]
fn a_store_with_racy_conditions_or_a_cache_of_missing_keys_is_refused() {
    simulate(1, |seed| {
        for (is_racy, has_data) in [(true, false), (true, true), (false, false), (false, true)] {
            let owner = with_failover(seed);
            serving(&owner).0.close();
            let machine = if has_data { owner.clone() } else { owner.other() };
            if is_racy {
                machine.sim.race_conditions();
            } else {
                machine.sim.cache_missing_keys(Duration::from_mins(1));
            }
            let keys = machine.sim.keys();
            let refusal = Start::on(&machine).ends_within(2).err().unwrap();
            assert!(matches!(refusal, OpenError::Claim(ClaimError::NoFence { .. })), "{refusal}");
            assert_eq!(machine.sim.keys(), keys);
        }
    });
}

#[test]
fn a_restore_waits_while_the_owner_runs() {
    simulate(1, |seed| {
        let plain = CopyOptions::default();
        let rare = CopyOptions { interval: Duration::from_hours(1), ..plain.clone() };
        for copy in [plain.clone(), rare, with_failover(seed).copy] {
            let old = Machine { copy, ..Machine::new(seed) };
            let (store, log) = serving(&old);
            let start = Start::restoring(&Machine { copy: plain.clone(), ..old.other() });
            pass_seconds(100);
            assert!(start.is_waiting() && old.faults.lock().is_empty());
            store.append(log, "b");
            store.close();
            assert_eq!(start.ends_within(4).unwrap().values(log), ["a", "b"]);
        }
    });
}

#[test]
fn a_restore_replaces_a_dead_owner_within_seconds() {
    simulate(1, |seed| {
        let old = Machine { copy: CopyOptions::default(), ..Machine::new(seed) };
        let log = serving(&old).1;
        let new = old.other();
        let store = Start::restoring(&new).ends_within(10).unwrap();
        assert_eq!(store.values(log), ["a"]);
        store.close();
        assert_eq!(ottla_storage_tools::RestoreNote::read(new.path()).unwrap().unwrap().newer, None);
    });
}

#[test]
fn a_waiting_machine_notices_that_it_may_not_write() {
    simulate(1, |seed| {
        let owner = with_failover(seed);
        let waiting = owner.other();
        let (store, _) = serving(&owner);
        assert_eq!(awaited(&owner), None);
        let start = Start::on(&waiting);
        pass_seconds(1);
        assert_eq!(awaited(&waiting), Some(Awaited::Owner));
        waiting.sim.set_quota(0);
        pass_seconds(305);
        for _ in 0..30 {
            assert_eq!(awaited(&waiting), Some(Awaited::Bucket));
            pass_seconds(1);
        }
        waiting.sim.set_quota(usize::MAX);
        pass_seconds(3);
        assert_eq!(awaited(&waiting), Some(Awaited::Owner));
        store.close();
        start.ends_within(4).unwrap();
    });
}

#[test]
fn a_first_boot_that_dies_before_its_restore_point_needs_nobody() {
    simulate(1, |seed| {
        for (stalled, is_same_directory) in
            ["heartbeats/index/f", "state/0", "bases/f"].into_iter().flat_map(|it| [(it, false), (it, true)])
        {
            let first = with_failover(seed);
            first.sim.stall(Some(stalled));
            first.die_during_start(FIRST_BOOT_SECONDS + 2);
            assert_eq!((count(&first, "claims/"), count(&first, "bases/")), (1, 0), "{stalled}");
            first.sim.stall(None);
            let next = if is_same_directory { first.clone() } else { first.other() };
            let store = Start::on(&next).ends_within(100).unwrap();
            assert!(accepts(&store, store.create(1)));
            assert_eq!(count(&first, "first-boot"), 0);
        }
    });
}

#[test]
fn only_one_of_two_first_boots_serves() {
    simulate(4, |seed| {
        let machine = with_failover(seed);
        let mut starts = Vec::from([Start::on(&machine), Start::on(&machine.other())]);
        pass_seconds(120);
        starts.sort_by_key(Start::is_waiting);
        let store = starts.remove(0).ends_within(0).unwrap();
        assert!(starts[0].is_waiting());
        let log = store.create(1);
        store.append(log, "a");
        store.close();
        assert_eq!(starts.remove(0).ends_within(4).unwrap().values(log), ["a"]);
    });
}

#[test]
fn an_interrupted_restore_continues_by_itself() {
    simulate(1, |seed| {
        let old = with_failover(seed);
        let (store, log) = serving(&old);
        store.close();
        let new = old.other();
        new.sim.stall(Some("state/"));
        new.die_during_start(3);
        assert!(new.path().join("restore.incomplete").exists());
        new.sim.stall(None);
        assert_eq!(Start::on(&new).ends_within(3).unwrap().values(log), ["a"]);
    });
}

impl Machine {
    /// Begins a start, and cancels it after this time.
    fn die_during_start(&self, seconds: u64) {
        let bucket = self.bucket();
        thread::scope(|scope| {
            scope.spawn(|| {
                pass_seconds(seconds);
                bucket.cancel();
            });
            let environment = self.environment();
            let handle = bucket.clone();
            assert!(
                ottla_storage_bucket::open(environment, self.path(), &self.options, handle, &self.copy, None)
                    .is_err()
            );
        });
    }
}

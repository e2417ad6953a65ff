//! Tests power cuts: a store under load on a recorded disk is cut at random moments. Then it starts on an
//! image that the disk may hold at that moment, which is compared with what was guaranteed. Some runs begin
//! after a kill, which leaves unsynced writes.
//!
//! `OTTLA_POWER_CUTS=100000 cargo test --release -p ottla-storage-local power_cut::` tries more images.

use crate::harness;
mod history;
mod load;
mod planted;
mod verify;

use std::{
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use load::{Load, load_with};
use ottla_storage::{BLOCK, Random, SeededRandom};
use ottla_storage_local::{Options, Sorting};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{Data, Forgets, NOTHING, Op};
use verify::try_cut;

const ROOT: &str = "/data";

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

/// Tries `images` images. Returns the failures. Stops after the first one if `first_only` is set.
fn try_images(
    loads: &[Load],
    images: usize,
    seed: u64,
    forgets: Forgets<'_>,
    first_only: bool,
) -> Vec<String> {
    let next = AtomicUsize::new(0);
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    let enough = first_only && !failures.lock().unwrap().is_empty();
                    if number >= images || enough {
                        return;
                    }
                    let random = SeededRandom::new(seed ^ (number as u64) << 20);
                    let load = &loads[number % loads.len()];
                    let ops = load.record.ops().len() - load.from;
                    let at = load.from + random.next_u64() as usize % ops;
                    let choice = random.next_u64();
                    if let Err(what) = try_cut(load, at, choice, forgets) {
                        failures.lock().unwrap().push(format!("cut {at}, choice {choice}: {what}"));
                    }
                }
            });
        }
    });
    failures.into_inner().unwrap()
}

#[test]
fn a_power_cut_loses_nothing_acknowledged() {
    cut_at_random(&load::options(), 4);
}

#[test]
fn a_power_cut_loses_nothing_that_has_bypassed_the_wal() {
    cut_at_random(&load::bypassing(), 2);
}

#[test]
fn a_power_cut_loses_no_run_that_went_through_the_page_cache() {
    cut_at_random(&load::in_cached_runs(), 2);
}

#[test]
fn a_power_cut_loses_no_commit_that_went_through_the_page_cache() {
    cut_at_random(&load::in_cached_commits(), 2);
}

#[test]
fn a_power_cut_only_shortens_a_buffered_log() {
    cut_at_random(&load::buffered(), 2);
}

#[test]
fn a_power_cut_loses_nothing_in_sealed_files() {
    cut_at_random(&load::sealing(Sorting::Never), 2);
}

#[test]
fn a_power_cut_loses_nothing_while_sealed_files_are_sorted() {
    cut_at_random(&load::sealing(Sorting::Random), 2);
}

#[test]
fn a_power_cut_only_shortens_a_buffered_log_with_sealed_files() {
    cut_at_random(&Options { sorting: Sorting::Random, ..load::buffered() }, 1);
}

#[test]
fn a_power_cut_loses_nothing_while_the_wal_is_erased() {
    for options in [load::bypassing(), load::buffered(), load::sealing(Sorting::Random)] {
        cut_at_random(&Options { erasure_interval: Duration::from_millis(20), ..options }, 1);
    }
}

/// Whether a header in the WAL was overwritten with zeros.
fn has_erased(load: &Load) -> bool {
    let mut in_wal = load.record.iter().filter(|(_, path)| path.extension().is_some_and(|it| it == "wal"));
    in_wal.any(|(op, _)| matches!(op, Op::Write { at: 0, data: Data::Bytes(it), .. } if **it == [0; BLOCK]))
}

fn cut_at_random(options: &Options, full_seeds: u64) {
    let (seeds, images) = match std::env::var("OTTLA_POWER_CUTS") {
        Ok(count) => (count.parse::<u64>().unwrap().div_ceil(100), 100),
        Err(_) => sample_or_full((1, 6), (full_seeds, 15)),
    };
    for seed in 0..seeds {
        // The files of a few logs are synced one by one, those of many logs all at once.
        let logs = [4, 24, 6, 2][seed as usize % 4];
        let loads = load_with(options, seed, logs, 360);
        assert!(options.sorting == Sorting::ByLoad || loads.iter().any(|it| harness::has_sealed(&it.record)));
        assert!(options.erasure_interval.as_secs() > 0 || loads.iter().any(has_erased));
        let failures = try_images(&loads, images, seed, NOTHING, false);
        let shown: Vec<_> = failures.iter().take(5).collect();
        assert!(failures.is_empty(), "{} of {images} images, seed {seed}: {shown:#?}", failures.len());
    }
}

//! Compares the store with a model of partition logs: after any sequence of events, the store must hold
//! exactly the batches of the model and return them at every offset.
//!
//! `OTTLA_MODEL_CASES=10000 cargo test --release -p ottla-storage-local model::` tries more sequences of
//! events.

mod events;
use crate::harness;
mod reference;
mod run;
mod segments;

use std::cell::Cell;

use events::events;
use ottla_storage_local::Sorting;
use proptest::{prelude::*, test_runner::TestRunner};

#[test]
fn the_store_does_what_the_model_does() {
    check(Sorting::ByLoad);
}

#[test]
fn sealed_files_do_what_the_model_does() {
    assert!(check(Sorting::Never) > 0);
}

#[test]
fn sealed_files_do_what_the_model_does_while_they_are_sorted() {
    assert!(check(Sorting::Random) > 0);
}

/// Returns the number of cases that have sealed files.
fn check(sorting: Sorting) -> usize {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let sealed = Cell::new(0);
    let cases = std::env::var("OTTLA_MODEL_CASES").map_or(8, |count| count.parse().unwrap());
    let config =
        ProptestConfig { cases, failure_persistence: None, max_shrink_iters: 300, ..Default::default() };
    let run = TestRunner::new(config).run(&events(), |history| {
        sealed.set(sealed.get() + usize::from(runtime.block_on(run::run(&history, sorting))));
        Ok(())
    });
    if let Err(error) = run {
        panic!("{error}");
    }
    sealed.get()
}

//! The tests of the local storage and of `ottla-storage-tools`, through their public APIs.

mod backup;
mod bypass;
mod compaction;
mod damage;
mod deletion;
mod faults;
mod fixture;
mod flips;
mod golden;
mod harness;
mod inspect;
mod local;
mod model;
mod payloads;
mod power_cut;
mod producers;
mod read_again;
mod read_ahead;
mod repair;
mod repair_transactions;
mod retention;
mod room;
mod store;
mod tail;
mod transactions;
mod unsynced;

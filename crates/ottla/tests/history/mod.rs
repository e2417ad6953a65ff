//! Records what producers and consumers see while the broker crashes, and checks these histories.
//!
//! `docs/internals/history-checker.md` has the rules, and the variables that make a run longer.

mod bucket;
mod check;
mod cluster;
mod connection;
mod consumer;
mod each_cut;
mod each_step;
mod events;
mod machine;
mod order;
mod plan;
mod planted;
mod producer;
mod queues;
mod requests;
mod run;
mod simulated;
mod takeovers;
mod under_load;
mod workload;

//! The commands for any cluster, run by a shell as users run them.
//!
//! With `OTTLA_SCRATCH_BROKER=HOST:PORT`, the tests in `transcript` use that broker. **They delete all its topics and groups.**

#![allow(clippy::disallowed_methods, reason = "the tests wait for other processes")]

mod apply;
mod conditions;
mod doctor;
mod exit_codes;
mod files;
mod init;
mod kafka_scripts;
mod keys;
mod manners;
mod mirror;
mod oauth;
mod ordered;
mod other_cluster;
mod positions;
mod queue;
mod queue_control;
mod queue_work;
mod records;
mod retention;
mod schedules;
mod schema_import;
mod share;
pub(crate) mod shell;
mod spool;
mod spool_program;
mod transactions;
mod transcript;
mod undelete;

//! Whole brokers in this process, over the simulated database and bucket of a cluster. They run in real time.

mod changes;
mod http;
mod kafka;
#[allow(dead_code, reason = "the tests of `cli` use the rest")]
#[path = "../cli/shell.rs"]
mod shell;
mod site;

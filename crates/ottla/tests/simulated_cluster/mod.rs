//! Whole brokers in this process, over the simulated database and bucket of a cluster. They run in real time.

mod changes;
mod http;
mod kafka;
mod site;

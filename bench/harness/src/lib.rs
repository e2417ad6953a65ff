//! Starts Ottla and Apache Kafka for the benchmarks, and measures their processes, the disk and the machine.

pub mod broker;
pub mod disk;
pub mod failure;
pub mod kafka;
pub mod launcher;
pub mod machine;
pub mod ottla;
pub mod process;
pub mod threads;

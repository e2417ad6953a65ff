//! Helpers for the tests of a sink.

use std::{fs, path::Path, thread, time::Duration};

use ottla_testing::{Cluster, Record};
use ottla_testing_internal::refusing_address;
use ottla_tracing::{Builder, Sink};

/// Longer than any test step takes.
pub const LONG: Duration = Duration::from_secs(30);
pub const TOPIC: &str = "logs";

/// A cluster of one broker with the topic.
pub fn cluster() -> Cluster {
    Cluster::builder().auto_create_topics(false).topic(TOPIC, 1).start()
}

/// A sink that sends to this cluster.
pub fn sink(cluster: &Cluster) -> Builder {
    Sink::builder([cluster.bootstrap_servers()], TOPIC)
}

/// A sink whose broker does not exist.
pub fn nowhere() -> Builder {
    Sink::builder([refusing_address().to_string()], TOPIC)
}

/// The values of the records.
pub fn lines(records: &[Record]) -> Vec<String> {
    let value = |record: &Record| String::from_utf8(record.value.as_deref().unwrap().to_vec()).unwrap();
    records.iter().map(value).collect()
}

/// The content of a file, or an empty string if it does not exist.
pub fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

#[expect(clippy::disallowed_methods, reason = "a test on sockets and threads")]
pub fn pause(time: Duration) {
    thread::sleep(time);
}

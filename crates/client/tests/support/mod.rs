//! Helpers for several tests.

/// Parses the value of a record as a number.
pub fn value(record: &ottla_client::consumer::Record) -> i64 {
    std::str::from_utf8(record.value().unwrap()).unwrap().parse().unwrap()
}

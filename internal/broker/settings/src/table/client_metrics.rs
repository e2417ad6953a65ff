//! The settings of subscriptions to metrics of clients (KIP-714).

use super::Setting;
use crate::value::{Kind, Valid};

/// The settings, sorted by name.
pub static CLIENT_METRICS: &[Setting] = &[
    Setting::new("interval.ms", Kind::Int, Some("300000"))
        .valid(Valid::Between(100, 3_600_000))
        .dynamic()
        .stored_only()
        .doc("The interval at which clients send their metrics, in milliseconds."),
    Setting::new("match", Kind::List, Some("")).dynamic().stored_only().doc(
        "Which clients send their metrics, as a list of PROPERTY=REGEX. An empty list stands for all clients.",
    ),
    Setting::new("metrics", Kind::List, Some(""))
        .dynamic()
        .stored_only()
        .doc("The prefixes of the metrics that clients send. `*` stands for all."),
];

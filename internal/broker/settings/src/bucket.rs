//! The settings of a single broker's copy in a bucket.

use std::time::Duration;

use ottla_records::TimestampMs;

use crate::value::Values;

/// The settings that begin with `bucket.`.
#[derive(Clone, Debug, PartialEq)]
pub struct BucketSettings {
    /// `bucket.url`.
    pub url: Option<String>,
    /// `bucket.key.location`, which a cluster uses too.
    pub key_file: Option<String>,
    /// Whether that setting is `off`: the operator wants a bucket in clear text.
    pub is_key_off: bool,
    /// `bucket.interval.ms`.
    pub interval: Duration,
    /// `bucket.history.ms`.
    pub history: Duration,
    /// `bucket.max.lag.ms`.
    pub lag_max: Option<Duration>,
    /// `bucket.stop.timeout.ms`.
    pub stop_limit: Duration,
    /// `bucket.instance.role`.
    pub uses_instance_role: bool,
    /// `bucket.unfenced`.
    pub is_unfenced: bool,
    /// `bucket.failover`.
    pub fails_over: bool,
    /// `bucket.restore`.
    pub restores: bool,
    /// `bucket.restore.at`.
    pub restore_at: Option<TimestampMs>,
}

impl BucketSettings {
    pub(crate) fn of(values: &impl Values) -> Self {
        let millis = |name| Duration::from_millis(values.number(name));
        let key = values.value("bucket.key.location").map(|it| it.to_string());
        let is_key_off = key.as_deref() == Some("off");
        Self {
            url: values.value("bucket.url").map(|it| it.to_string()).filter(|it| !it.is_empty()),
            key_file: key.filter(|it| !it.is_empty() && !is_key_off),
            is_key_off,
            interval: millis("bucket.interval.ms"),
            history: millis("bucket.history.ms"),
            lag_max: values.value("bucket.max.lag.ms").map(|_| millis("bucket.max.lag.ms")),
            stop_limit: millis("bucket.stop.timeout.ms"),
            uses_instance_role: values.boolean("bucket.instance.role"),
            is_unfenced: values.boolean("bucket.unfenced"),
            fails_over: values.boolean("bucket.failover"),
            restores: values.boolean("bucket.restore"),
            restore_at: values
                .value("bucket.restore.at")
                .map(|_| TimestampMs(values.number("bucket.restore.at"))),
        }
    }
}

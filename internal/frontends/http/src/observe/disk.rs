//! How full the disk is, and how long its free space lasts.

use serde_json::{Value, json};

use super::facts::Facts;
use crate::observed::history::History;

const DAY_SECONDS: f64 = 86_400.0;

/// Null without a data directory that answers. The growth is that of the topics, so other users of the disk do not distort it.
pub(super) fn report(facts: &Facts<'_>, history: &History) -> Value {
    let Some(disk) = facts.broker.monitor().disk_use().map(|it| it.dir) else { return Value::Null };
    let growth = history.growth();
    let daily = growth.map(|(bytes, seconds)| (bytes * DAY_SECONDS / seconds as f64).round() as i64);
    json!({
        "total_bytes": disk.total_bytes,
        "free_bytes": disk.free_bytes,
        "stored_bytes": facts.topics.iter().map(|topic| topic.size.saturating_sub(topic.remote_size)).sum::<u64>(),
        "remote_bytes": facts.topics.iter().map(|topic| topic.remote_size).sum::<u64>(),
        "growth_bytes_per_day": daily,
        "growth_measured_ms": growth.map(|(_, seconds)| seconds * 1000),
        "days_left": daily.filter(|it| *it > 0).map(|it| disk.free_bytes as f64 / it as f64),
    })
}

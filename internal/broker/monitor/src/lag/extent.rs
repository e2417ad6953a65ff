//! The offsets and the size of a partition, as its leader reports them.

use std::sync::Arc;

use ottla_engine::Broker;
use ottla_storage::{Log, LogBounds, gaps::gaps_of};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Default, Deserialize, Serialize)]
#[serde(from = "[i64; 4]", into = "[i64; 4]")]
pub struct Extent {
    pub start: i64,
    pub end: i64,
    pub stable: i64,
    pub bytes: i64,
}

impl Extent {
    /// `None` unless this broker leads the log.
    pub fn of(broker: &Broker, log: &Arc<dyn Log>) -> Option<Self> {
        // A log that moves away has the size 0, so the size is read first.
        let bytes = log.size() as i64;
        let bounds = led_bounds(broker, log)?;
        Some(Self {
            start: bounds.log_start.0,
            end: bounds.high_watermark.0,
            stable: bounds.last_stable.0,
            bytes,
        })
    }

    pub fn records(&self, log: &dyn Log) -> i64 {
        gaps_of(log).records(self.start..self.end)
    }
}

/// Differences have fewer digits than offsets.
impl From<Extent> for [i64; 4] {
    fn from(it: Extent) -> Self {
        [it.end, it.end.saturating_sub(it.start), it.end.saturating_sub(it.stable), it.bytes]
    }
}

impl From<[i64; 4]> for Extent {
    fn from([end, records, unstable, bytes]: [i64; 4]) -> Self {
        Self { start: end.saturating_sub(records), end, stable: end.saturating_sub(unstable), bytes }
    }
}

/// The bounds of a log, if this broker leads it.
pub fn led_bounds(broker: &Broker, log: &Arc<dyn Log>) -> Option<LogBounds> {
    known_bounds(log).filter(|_| broker.ownership().leads(log))
}

/// The bounds of a log, if this broker leads or follows it.
pub fn known_bounds(log: &Arc<dyn Log>) -> Option<LogBounds> {
    Some(log.bounds()).filter(|bounds| bounds.high_watermark.0 >= 0)
}

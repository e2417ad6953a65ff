//! Estimates how long a new object will exist. A database keeps objects with similar ends together, and frees them at once.
//!
//! No deletion depends on an estimate. One that is too short causes copies, so these are upper limits.

use std::time::Duration;

use ottla_records::{LogId, TimestampMs};
use ottla_storage::Clock;

use super::Upkeep;

const MERGED: Duration = Duration::from_secs(6 * 3600);
/// For segments whose end depends on later traffic. The value only sets them apart from the others.
const UNPREDICTABLE: Duration = Duration::from_secs(1000 * 24 * 3600);

impl Upkeep {
    /// For a merged object that is no segment.
    pub(crate) fn merged_lifetime(&self) -> Duration {
        MERGED.saturating_add(self.state.read().logs.deletion_delay())
    }

    /// For a segment whose newest record has this timestamp.
    pub(crate) fn segment_lifetime(&self, log: LogId, newest: TimestampMs) -> Duration {
        let state = self.state.read();
        let Some((opened, content)) = state.open.get(log).zip(state.logs.get(log)) else {
            return UNPREDICTABLE;
        };
        let settings = opened.settings.lock();
        let is_near_size_limit = settings.retention_bytes.is_some_and(|max| content.segment_bytes >= max / 2);
        if is_near_size_limit || settings.compaction.is_some() {
            return UNPREDICTABLE;
        }
        let age_ms = if newest.0 < 0 { 0 } else { self.time.wall().0.saturating_sub(newest.0) };
        let retention = settings.retention_age.unwrap_or(Duration::MAX);
        let rest = retention.checked_sub(Duration::from_millis(age_ms.max(0).cast_unsigned()));
        // The built-in retention keeps records that have arrived with old timestamps.
        rest.unwrap_or(if settings.built_in.retention { retention } else { Duration::ZERO })
            .saturating_add(settings.arrival_delay())
            .saturating_add(self.options.retention_interval)
            .saturating_add(state.logs.deletion_delay())
    }
}

//! How queues save memory when it is short, and when the operator gets a warning.

use crate::settings::QueueSettings;

/// While memory is very short, this limit keeps a window below 16 KiB, even if its failures are scattered.
const SMALL_UNFINISHED_MAX: i64 = 100;

/// How much of their memory the queues use. At each level, the rules of the lower levels apply too.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(super) enum Pressure {
    Low,
    /// From a quarter on, sessions close their idle queues.
    Medium,
    /// From a half on, the failed records in memory count against the limit of their window.
    High,
    /// From three quarters on, windows stay small, so that a few of them cannot stop all other queues.
    Severe,
    /// No queue opens. The last sixteenth is for sessions, and lets the open queues finish their records.
    Full,
}

impl Pressure {
    pub(super) fn of(used_bytes: usize, total_bytes: usize) -> Self {
        match used_bytes / (total_bytes / 16).max(1) {
            ..4 => Self::Low,
            4..8 => Self::Medium,
            8..12 => Self::High,
            12..15 => Self::Severe,
            _ => Self::Full,
        }
    }

    /// Sets the limits of a window for this level.
    pub(super) fn limit(self, settings: &mut QueueSettings) {
        settings.rules.overtaken_max = if self < Self::High { QueueSettings::OVERTAKEN_MAX } else { 0 };
        let affordable = if self < Self::Severe { i64::MAX } else { SMALL_UNFINISHED_MAX };
        settings.rules.unfinished_max = settings.record_locks_max.min(affordable);
    }
}

/// Whether the operator gets a warning. It must come before [`Pressure::Severe`] slows the queues down.
pub(super) fn is_almost_full(used_bytes: usize, total_bytes: usize) -> bool {
    used_bytes > total_bytes / 10 * 7
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_comes_at_70_percent_before_queues_slow_down() {
        let at = |used| (is_almost_full(used, 1600), Pressure::of(used, 1600));
        assert_eq!(
            [1120, 1121, 1200].map(at),
            [(false, Pressure::High), (true, Pressure::High), (true, Pressure::Severe)]
        );
    }
}

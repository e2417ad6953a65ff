//! Limits the copies that rounds leave: each replaced segment stays for the deletion delay, because a backup may name it.
//!
//! A round may rewrite as many clean bytes as it has new ones. The rest is its excess. A log has an allowance for the excess,
//! which renews itself within one delay.

use std::time::Duration;

use tokio::time::Instant;

/// The allowance is the size of the log, but at least this.
const ALLOWANCE_MIN: u64 = 8 << 20;

/// The used part of a log's allowance.
pub(super) struct CopyAllowance {
    /// 1 is all of it.
    used: f64,
    renewed_at: Instant,
}

impl CopyAllowance {
    pub(super) fn new() -> Self {
        Self { used: 0.0, renewed_at: Instant::now() }
    }

    /// Renews a part of it. Returns whether any is left.
    pub(super) fn renew(&mut self, deletion_delay: Duration) -> bool {
        let renewed =
            self.renewed_at.elapsed().div_duration_f64(deletion_delay.max(Duration::from_millis(1)));
        self.used = (self.used - renewed).max(0.0);
        self.renewed_at = Instant::now();
        self.used < 1.0
    }

    /// Counts the excess of a round. Rounds that could not wait hold up later ones for at most one delay.
    pub(super) fn spend(&mut self, excess_bytes: u64, log_bytes: u64) {
        self.used = (self.used + excess_bytes as f64 / log_bytes.max(ALLOWANCE_MIN) as f64).min(2.0);
    }
}

//! Waiting for a condition, and limits on the time that a test takes.
//!
//! Tests must pass on a busy machine, where a time says nothing about the code. So a test checks a promise of
//! speed only if `OTTLA_CHECK_TIMES=1` says that the machine is idle.

use std::{
    env, thread,
    time::{Duration, Instant},
};

/// Only something that hangs takes this long.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Whether this run checks promises of speed.
///
/// # Panics
/// If `OTTLA_CHECK_TIMES` is set to something other than 0 or 1. A typo must not turn the checks off.
pub fn checks_times() -> bool {
    let Some(value) = env::var_os("OTTLA_CHECK_TIMES") else { return false };
    assert!(value == "0" || value == "1", "OTTLA_CHECK_TIMES must be 0 or 1, not {value:?}");
    value == "1"
}

/// The limit for something that must take less than `promised` on an idle machine. Unless this run
/// [checks times](checks_times), the limit only detects a hang.
pub fn time_limit(promised: Duration) -> Duration {
    if checks_times() { promised } else { promised.max(PATIENCE) }
}

/// Waits up to [`PATIENCE`] for a condition, and returns whether it became true.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "the condition depends on other threads or processes")]
pub fn eventually(mut holds: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !holds() {
        let Some(pause) = next_pause(begun.elapsed(), PATIENCE) else { return false };
        thread::sleep(pause);
    }
    true
}

/// Waits up to `limit` for a condition, and returns whether it became true. It uses Tokio's clock, so it also
/// works in simulated time. A condition that hangs counts as false.
#[must_use]
pub async fn within(limit: Duration, mut holds: impl AsyncFnMut() -> bool) -> bool {
    let begun = tokio::time::Instant::now();
    loop {
        match tokio::time::timeout(PATIENCE, holds()).await {
            Ok(false) => {}
            ended => return ended.is_ok(),
        }
        let Some(pause) = next_pause(begun.elapsed(), limit) else { return false };
        tokio::time::sleep(pause).await;
    }
}

/// Pauses grow with the wait, so a long wait costs few polls and still ends at most 2 % late.
fn next_pause(waited: Duration, limit: Duration) -> Option<Duration> {
    (waited < limit).then(|| (waited / 50).max(Duration::from_millis(5)))
}

//! How long the stored sessions have been without a connection.
//!
//! At a start, a clock that is ahead looks like downtime. So the downtime counts only after an hour, or once the clock is
//! confirmed.

use std::time::Duration;

use ottla_records::TimestampMs;
use ottla_storage::{Clock, TimeJudge};

use crate::{
    hub::deadline,
    index::{Database, IndexError, ParkedSession},
    memory::Memory,
    parking::{SESSIONS_AT_ONCE, read_without_matches},
    server::Server,
    session_format::decode_session,
};

const GRACE: Duration = Duration::from_secs(3600);
/// Two readings of the clock can differ by this much. A jump is larger.
const TOLERANCE_MS: i64 = 30_000;

/// Whether the clock has jumped within the last hour, or seems to have.
pub(crate) fn is_clock_doubted(time: &TimeJudge) -> bool {
    time.wall().0 - time.now_for_age(GRACE).0 > TOLERANCE_MS
}

/// The milliseconds since a time, without those that are still in doubt.
pub(crate) fn certain_absence(time: &TimeJudge, left_at: TimestampMs) -> i64 {
    time.millis_since(left_at).min(time.now_for_age(GRACE).0.saturating_sub(left_at.0).max(0))
}

impl Server {
    /// Adds the downtime to the absence of the parked sessions as soon as it is believed. A corrected clock adds nothing.
    pub(crate) async fn count_downtime(&self) -> Result<(), IndexError> {
        if !self.hub.borrow().doubts_downtime || is_clock_doubted(self.broker().time()) {
            return Ok(());
        }
        let mut next = Some(String::new());
        while let Some(from) = next {
            let (mut index, time) = (self.index.lock().await, self.broker().time().clone());
            let now = self.hub.borrow().now();
            next = index.run(move |db| age_sessions(db, &from, now, &time)).await?;
        }
        self.hub.borrow_mut().doubts_downtime = false;
        Ok(())
    }
}

/// Computes the absence of some sessions again. Returns the key with which to continue.
fn age_sessions(
    db: &mut Database,
    from: &str,
    now: TimestampMs,
    time: &TimeJudge,
) -> rusqlite::Result<Option<String>> {
    let sessions = read_without_matches(db, &db.session_keys(from, SESSIONS_AT_ONCE)?)?;
    let next = sessions.last().map(|last| format!("{}\0", last.key));
    let age = |parked: ParkedSession| {
        let mut session = decode_session(&parked.key, &parked.value, &Memory::new(0))?.session;
        let left_at = TimestampMs(now.0 - certain_absence(time, session.left_at?));
        session.left_at = Some(left_at).filter(|it| it.0 < parked.left_at.0 - TOLERANCE_MS);
        let due = deadline(&session)?.min(parked.due);
        Some(ParkedSession { left_at, due, parts: Vec::new(), ..parked })
    };
    db.park(&Vec::from_iter(sessions.into_iter().filter_map(age))).map(|()| next)
}

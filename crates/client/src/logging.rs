//! Log messages whose rate stays bounded.

use std::time::Duration;

use tokio::time::Instant;

/// The shortest time between two messages of a [`OncePerMinute`].
const EVERY: Duration = Duration::from_secs(60);

/// Logs at most once a minute.
#[derive(Debug, Default)]
pub(crate) struct OncePerMinute {
    last: Option<Instant>,
}

impl OncePerMinute {
    /// Logs, unless the last message was less than a minute ago.
    pub(crate) fn say(&mut self, now: Instant, say: impl FnOnce()) {
        if self.last.is_none_or(|last| now.saturating_duration_since(last) >= EVERY) {
            self.last = Some(now);
            say();
        }
    }
}

/// Logs that an operation fails, at most once a minute. Logs the recovery only if the failure was logged.
#[derive(Debug, Default)]
pub(crate) struct FailureLog {
    is_said: bool,
    log: OncePerMinute,
}

impl FailureLog {
    /// Call this on every failure. A failure that is not logged now is logged later, if it persists.
    pub(crate) fn fails(&mut self, now: Instant, say: impl FnOnce()) {
        let Self { is_said, log } = self;
        if !*is_said {
            log.say(now, || {
                *is_said = true;
                say();
            });
        }
    }

    /// Call this on every success.
    pub(crate) fn is_over(&mut self, say: impl FnOnce()) {
        if std::mem::take(&mut self.is_said) {
            say();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_logged_at_most_once_a_minute() {
        let mut seldom = OncePerMinute::default();
        let mut said = 0;
        let began = Instant::now();
        for second in 0..150 {
            seldom.say(began + Duration::from_secs(second), || said += 1);
        }
        assert_eq!(said, 3);
    }
    #[test]
    fn a_recovery_is_logged_only_if_the_failure_was() {
        let mut trouble = FailureLog::default();
        let mut fails = 0;
        let mut over = 0;
        let began = Instant::now();
        for second in 0..150 {
            let now = began + Duration::from_secs(second);
            trouble.fails(now, || fails += 1);
            trouble.fails(now, || fails += 1);
            trouble.is_over(|| over += 1);
        }
        assert_eq!((fails, over), (3, 3));
        trouble.fails(began + Duration::from_secs(150), || fails += 1);
        assert_eq!(fails, 3);
        trouble.fails(began + Duration::from_secs(180), || fails += 1);
        assert_eq!(fails, 4, "a failure that persists is logged after a minute");
    }
}

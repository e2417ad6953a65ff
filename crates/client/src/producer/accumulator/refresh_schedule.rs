//! Decides when to ask brokers for metadata again: at once the first time, then with a backoff that grows
//! while the same question is repeated.

use std::time::Duration;

/// The state of one question: about a topic, or about the whole cluster.
#[derive(Debug, Default)]
pub(super) struct RefreshSchedule {
    is_wanted: bool,
    /// A request was sent and has no response yet.
    is_asked: bool,
    /// The number of consecutive responses.
    answers: u32,
    last_answer: Option<Duration>,
    not_before: Duration,
}

impl RefreshSchedule {
    /// Requests an answer.
    pub(super) fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Withdraws the request.
    pub(super) fn settle(&mut self) {
        self.is_wanted = false;
    }

    /// When to ask, if an answer is wanted.
    pub(super) fn due(&self) -> Option<Duration> {
        self.is_wanted.then_some(self.not_before)
    }

    /// Marks the question as asked.
    pub(super) fn ask(&mut self) {
        self.is_asked |= std::mem::take(&mut self.is_wanted);
    }

    /// A response has arrived. `backoff` returns how long to wait after a number of consecutive responses.
    /// Responses are consecutive if less than `row` passes between them.
    pub(super) fn answered(&mut self, now: Duration, row: Duration, backoff: impl FnOnce(u32) -> Duration) {
        if !std::mem::take(&mut self.is_asked) {
            return;
        }
        self.answers = if self.is_in_row(now, row) { self.answers.saturating_add(1) } else { 1 };
        self.last_answer = Some(now);
        self.not_before = now.saturating_add(backoff(self.answers));
    }

    /// Whether a response now would be consecutive to the last one.
    pub(super) fn is_in_row(&self, now: Duration, row: Duration) -> bool {
        self.last_answer.is_some_and(|last| now.saturating_sub(last) < row)
    }

    /// No broker has responded, so the question must be asked again. This adds no backoff, because `metadata`
    /// has its own.
    pub(super) fn unanswered(&mut self) {
        self.is_wanted |= std::mem::take(&mut self.is_asked);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_while_the_same_question_is_repeated() {
        let mut refresh = RefreshSchedule::default();
        let row = Duration::from_secs(2);
        assert_eq!(refresh.due(), None);
        let mut now = Duration::from_secs(100);
        for answers in 1..4 {
            refresh.want();
            let due = refresh.due().unwrap();
            assert_eq!(due.saturating_sub(now), Duration::from_millis(100) * (answers - 1));
            now = now.max(due);
            refresh.ask();
            assert_eq!(refresh.due(), None);
            refresh.answered(now, row, |in_row| {
                assert_eq!(in_row, answers);
                Duration::from_millis(100) * in_row
            });
        }
        // Responses to questions that this one did not ask do not count.
        refresh.answered(now, row, |_| unreachable!());
        refresh.want();
        refresh.ask();
        refresh.unanswered();
        assert!(refresh.due().is_some());
        refresh.ask();
        refresh.answered(now + row, row, |in_row| {
            assert_eq!(in_row, 1);
            Duration::ZERO
        });
    }
}

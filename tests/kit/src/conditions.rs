//! Looks at the conditions of a [`TestBroker`].

use std::sync::Arc;

use ottla_storage::ManualClock;
use ottla_storage_memory::{MemoryOptions, MemoryStorage};

use crate::{Setup, TestBroker, eventually};

impl TestBroker {
    /// Like [`start`](Self::start), with a clock that stands still.
    pub fn with_clock(settings: &[&str]) -> (Self, Arc<ManualClock>) {
        let clock = Arc::new(ManualClock::at(1_800_000_000_000));
        let setup = Setup { settings, clock: clock.clone(), ..Setup::default() };
        (Self::over(MemoryStorage::new(MemoryOptions::default()), &setup), clock)
    }

    /// The raised cases of a condition, each as `SUBJECT: DETAIL`.
    pub fn cases(&self, code: &str) -> Vec<String> {
        self.broker().condition_checks().review_failures();
        self.broker()
            .conditions()
            .cases(code)
            .iter()
            .map(|it| format!("{}: {}", it.subject, it.detail))
            .collect()
    }

    /// Waits for a case with these words.
    #[track_caller]
    pub fn expect_case(&self, code: &str, words: &str) {
        assert!(
            eventually(|| self.cases(code).iter().any(|it| it.contains(words))),
            "{code}: {:?}",
            self.cases(code)
        );
    }

    /// Also checks that the condition ends when its time has passed.
    #[track_caller]
    pub fn expect_passing_case(&self, clock: &ManualClock, code: &str, words: &str) {
        self.expect_case(code, words);
        let condition = self.broker().conditions().all().into_iter().find(|it| it.cause.code == code);
        clock.advance(condition.and_then(|it| it.cause.ends_after).expect("the condition ends by time"));
        assert_eq!(self.cases(code), [""; 0]);
    }
}

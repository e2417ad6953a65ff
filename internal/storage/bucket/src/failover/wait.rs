//! Tells the log and the server why a start waits.

use std::{cell::Cell, time::Duration};

use ottla_storage::Clock;
use tokio::sync::watch;

/// The log repeats the reason for a wait after this time.
const REMINDER_INTERVAL: Duration = Duration::from_mins(5);

/// Why a start waits.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Wait {
    pub awaited: Awaited,
    /// It can name the bucket, and quote its errors.
    pub why: String,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Awaited {
    /// The end of the bucket's owner.
    Owner,
    /// The end of a lease that another broker may have.
    Lease,
    /// Its first restore point, with `durability = "bucket"`.
    Upload,
    /// The end of a fault, during which this machine can replace nobody.
    Bucket,
}

pub(crate) struct Waits<'a> {
    current: &'a watch::Sender<Option<Wait>>,
    clock: &'a dyn Clock,
    logged_at: Cell<Duration>,
}

impl<'a> Waits<'a> {
    pub(super) fn new(current: &'a watch::Sender<Option<Wait>>, clock: &'a dyn Clock) -> Self {
        Self { current, clock, logged_at: Cell::default() }
    }

    pub(crate) fn report(&self, awaited: Awaited, why: &str) {
        let wait = Some(Wait { awaited, why: why.into() });
        let now = self.clock.monotonic();
        if self.current.send_replace(wait.clone()) != wait || now - self.logged_at.get() >= REMINDER_INTERVAL
        {
            tracing::info!("waiting: {why}");
            self.logged_at.set(now);
        }
    }

    pub(crate) fn end(&self) {
        self.current.send_replace(None);
    }
}

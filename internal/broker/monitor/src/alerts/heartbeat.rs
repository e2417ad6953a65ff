//! Calls `alert.heartbeat.url` every minute while the broker serves, and its alerts arrive.

use std::{
    rc::{Rc, Weak},
    time::Duration,
};

use ottla_health::catalogue::HEARTBEAT_FAILS;
use ottla_storage::conditions::Case;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::{Alerts, Receiver, Refusal};
use crate::Monitor;

const INTERVAL: Duration = Duration::from_secs(60);
/// A single lost call is no fault.
const FAILURES_MIN: u32 = 3;

pub(super) async fn run(monitor: Weak<Monitor>, alerts: Rc<Alerts>) {
    let Some(receiver) = &alerts.config.heartbeat else { return };
    // The first call waits too, so a broker that crashes after each start does not look alive.
    let mut ticks = interval_at(Instant::now() + INTERVAL, INTERVAL);
    let mut failures = 0_u32;
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(running) = monitor.upgrade() else { return };
        let serves = running.check_threads().await.and(running.check_cluster()).is_ok();
        // The service behind the heartbeat is the only way to the operator that is left then.
        let alerts_fail = alerts.config.receiver.is_some() && alerts.sent.borrow().is_undelivered();
        if !serves || alerts_fail {
            continue;
        }
        let conditions = running.broker.conditions().clone();
        drop(running);
        let failure = call(receiver).await.err();
        failures = if failure.is_some() { failures.saturating_add(1) } else { 0 };
        let case = failure.filter(|_| failures >= FAILURES_MIN).map(|it| Case::of_broker(&it.why));
        conditions.set(&HEARTBEAT_FAILS, Vec::from_iter(case));
    }
}

pub(super) async fn call(receiver: &Receiver) -> Result<(), Refusal> {
    // Healthchecks answers a wrong id with status 200.
    match receiver.get().await?.starts_with(b"OK (not found)") {
        true => Err(Refusal::new("the service does not know this check".into())),
        false => Ok(()),
    }
}

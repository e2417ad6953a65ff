//! Tells the operator that a machine which waits to replace a single broker cannot use the bucket.
//!
//! Its ledger is only in memory, because its data directory must stay empty.

use std::rc::Rc;

use ottla_storage::{Clock, SystemClock};
use tokio::{sync::watch, time::sleep};

use super::rounds::{Failures, INTERVAL, post};
use crate::{
    alerts::{Alerts, Finding, Ledger, Report},
    causes::FAILOVER_BLOCKED,
};

/// Begins with the first fault, and outlasts the start, so that it can report the end.
pub(crate) async fn report_blocked_start(alerts: Rc<Alerts>, mut fault: watch::Receiver<Option<String>>) {
    let config = &alerts.config;
    let Some(receiver) = config.receiver.as_ref().filter(|_| !config.ignores(FAILOVER_BLOCKED.code, ""))
    else {
        return;
    };
    if fault.wait_for(Option::is_some).await.is_err() {
        return;
    }
    let mut ledger = Ledger::default();
    let mut failures = Failures::default();
    loop {
        // A fault counts only in its second round, because single requests fail now and then.
        let had_fault = fault.borrow().is_some();
        sleep(INTERVAL).await;
        let lasting = fault.borrow().clone().filter(|_| had_fault);
        let findings =
            Vec::from_iter(lasting.map(|detail| Finding { detail, ..Finding::of(&FAILOVER_BLOCKED) }));
        let now = SystemClock::new().wall().0;
        ledger.observe(&Report { findings, runs: vec![(None, 0)], ..Report::default() }, now);
        let changes = ledger.due_at_once(now);
        if changes.is_empty() || failures.must_wait() {
            continue;
        }
        match post(receiver, config, &changes).await {
            Ok(()) => {
                ledger.confirm(now);
                failures = Failures::default();
            }
            Err(refusal) => {
                // No condition: no broker runs that could show one.
                tracing::warn!("cannot deliver an alert: {}", refusal.why);
                failures.add(refusal.retry_after);
            }
        }
    }
}

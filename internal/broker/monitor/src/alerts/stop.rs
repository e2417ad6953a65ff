//! Tells the operator why a single broker stops by itself, does not start, or cannot use the bucket that it waits for.
//! In a cluster, the other brokers report the loss.

use std::{path::PathBuf, rc::Rc};

use ottla_engine::diagnostics::suggested_commands;
use ottla_health::{
    Finding,
    catalogue::{BROKER_STOPPED, FAILOVER_BLOCKED},
};
use ottla_storage::{Clock, SystemClock};
use tokio::time::sleep;

use super::{
    AlertConfig, Alerts, Report, SentAlerts,
    rounds::{Failures, INTERVAL, post},
    saved::{self, SentFile},
};
use crate::Monitor;

const TAKE_BACK: &str = "Its data directory is whole. If another broker is meant to have the bucket, leave this one stopped. \
    Otherwise stop the other broker, run this command, and start this one again:";

/// Why a broker cannot use its storage.
pub struct StopCause {
    pub why: String,
    /// The data directory, if the broker has lost its bucket to another.
    pub without_bucket: Option<PathBuf>,
    /// The data directory, if a start with `bucket.failover` has given up. No machine may then be ready for a takeover.
    pub without_failover: Option<PathBuf>,
}

impl Monitor {
    pub async fn report_stop(&self, cause: StopCause) {
        let Self { alerts, broker, .. } = self;
        if !broker.capabilities().moves_shards {
            let sent = alerts.sent.borrow().clone();
            let last = send(&alerts.config, sent, saved::file_of(self), cause, broker.clock().wall().0).await;
            alerts.sent.replace(last);
        }
    }
}

impl Alerts {
    /// Only a lost bucket or failover causes an alert. A start can fail for other reasons while a healthy broker runs, as when its port is in use.
    pub async fn report_refused_start(&self, cause: StopCause) {
        if let Some(file) =
            cause.without_bucket.clone().or(cause.without_failover.clone()).map(SentFile::in_dir)
        {
            let sent = file.read().await.unwrap_or_default();
            send(&self.config, sent, Some(file), cause, SystemClock::new().wall().0).await;
        }
    }
}

async fn send(
    config: &AlertConfig,
    mut sent: SentAlerts,
    file: Option<SentFile>,
    cause: StopCause,
    now: i64,
) -> SentAlerts {
    let finding = cause.into_finding();
    let Some(receiver) =
        config.receiver.as_ref().filter(|_| !config.ignores(&finding.code, &finding.subject))
    else {
        return sent;
    };
    sent.address_to(&receiver.url);
    sent.hold(now);
    sent.observe(&Report { findings: vec![finding], ..Report::default() }, now);
    let changes = sent.due_at_once(now);
    if !changes.is_empty() && post(receiver, config, &changes).await.is_ok() {
        sent.confirm(now);
    }
    // With the saved file, the next start reports the end, and a broker that fails after each start sends only one message.
    if let Some(file) = file {
        file.save_last(&sent).await;
    }
    sent
}

/// Begins with the first fault, and outlasts the start, so that it can report the end. It saves nothing, because a machine
/// that waits to replace a broker must keep its data directory empty.
pub(super) async fn report_blocked_start(alerts: Rc<Alerts>) {
    let mut fault = alerts.start_fault.subscribe();
    let config = &alerts.config;
    let Some(receiver) = config.receiver.as_ref().filter(|_| !config.ignores(FAILOVER_BLOCKED.code, ""))
    else {
        return;
    };
    let _ = fault.wait_for(Option::is_some).await;
    let mut sent = SentAlerts::default();
    let mut failures = Failures::default();
    loop {
        // A fault counts only in its second round, because single requests fail now and then.
        let had_fault = fault.borrow().is_some();
        sleep(INTERVAL).await;
        let lasting = fault.borrow().clone().filter(|_| had_fault);
        let findings =
            Vec::from_iter(lasting.map(|detail| Finding { detail, ..Finding::of(&FAILOVER_BLOCKED) }));
        let now = SystemClock::new().wall().0;
        sent.observe(&Report { findings, runs: vec![(None, 0)], ..Report::default() }, now);
        let changes = sent.due_at_once(now);
        if changes.is_empty() || failures.must_wait() {
            continue;
        }
        match post(receiver, config, &changes).await {
            Ok(()) => {
                sent.confirm(now);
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

impl StopCause {
    /// A lost bucket has its own subject, so that it is news after a stop for another reason.
    fn into_finding(self) -> Finding {
        let finding = Finding { detail: self.why, ..Finding::of(&BROKER_STOPPED) };
        let Some(dir) = self.without_bucket else { return finding };
        let command = "ottla storage take-bucket --data";
        let command = suggested_commands::command(command, &dir.to_string_lossy())
            .unwrap_or_else(|| format!("{command} DIR"));
        Finding { subject: "bucket".into(), fix: TAKE_BACK.into(), command: Some(command), ..finding }
    }
}

//! Tells the operator why a single broker stops by itself, or does not start. In a cluster, the other brokers report the loss.

use std::path::PathBuf;

use ottla_engine::shell;
use ottla_storage::{Clock, SystemClock};

use super::{rounds::post, saved};
use crate::{
    alerts::{AlertConfig, Finding, Ledger, LedgerFile, Report},
    causes::BROKER_STOPPED,
    services::Services,
};

const TAKE_BACK: &str = "Its data directory is whole. If another broker is meant to have the bucket, leave this one stopped. \
    Otherwise stop the other broker, run this command, and start this one again:";

/// Why a broker cannot use its storage.
pub struct StopCause {
    pub why: String,
    /// The data directory, if the broker has lost its bucket to another.
    pub without_bucket: Option<PathBuf>,
}

pub(crate) async fn report_stop(services: &Services, cause: StopCause) {
    let alerts = &services.alerts;
    let broker = services.broker();
    if !broker.capabilities().moves_shards {
        let ledger = alerts.ledger.borrow().clone();
        let last =
            send(&alerts.config, ledger, saved::file_of(services), cause, broker.clock().wall().0).await;
        alerts.ledger.replace(last);
    }
}

/// Only a lost bucket causes an alert. A start can fail for other reasons while a healthy broker runs, as when its port is in use.
pub(crate) async fn report_refused_start(config: &AlertConfig, cause: StopCause) {
    if let Some(file) = cause.without_bucket.clone().map(LedgerFile::in_dir) {
        let ledger = file.read().await.unwrap_or_default();
        send(config, ledger, Some(file), cause, SystemClock::new().wall().0).await;
    }
}

async fn send(
    config: &AlertConfig,
    mut ledger: Ledger,
    file: Option<LedgerFile>,
    cause: StopCause,
    now: i64,
) -> Ledger {
    let finding = cause.into_finding();
    let Some(receiver) =
        config.receiver.as_ref().filter(|_| !config.ignores(&finding.code, &finding.subject))
    else {
        return ledger;
    };
    ledger.address_to(&receiver.url);
    ledger.hold(now);
    ledger.observe(&Report { findings: vec![finding], ..Report::default() }, now);
    let changes = ledger.due_at_once(now);
    if !changes.is_empty() && post(receiver, config, &changes).await.is_ok() {
        ledger.confirm(now);
    }
    // With the saved ledger, the next start reports the end, and a broker that fails after each start sends only one message.
    if let Some(file) = file {
        file.save_last(&ledger).await;
    }
    ledger
}

impl StopCause {
    /// A lost bucket has its own subject, so that it is news after a stop for another reason.
    fn into_finding(self) -> Finding {
        let finding = Finding { detail: self.why, ..Finding::of(&BROKER_STOPPED) };
        let Some(dir) = self.without_bucket else { return finding };
        let command = "ottla storage take-bucket --data";
        let command =
            shell::command(command, &dir.to_string_lossy()).unwrap_or_else(|| format!("{command} DIR"));
        Finding { subject: "bucket".into(), fix: TAKE_BACK.into(), command: Some(command), ..finding }
    }
}

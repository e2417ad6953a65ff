//! The tasks that call the URLs of [alerts](crate::alerts).
//!
//! | module | contents |
//! |---|---|
//! | `rounds` | sends what is due |
//! | `reports` | collects the faults of all brokers |
//! | `saved` | keeps the ledger of a single broker across a restart and a restore |
//! | `stop` | tells why a single broker stops by itself, or does not start |
//! | `waiting` | tells that a machine with `bucket.failover` cannot use its bucket |
//! | `heartbeat` | shows that the broker is alive |
//!
//! No task keeps the services while it waits for a receiver, so one that hangs does not delay an ordinary stop.

mod heartbeat;
mod reports;
mod rounds;
mod saved;
mod stop;
mod waiting;

use std::rc::Rc;

use ottla_engine::operator::receive_alert_tests;
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_local,
};

pub use self::stop::StopCause;
pub(crate) use self::{
    reports::answer_sender,
    stop::{report_refused_start, report_stop},
    waiting::report_blocked_start,
};
use crate::{
    alerts::{Alerts, HEARTBEAT_URL, Refusal, URL},
    services::Services,
};

pub(crate) fn start(services: &Rc<Services>) {
    let alerts = &services.alerts;
    if alerts.config.is_on() {
        spawn_local(answer_tests(alerts.clone(), receive_alert_tests(services.broker().operator())));
        spawn_local(rounds::run(Rc::downgrade(services), alerts.clone()));
        spawn_local(heartbeat::run(Rc::downgrade(services), alerts.clone()));
    }
}

async fn answer_tests(alerts: Rc<Alerts>, mut tests: mpsc::Receiver<oneshot::Sender<Value>>) {
    let config = &alerts.config;
    let warnings = alerts.config.warnings();
    let outcome = |setting: &str, result: Result<(), Refusal>| json!({ "setting": setting, "error": result.err().map(|it| it.why) });
    while let Some(answer) = tests.recv().await {
        let (alert, heartbeat) = tokio::join!(
            async { Some(outcome(URL, rounds::post(config.receiver.as_ref()?, config, &[]).await)) },
            async { Some(outcome(HEARTBEAT_URL, heartbeat::call(config.heartbeat.as_ref()?).await)) },
        );
        let mut outcomes = Vec::from_iter(alert.into_iter().chain(heartbeat));
        // Each outcome stands for one URL, so the first one carries the warnings.
        if let Some(first) = outcomes.first_mut().filter(|_| !warnings.is_empty()) {
            first["warnings"] = json!(warnings);
        }
        let _ = answer.send(outcomes.into());
    }
}

//! Tells the operator when a condition begins or ends.
//!
//! | module | contents |
//! |---|---|
//! | `config`, `ignored` | the settings; the entries of `alert.ignore` |
//! | `collect`, `report` | collects the findings of all brokers |
//! | `ends` | whether a fault is gone when its case has disappeared |
//! | `sent` | what the operator has heard, and what is due |
//! | `rounds`, `state` | sends what is due, and retries; which broker of a cluster does that |
//! | `saved` | keeps the sent alerts of a single broker across a restart and a restore |
//! | `message`, `receiver` | the formats; the calls of a URL |
//! | `stop` | tells why a single broker stops or does not start, or that `bucket.failover` cannot use its bucket |
//! | `heartbeat` | shows that the broker is alive |
//!
//! No task keeps the monitor while it waits for a receiver, so one that hangs does not delay an ordinary stop.

mod collect;
mod config;
mod ends;
mod heartbeat;
mod ignored;
mod message;
mod receiver;
mod report;
mod rounds;
mod saved;
mod sent;
mod state;
mod stop;

use std::rc::Rc;

use ottla_engine::broker::operator::receive_alert_tests;
use ottla_operator::AlertTest;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_local,
};

pub use self::{
    config::{AlertConfig, check_alert_urls},
    ignored::fault_of_ignored,
    report::Report,
    sent::{Change, SentAlerts},
    state::Alerts,
    stop::StopCause,
};
use self::{
    config::{HEARTBEAT_URL, URL},
    receiver::{Receiver, Refusal},
};
use crate::Monitor;

pub(crate) fn start(monitor: &Rc<Monitor>) {
    let alerts = &monitor.alerts;
    if alerts.config.is_on() {
        spawn_local(answer_tests(alerts.clone(), receive_alert_tests(monitor.broker.operator())));
        spawn_local(rounds::run(Rc::downgrade(monitor), alerts.clone()));
        spawn_local(heartbeat::run(Rc::downgrade(monitor), alerts.clone()));
    }
}

async fn answer_tests(alerts: Rc<Alerts>, mut tests: mpsc::Receiver<oneshot::Sender<Vec<AlertTest>>>) {
    let config = &alerts.config;
    let warnings = alerts.config.warnings();
    let outcome = |setting: &str, result: Result<(), Refusal>| AlertTest {
        setting: setting.into(),
        error: result.err().map(|it| it.why),
        warnings: Vec::new(),
    };
    while let Some(answer) = tests.recv().await {
        let (alert, heartbeat) = tokio::join!(
            async { Some(outcome(URL, rounds::post(config.receiver.as_ref()?, config, &[]).await)) },
            async { Some(outcome(HEARTBEAT_URL, heartbeat::call(config.heartbeat.as_ref()?).await)) },
        );
        let mut outcomes = Vec::from_iter(alert.into_iter().chain(heartbeat));
        // Each outcome stands for one URL, so the first one carries the warnings.
        if let Some(first) = outcomes.first_mut() {
            first.warnings.clone_from(&warnings);
        }
        let _ = answer.send(outcomes);
    }
}

//! Collects the faults of all brokers, and posts what the ledger finds due.
//!
//! In a cluster, one broker does that. Its question carries the ledger, so the next sender knows what the operator has heard.
//! The answers carry it back, so a sender that has restarted knows that too.

use std::{
    rc::{Rc, Weak},
    time::Duration,
};

use ottla_storage::conditions::{Case, Severity};
use tokio::time::{Instant, sleep};

use crate::{
    alerts::{AlertConfig, Alerts, Change, Finding, Ledger, LedgerFile, Receiver, Refusal, Report, accepted},
    causes::{ALERTS_FAIL, BROKER_STOPPED, DISK_FILLING, GROUP_STUCK},
    cluster::{
        calls::{Question, ask_each},
        other_nodes,
    },
    services::Services,
    status,
};

const INTERVAL: Duration = Duration::from_secs(10);
/// No case ends this soon after a start, a change of the sender or an outage, because the brokers may not have detected its fault again yet.
const GRACE: Duration = Duration::from_secs(60);
/// Another broker measures its disk and asks its threads before it answers.
const PEER_PATIENCE: Duration = Duration::from_secs(8);
/// The wait after a failed message doubles up to the first time. A receiver can ask for up to the second.
const RETRY_WAIT_MAX: Duration = Duration::from_secs(300);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// In a cluster, another broker takes over after this many failed messages in a row.
const FAILURES_MAX: u32 = 3;

pub(super) async fn run(services: Weak<Services>, alerts: Rc<Alerts>) {
    let Some(receiver) = &alerts.config.receiver else { return };
    let mut file = open_file(&services, &alerts).await;
    let (mut unsure_at, mut retry_at) = (Instant::now(), Instant::now());
    let (mut retry_wait, mut failures, mut rank) = (INTERVAL, 0, 0);
    loop {
        if let Some(file) = &mut file {
            let ledger = alerts.ledger.borrow().clone();
            file.save(&ledger).await;
        }
        sleep(INTERVAL).await;
        let Some(running) = services.upgrade() else { return };
        let (broker, conditions) = (running.broker(), running.broker().conditions().clone());
        let (me, is_in_touch) = (broker.settings().node_id, broker.ownership().is_in_touch());
        if is_in_touch {
            rank = other_nodes(broker).into_iter().filter(|it| *it < me).count() as u32;
        }
        let is_sender = !broker.capabilities().moves_shards || alerts.takes_turn(rank, is_in_touch);
        if !is_sender || !is_in_touch {
            unsure_at = Instant::now();
        }
        if !is_sender {
            conditions.clear(&ALERTS_FAIL, "");
            (retry_wait, failures) = (INTERVAL, 0);
            continue;
        }
        alerts.ledger.borrow_mut().address_to(&receiver.url);
        let (report, now) = (collect(&running).await, broker.clock().wall().0);
        if is_in_touch {
            alerts.ledger.borrow_mut().count_round();
        }
        if unsure_at.elapsed() < GRACE {
            alerts.ledger.borrow_mut().hold(now);
        }
        alerts.ledger.borrow_mut().observe(&report, now);
        note_stuck_groups(&running);
        let changes = alerts.ledger.borrow().due(now);
        if changes.is_empty() || Instant::now() < retry_at {
            continue;
        }
        let has_peers = is_in_touch && !other_nodes(broker).is_empty();
        drop(running);
        match post(receiver, &alerts.config, &changes).await {
            Ok(()) => {
                alerts.ledger.borrow_mut().confirm(now);
                conditions.clear(&ALERTS_FAIL, "");
                (retry_wait, failures) = (INTERVAL, 0);
            }
            Err((why, asked)) => {
                conditions.raise(&ALERTS_FAIL, Case::of_broker(&why));
                retry_at = Instant::now()
                    + asked.unwrap_or_default().min(RETRY_AFTER_MAX).max(retry_wait - INTERVAL);
                retry_wait = (2 * retry_wait).min(RETRY_WAIT_MAX);
                failures += 1;
                // A receiver that asks for a wait is reachable.
                if has_peers && failures >= FAILURES_MAX && asked.is_none() {
                    alerts.step_down();
                }
            }
        }
    }
}

/// Tells the operator why a single broker stops by itself. In a cluster, the other brokers report the loss.
pub(crate) async fn report_stop(services: &Services, why: String) {
    let (Alerts { config, ledger, .. }, broker) = (&*services.alerts, services.broker());
    let Some(receiver) = &config.receiver else { return };
    if broker.capabilities().moves_shards || config.ignores(BROKER_STOPPED.code, "") {
        return;
    }
    let (now, findings) =
        (broker.clock().wall().0, vec![Finding { detail: why, ..Finding::of(&BROKER_STOPPED) }]);
    let mut last = ledger.borrow().clone();
    last.address_to(&receiver.url);
    last.hold(now);
    // The ledger delays a case that has only just appeared, so this one gets an earlier time.
    last.observe(&Report { findings, ..Report::default() }, now - 1);
    let changes = last.due(now);
    if !changes.is_empty() && post(receiver, config, &changes).await.is_ok() {
        last.confirm(now);
    }
    ledger.replace(last.clone());
    // With the saved ledger, the next start reports the end, and a broker that fails after each start sends only one message.
    if let Some(file) = file_of(services) {
        file.save_last(&last).await;
    }
}

pub(super) async fn post(
    receiver: &Receiver,
    config: &AlertConfig,
    changes: &[(Change, Finding)],
) -> Result<(), Refusal> {
    let (headers, body) = config.format.request(&config.name, changes);
    accepted(receiver.client.post(&receiver.url, headers, body).await).map(drop)
}

/// Answers the question of the broker that sends the alerts.
pub(crate) async fn answer_sender(services: &Services, sender: i32, ledger: Ledger) -> (Report, Ledger) {
    services.alerts.follow(ledger, sender < services.broker().settings().node_id);
    note_stuck_groups(services);
    let report = own_report(services).await;
    (report, services.alerts.ledger.borrow().clone())
}

/// Reads the ledger of a single broker that has a data directory.
async fn open_file(services: &Weak<Services>, alerts: &Alerts) -> Option<LedgerFile> {
    let services = services.upgrade()?;
    services.broker().monitor().measure().await;
    let file = file_of(&services)?;
    alerts.ledger.replace(file.read().await.unwrap_or_default());
    note_stuck_groups(&services);
    Some(file)
}

fn file_of(services: &Services) -> Option<LedgerFile> {
    Some(LedgerFile::in_dir(services.broker().monitor().disk_use()?.dir.path))
}

fn note_stuck_groups(services: &Services) {
    let ledger = services.alerts.ledger.borrow();
    let reported =
        ledger.open_cases(GROUP_STUCK.code).map(|it| (it.subject.clone(), it.detail.clone())).collect();
    services.observed.stuck_groups.borrow_mut().reported = reported;
}

async fn collect(services: &Services) -> Report {
    let broker = services.broker();
    let question =
        |node| (node, Question::Alerts(broker.settings().node_id, services.alerts.ledger.borrow().clone()));
    let asking = ask_each::<(Report, Ledger)>(
        broker,
        &mut other_nodes(broker).into_iter().map(question),
        PEER_PATIENCE,
    );
    let (mut report, others) = tokio::join!(own_report(services), asking);
    report.silent_brokers = others.missing.brokers().map(|(node, _)| node).collect();
    for (_, (part, ledger)) in others.parts {
        services.alerts.ledger.replace(services.alerts.ledger.take().merge(ledger));
        report.findings.extend(part.findings);
        report.unknown_codes.extend(part.unknown_codes);
    }
    report
}

async fn own_report(services: &Services) -> Report {
    let (broker, config) = (services.broker(), &services.alerts.config);
    // Both raise their conditions themselves.
    let _ = tokio::join!(broker.monitor().measure(), status::check_network(services));
    let (mut report, node) =
        (Report::default(), broker.capabilities().moves_shards.then(|| broker.settings().node_id));
    if services.observed.history.borrow().growth().is_none() {
        report.unknown_codes.push(DISK_FILLING.code.into());
    }
    for condition in broker.monitor().health(&|_, _| true).conditions {
        let cause = condition.cause;
        if cause.severity == Severity::Note || cause.code == ALERTS_FAIL.code {
            continue;
        }
        let template = Finding { broker: node, ..Finding::of(cause) };
        let cases = condition.cases.into_iter().map(|case| {
            let command = case.command.map(|it| it.with_flags(&config.command_flags));
            Finding { subject: case.subject, detail: case.detail, command, ..template.clone() }
        });
        let left_out =
            (condition.left_out > 0).then(|| Finding { folded: condition.left_out, ..template.clone() });
        report.findings.extend(cases.chain(left_out).filter(|it| !config.ignores(&it.code, &it.subject)));
        report
            .unknown_codes
            .extend((condition.is_unknown || condition.left_out > 0).then(|| cause.code.into()));
    }
    report
}

//! Collects the faults of all brokers.
//!
//! In a cluster, the sender's question carries the ledger, so the next sender knows what the operator has heard.
//! The answers carry it back, so a sender that has restarted knows that too.

use std::time::Duration;

use ottla_engine::conditions::size_of_case;
use ottla_storage::conditions::Severity;

use crate::{
    alerts::{Finding, Ledger, Report, continues_faults},
    causes::{ALERTS_FAIL, DISK_FILLING},
    cluster::{
        calls::{Question, ask_each},
        other_nodes,
    },
    services::Services,
    status,
};

/// Another broker measures its disk and asks its threads before it answers.
const PEER_PATIENCE: Duration = Duration::from_secs(8);

/// Answers the question of the broker that sends the alerts.
pub(crate) async fn answer_sender(services: &Services, sender: i32, ledger: Ledger) -> (Report, Ledger) {
    services.alerts.follow(ledger, sender < services.broker().settings().node_id);
    let report = own_report(services).await;
    (report, services.alerts.ledger.borrow().clone())
}

pub(super) async fn collect(services: &Services) -> Report {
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
    for (node, (part, ledger)) in others.parts {
        services.alerts.ledger.replace(services.alerts.ledger.take().merge(ledger));
        report.add(node, part);
    }
    report
}

async fn own_report(services: &Services) -> Report {
    let broker = services.broker();
    let config = &services.alerts.config;
    // Both raise their conditions themselves.
    let _ = tokio::join!(broker.monitor().measure(), status::check_network(services));
    let node = broker.capabilities().moves_shards.then(|| broker.settings().node_id);
    let run = services.alerts.run(broker.clock().wall().0);
    let mut report = Report { runs: vec![(node, run)], ..Report::default() };
    if services.observed.history.borrow().growth().is_none() {
        report.unknown_codes.push(DISK_FILLING.code.into());
    }
    for condition in broker.monitor().health(&|_, _| true).conditions {
        let cause = condition.cause;
        let is_note = condition.cause.severity == Severity::Note;
        if (is_note && !continues_faults(cause.code)) || cause.code == ALERTS_FAIL.code {
            continue;
        }
        let template = Finding { broker: node, run, ..Finding::of(cause) };
        let cases = condition.cases.into_iter().map(|case| {
            let size = size_of_case(&case);
            let command = case.command.map(|it| it.with_flags(&config.command_flags));
            Finding { subject: case.subject, detail: case.detail, command, size, ..template.clone() }
        });
        let (ignored, fingerprints): (Vec<_>, Vec<_>) =
            condition.fingerprints.into_iter().partition(|it| config.ignores_fingerprint(cause.code, it.0));
        let left_out =
            Finding { folded: condition.left_out - ignored.len(), fingerprints, ..template.clone() };
        let is_incomplete = condition.is_unknown || left_out.unidentified() > 0;
        report.unknown_codes.extend(is_incomplete.then(|| cause.code.into()));
        if !ignored.is_empty() {
            report.unsent.push(Finding { fingerprints: ignored, ..template.clone() }.without_texts());
        }
        for finding in cases.chain((left_out.folded > 0).then_some(left_out)) {
            if is_note || config.ignores(&finding.code, &finding.subject) {
                report.unsent.push(finding.without_texts());
            } else {
                report.findings.push(finding);
            }
        }
    }
    report
}

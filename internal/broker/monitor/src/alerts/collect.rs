//! Collects the faults of all brokers.
//!
//! In a cluster, the sender's question carries the sent alerts, so the next sender knows what the operator has heard.
//! The answers carry them back, so a sender that has restarted knows that too.

use std::time::Duration;

use ottla_health::{
    Finding, Severity,
    catalogue::{ALERTS_FAIL, DISK_FILLING},
};

use super::{Report, SentAlerts, ends::continues_faults};
use crate::{Monitor, findings::finding_of};

/// Another broker measures its disk and asks its threads before it answers.
const REPORT_TIMEOUT: Duration = Duration::from_secs(8);

impl Monitor {
    /// Answers the question of the broker that sends the alerts.
    pub async fn answer_sender(&self, sender: i32, sent: SentAlerts) -> (Report, SentAlerts) {
        self.alerts.follow(sent, sender < self.broker.settings().node_id);
        let report = own_report(self).await;
        (report, self.alerts.sent.borrow().clone())
    }
}

pub(super) async fn collect(monitor: &Monitor) -> Report {
    let asking = monitor.ask(|it| it.alerts(&monitor.broker, &monitor.alerts.sent.borrow(), REPORT_TIMEOUT));
    let (mut report, others) = tokio::join!(own_report(monitor), asking);
    report.silent_brokers = others.missing.brokers().map(|(node, _)| node).collect();
    for (node, (part, sent)) in others.parts {
        monitor.alerts.sent.replace(monitor.alerts.sent.take().merge(sent));
        report.add(node, part);
    }
    report
}

async fn own_report(monitor: &Monitor) -> Report {
    let broker = &monitor.broker;
    let config = &monitor.alerts.config;
    // Both raise their conditions themselves.
    let _ = tokio::join!(broker.condition_checks().measure(), monitor.check_network());
    let node = broker.capabilities().moves_shards.then(|| broker.settings().node_id);
    let run = monitor.alerts.run(broker.clock().wall().0);
    let mut report = Report { runs: vec![(node, run)], ..Report::default() };
    if monitor.history.borrow().growth().is_none() {
        report.unknown_codes.push(DISK_FILLING.code.into());
    }
    for condition in broker.condition_checks().health(&|_, _| true).conditions {
        let cause = condition.cause;
        let is_note = cause.severity == Severity::Note;
        if (is_note && !continues_faults(cause)) || cause.code == ALERTS_FAIL.code {
            continue;
        }
        let template = Finding { broker: node, run, ..Finding::of(cause) };
        let cases = condition.cases.iter().map(|case| finding_of(&template, case, &config.command_flags));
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

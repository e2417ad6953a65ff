//! Posts what [`sent`](super::sent) finds due, and tries again if the receiver fails. In a cluster, one broker does that.

use std::{
    rc::{Rc, Weak},
    time::Duration,
};

use ottla_engine::Broker;
use ottla_health::{Finding, catalogue::ALERTS_FAIL};
use ottla_storage::conditions::Case;
use tokio::time::{Instant, sleep};

use super::{AlertConfig, Alerts, Change, Receiver, Refusal, collect::collect, saved};
use crate::{Monitor, answers::other_nodes};

pub(super) const INTERVAL: Duration = Duration::from_secs(10);
/// No case ends this soon after a start, a change of the sender or an outage, because the brokers may not have detected its fault again yet.
const GRACE: Duration = Duration::from_secs(60);
/// The wait after a failed message doubles up to the first time. A receiver can ask for up to the second.
const RETRY_WAIT_MAX: Duration = Duration::from_secs(300);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// In a cluster, another broker takes over after this many failed messages in a row.
const FAILURES_MAX: u32 = 3;

/// This broker's rank among the senders.
struct Turn {
    /// The number of brokers with a lower id, when this one was last in touch.
    rank: u32,
    /// When it last did not know the faults of all brokers.
    unsure_at: Instant,
}

/// The messages that have failed in a row.
#[derive(Default)]
pub(super) struct Failures {
    count: u32,
    retry_at: Option<Instant>,
}

pub(super) async fn run(monitor: Weak<Monitor>, alerts: Rc<Alerts>) {
    let Some(receiver) = &alerts.config.receiver else { return };
    let mut file = saved::open(&monitor, &alerts).await;
    let mut turn = Turn { rank: 0, unsure_at: Instant::now() };
    let mut failures = Failures::default();
    loop {
        if let Some(file) = &mut file {
            let sent = alerts.sent.borrow().clone();
            file.save(&sent).await;
        }
        sleep(INTERVAL).await;
        let Some(running) = monitor.upgrade() else { return };
        let broker = &running.broker;
        let conditions = running.broker.conditions().clone();
        let is_in_touch = broker.ownership().is_in_touch();
        if !turn.is_sender(broker, &alerts, is_in_touch) {
            conditions.clear(&ALERTS_FAIL, "");
            failures = Failures::default();
            continue;
        }
        alerts.sent.borrow_mut().address_to(&receiver.url);
        let report = collect(&running).await;
        let now = broker.clock().wall().0;
        let changes = {
            let mut sent = alerts.sent.borrow_mut();
            if is_in_touch {
                sent.count_round();
            }
            if turn.unsure_at.elapsed() < GRACE {
                sent.hold_undetected(now);
            }
            sent.observe(&report, now);
            if !sent.is_undelivered() {
                conditions.clear(&ALERTS_FAIL, "");
            }
            sent.due(now)
        };
        if changes.is_empty() || failures.must_wait() {
            continue;
        }
        let has_peers = is_in_touch && !other_nodes(broker).is_empty();
        drop(running);
        match post(receiver, &alerts.config, &changes).await {
            Ok(()) => {
                alerts.sent.borrow_mut().confirm(now);
                conditions.clear(&ALERTS_FAIL, "");
                failures = Failures::default();
            }
            Err(Refusal { why, retry_after }) => {
                alerts.sent.borrow_mut().fail();
                conditions.raise(&ALERTS_FAIL, Case::of_broker(&why));
                failures.add(retry_after);
                // A receiver that asks for a wait is reachable.
                if has_peers && failures.count >= FAILURES_MAX && retry_after.is_none() {
                    alerts.step_down();
                }
            }
        }
    }
}

pub(super) async fn post(
    receiver: &Receiver,
    config: &AlertConfig,
    changes: &[(Change, Finding)],
) -> Result<(), Refusal> {
    let (headers, body) = config.format.request(&config.name, changes);
    receiver.post(headers, body).await
}

impl Turn {
    fn is_sender(&mut self, broker: &Broker, alerts: &Alerts, is_in_touch: bool) -> bool {
        if is_in_touch {
            let me = broker.settings().node_id;
            self.rank = other_nodes(broker).into_iter().filter(|it| *it < me).count() as u32;
        }
        let is_sender = !broker.capabilities().moves_shards || alerts.takes_turn(self.rank, is_in_touch);
        if !is_sender || !is_in_touch {
            self.unsure_at = Instant::now();
        }
        is_sender
    }
}

impl Failures {
    pub(super) fn add(&mut self, asked: Option<Duration>) {
        let doubled = INTERVAL.saturating_mul(2_u32.saturating_pow(self.count)).min(RETRY_WAIT_MAX);
        // The next round comes after an interval anyway.
        let wait = asked.unwrap_or_default().min(RETRY_AFTER_MAX).max(doubled - INTERVAL);
        *self = Self { count: self.count.saturating_add(1), retry_at: Some(Instant::now() + wait) };
    }

    pub(super) fn must_wait(&self) -> bool {
        self.retry_at.is_some_and(|at| Instant::now() < at)
    }
}

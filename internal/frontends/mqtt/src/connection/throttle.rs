//! Delays the messages of a client that exceeds a quota. MQTT has no way to tell the client, so the server just waits.

use std::{
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use ottla_engine::rules::QuotaKind;
use ottla_mqtt_protocol::encode;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::{Client, output::Output};
use crate::{hub::Pacing, permissions::Identity, server::Server};

/// The type of PUBLISH, in the upper bits of its first byte.
const PUBLISH: u8 = 3;
/// A waiting connection looks at its quotas this often, because an operator may have raised them.
const STEP: Duration = Duration::from_millis(500);
/// A new connection waits this long for the last packets of the one that it replaces, and looks this often.
const HURRY_MAX: Duration = Duration::from_secs(1);
const HURRY_STEP: Duration = Duration::from_millis(20);

/// The current delays.
pub(super) struct Throttle {
    /// The server reads the next PUBLISH after this.
    publish: Option<Delay>,
    /// The server sends the next one after this.
    delivery: Option<Delay>,
    /// When the server last sent a PINGRESP in advance.
    answered_at: Instant,
}

/// A wait for a quota.
struct Delay {
    until: Instant,
    step: Pin<Box<Sleep>>,
}

impl Delay {
    fn new(wait: Duration) -> Option<Self> {
        (!wait.is_zero())
            .then(|| Self { until: Instant::now() + wait, step: Box::pin(sleep(wait.min(STEP))) })
    }

    /// Whether the delay has ended, or `wait` returns zero because the quota was raised. If not, the task is woken later.
    fn is_over(&mut self, context: &mut Context<'_>, wait: impl Fn() -> Duration) -> bool {
        while self.step.as_mut().poll(context).is_ready() {
            let now = Instant::now();
            if now >= self.until || wait().is_zero() {
                return true;
            }
            self.step.set(sleep_until(self.until.min(now + STEP)));
        }
        false
    }
}

impl Server {
    /// Lets the delayed connection of a client read its remaining packets before a new one replaces it. They may end with
    /// DISCONNECT. The new connection then waits for the quota instead.
    pub(super) async fn hurry_predecessor(&self, client: &Identity) {
        let link = || {
            let sessions = &self.hub.borrow().sessions;
            sessions.find(&client.key).and_then(|id| sessions[id].link.clone())
        };
        let Some(old) = link().filter(|old| old.pacing.get() == Pacing::Delayed) else { return };
        old.pacing.set(Pacing::Hurried(Instant::now() + HURRY_MAX));
        old.wake();
        while old.is_hurried() && link().is_some_and(|it| Rc::ptr_eq(&it, &old)) {
            sleep(HURRY_STEP).await;
        }
        sleep(self.count_published(client, 0)).await;
    }

    /// Counts a PUBLISH of this length, and returns how long the next one must wait. A length of 0 counts nothing.
    fn count_published(&self, client: &Identity, bytes: usize) -> Duration {
        let wait = self.use_quota(QuotaKind::MqttMessageRate, client, bytes.min(1));
        wait.max(self.use_quota(QuotaKind::ProducerByteRate, client, bytes))
    }

    fn use_quota(&self, kind: QuotaKind, client: &Identity, amount: usize) -> Duration {
        self.broker().security().use_quota(kind, client.user(), client.client_id(), amount as f64)
    }
}

impl Client {
    /// Counts a PUBLISH of this length against the client's quotas. A new connection counts 0, and so inherits the delay.
    pub(super) fn count_published(&mut self, bytes: usize) {
        let Self { server, identity, .. } = self;
        if server.broker().security().has_quotas()
            && let Some(delay) = Delay::new(server.count_published(identity, bytes))
        {
            self.throttle().publish = Some(delay);
        }
    }

    /// Waits if these bytes begin a PUBLISH that must wait. So the rest of the packet takes no memory meanwhile.
    pub(super) fn poll_quota(
        &mut self,
        context: &mut Context<'_>,
        next: &[u8],
        output: &mut Output,
    ) -> Poll<()> {
        let Self { throttle: Some(throttle), server, identity, link, .. } = self else {
            return Poll::Ready(());
        };
        if link.is_hurried() {
            return Poll::Ready(());
        }
        let is_publish = next.first().is_some_and(|first| first >> 4 == PUBLISH);
        let wait = || server.count_published(identity, 0);
        throttle.publish.take_if(|delay| is_publish && delay.is_over(context, wait));
        if !is_publish || throttle.publish.is_none() {
            link.pacing.set(Pacing::Free);
            return Poll::Ready(());
        }
        link.pacing.set(Pacing::Delayed);
        // The client's PINGREQ may wait behind its messages. Without an answer, it would give up and lose them.
        if self.silence_max.is_some_and(|max| throttle.answered_at.elapsed() > max / 3) {
            throttle.answered_at = Instant::now();
            encode::pingresp(output.after(None));
        }
        Poll::Pending
    }

    /// Like [`deliver`](Self::deliver), unless the client must wait.
    pub(super) fn deliver_within_quota(&mut self, context: &mut Context<'_>, output: &mut Output) -> bool {
        let Self { server, identity, throttle, .. } = self;
        if let Some(Throttle { delivery, .. }) = throttle.as_deref_mut() {
            delivery.take_if(|delay| {
                delay.is_over(context, || server.use_quota(QuotaKind::ConsumerByteRate, identity, 0))
            });
            if delivery.is_some() {
                return false;
            }
        }
        let before = output.len();
        let has_more = self.deliver(output);
        let bytes = output.len() - before;
        if bytes == 0 || !self.server.broker().security().has_quotas() {
            return has_more;
        }
        let wait = self.server.use_quota(QuotaKind::ConsumerByteRate, &self.identity, bytes);
        let Some(delay) = Delay::new(wait) else { return has_more };
        self.throttle().delivery = Some(delay);
        true
    }

    fn throttle(&mut self) -> &mut Throttle {
        self.throttle.get_or_insert_with(|| {
            Box::new(Throttle { publish: None, delivery: None, answered_at: Instant::now() })
        })
    }
}

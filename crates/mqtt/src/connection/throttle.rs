//! Delays the messages of a client that exceeds a quota. MQTT has no way to tell the client, so the server just waits.

use std::{pin::Pin, task::Context, time::Duration};

use ottla_engine::rules::QuotaKind;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::{Client, output::Output};

/// The type of PUBLISH, in the upper bits of its first byte.
const PUBLISH: u8 = 3;

/// The current delays.
#[derive(Default)]
pub(super) struct Throttle {
    /// The server reads the next PUBLISH at this time.
    publish_at: Option<Instant>,
    /// The server sends the next one after this.
    delivery: Option<Pin<Box<Sleep>>>,
}

impl Client {
    /// Counts a PUBLISH of this length against the client's quotas.
    pub(super) fn count_published(&mut self, bytes: usize) {
        let wait = self
            .use_quota(QuotaKind::MqttMessageRate, 1)
            .max(self.use_quota(QuotaKind::ProducerByteRate, bytes));
        if !wait.is_zero() {
            self.throttle.get_or_insert_default().publish_at = Some(Instant::now() + wait);
        }
    }

    /// Pauses if these bytes begin a PUBLISH that must wait. So the rest of the packet takes no memory meanwhile.
    pub(super) fn pause_for_quota(&mut self, next: &[u8], now: Instant) -> bool {
        let Some(throttle) = &mut self.throttle else { return false };
        let is_publish = next.first().is_some_and(|first| first >> 4 == PUBLISH);
        let Some(time) = throttle.publish_at.take_if(|_| is_publish).filter(|time| *time > now) else {
            return false;
        };
        self.pause = Some(Box::pin(sleep_until(time)));
        true
    }

    /// Like [`deliver`](Self::deliver), unless the client must wait.
    pub(super) fn deliver_within_quota(&mut self, context: &mut Context<'_>, output: &mut Output) -> bool {
        if let Some(Throttle { delivery, .. }) = self.throttle.as_deref_mut()
            && delivery.take_if(|wait| wait.as_mut().poll(context).is_ready()).is_none()
            && delivery.is_some()
        {
            return false;
        }
        let before = output.len();
        let has_more = self.deliver(output);
        let wait = self.use_quota(QuotaKind::ConsumerByteRate, output.len() - before);
        if !wait.is_zero() {
            self.throttle.get_or_insert_default().delivery = Some(Box::pin(sleep(wait)));
        }
        has_more || !wait.is_zero()
    }

    fn use_quota(&self, kind: QuotaKind, amount: usize) -> Duration {
        let broker = self.server.broker();
        if amount == 0 || !broker.has_quotas() {
            return Duration::ZERO;
        }
        broker.use_quota(kind, self.identity.user(), self.identity.client_id(), amount as f64)
    }
}

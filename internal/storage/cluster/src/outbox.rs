//! Gathers answers and wake-ups, so that each network thread gets one message for all of them.

use std::{mem, sync::atomic::Ordering};

use ottla_storage::{AppendError, Appended, Delivery, DeliveryReceiver};
use tokio::sync::mpsc;

use crate::{append::Reply, content::Opened};

/// The channel of each appender, with its next delivery.
#[derive(Debug, Default)]
pub(crate) struct Outbox(Vec<(mpsc::UnboundedSender<Delivery>, Delivery)>);

impl Outbox {
    /// Adds an appender, and returns its number.
    pub(crate) fn add_appender(&mut self) -> (usize, DeliveryReceiver) {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.push((sender, Delivery::default()));
        (self.0.len() - 1, receiver)
    }

    pub(crate) fn answer(&mut self, reply: Reply, result: Result<Appended, AppendError>) {
        match reply.appender {
            Some(appender) => self.0[appender].1.answers.push((reply.ticket, result)),
            None => drop(reply.ticket.send(result)),
        }
    }

    pub(crate) fn wake_watchers(&mut self, log: &Opened) {
        let watchers = log.watchers.load(Ordering::SeqCst);
        for (appender, (_, delivery)) in self.0.iter_mut().enumerate() {
            if watchers & 1 << (appender % 64) != 0 {
                delivery.advanced.push(log.id);
            }
        }
    }

    pub(crate) fn send(&mut self) {
        for (sender, delivery) in &mut self.0 {
            if !delivery.answers.is_empty() || !delivery.advanced.is_empty() {
                // The thread may have ended.
                let _ = sender.send(mem::take(delivery));
            }
        }
    }
}

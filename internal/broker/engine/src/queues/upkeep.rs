//! The background work of queues. It runs on one network thread.

use std::{rc::Rc, sync::Arc, time::Duration};

use ottla_lean::boxed;
use tokio::time::sleep;

use crate::{Broker, BrokerHandle};

/// How often locks and waits are checked while there are queues.
const TICK: Duration = Duration::from_millis(50);

impl BrokerHandle {
    /// It must run as long as the broker serves clients, and never returns.
    #[boxed(?Send)]
    pub async fn keep_queues(self: Rc<Self>) {
        let broker = &self.broker;
        // Schedules must not add to lanes that were full before the start. `forward` reports a failure.
        let _ = broker.measure_lanes().await;
        let schedules = self.read_schedules();
        tokio::join!(
            broker.tick_queues(),
            broker.write_letters(),
            broker.follow_shared_topics(),
            schedules,
            self.forward()
        );
    }
}

impl Broker {
    async fn tick_queues(&self) {
        loop {
            if self.queues.table.lock().is_empty() {
                self.queues.opened.notified().await;
            }
            sleep(TICK).await;
            self.queues.all().iter().for_each(|queue| queue.tick(self));
            self.queues.table.lock().retain(|_, queue| Arc::strong_count(queue) > 1 || queue.has_work());
        }
    }
}

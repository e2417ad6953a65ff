//! A network thread's handle on the broker. With it, the thread appends records and waits for logs to advance.

use std::sync::Arc;

use ottla_storage::{Appender, Log};
use tokio::sync::mpsc;

use crate::{Advances, Broker, Watch, Watcher};

/// A network thread's handle on the broker. It stays on its thread.
pub struct BrokerHandle {
    pub(crate) broker: Arc<Broker>,
    pub(crate) appender: Box<dyn Appender>,
    pub(crate) watcher: Watcher,
}

impl BrokerHandle {
    /// Creates a handle for the current thread. The second value must run as a task of the same thread.
    pub fn open(broker: Arc<Broker>) -> (Self, Advances) {
        let (appender, deliveries) = broker.storage().appender();
        let (pinger, pings) = mpsc::channel(1);
        broker.threads.lock().push(pinger);
        let (watcher, advances) = Watcher::new(appender.number(), deliveries, pings);
        (Self { broker, appender, watcher }, advances)
    }

    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// See [`Watcher::watch`].
    pub fn watch<'a>(&self, logs: impl IntoIterator<Item = &'a Arc<dyn Log>>) -> Watch {
        self.watcher.watch(logs)
    }
}

impl std::fmt::Debug for BrokerHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokerHandle").field("appender", &self.appender.number()).finish_non_exhaustive()
    }
}

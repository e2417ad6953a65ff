//! A network thread's handle on the broker. With it, the thread appends records and waits for logs to advance.

use std::{rc::Rc, sync::Arc};

use ottla_storage::Log;
use tokio::{
    sync::{Mutex, mpsc},
    task::yield_now,
};

use crate::{
    Advances, Broker, Watch, Watcher,
    queues::workers::{AskPeer, Render, Workers},
    records::BatchAppender,
};

/// A network thread's handle on the broker. It stays on its thread.
pub struct BrokerHandle {
    broker: Arc<Broker>,
    appender: BatchAppender,
    watcher: Watcher,
    turn: Mutex<()>,
}

impl BrokerHandle {
    /// Creates a handle for the current thread. The second value must run as a task of the same thread.
    pub fn open(broker: Arc<Broker>) -> (Self, Advances) {
        let (appender, deliveries) = broker.storage().appender();
        let (pinger, pings) = mpsc::channel(1);
        broker.threads.lock().push(pinger);
        let storage = Arc::downgrade(&broker.env().storage);
        let (watcher, advances) = Watcher::new(storage, appender.number(), deliveries, pings);
        let appender = BatchAppender::new(broker.writer().clone(), appender);
        (Self { broker, appender, watcher, turn: Mutex::default() }, advances)
    }

    pub fn appender(&self) -> &BatchAppender {
        &self.appender
    }

    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// Runs the background work of queues and delivery. One thread must run it as long as the broker serves clients. It never returns.
    pub async fn keep_queues(self: Rc<Self>) {
        let queues = self.broker.queues();
        let delivery = self.broker.delivery().run(self.appender(), &self.watcher);
        tokio::join!(
            queues.run_timer(),
            queues.move_pages(),
            queues.sweep_pages(),
            queues.follow_retention(),
            queues.follow_shared_topics(self.broker.controller()),
            delivery
        );
    }

    /// Serves workers without a session on this thread.
    pub fn workers(&self, render: Render, ask_peer: AskPeer) -> Workers {
        let env = self.broker.env().clone();
        let catalog = self.broker.catalog().clone();
        Workers::new(env, catalog, self.broker.queues.clone(), self.watcher.clone(), render, ask_peer)
    }

    /// Lets the thread's other tasks run between two parts of long work. One caller resumes after each poll of the sockets, so a short
    /// request waits for one such part at most. The callers queue for a lock, so they must be polled until this returns.
    pub async fn take_turn(&self) {
        let _turn = self.turn.lock().await;
        yield_now().await;
    }

    /// See [`Watcher::watch`].
    pub fn watch<'a>(&self, logs: impl IntoIterator<Item = &'a Arc<dyn Log>>) -> Watch {
        self.watcher.watch(logs)
    }
}

impl std::fmt::Debug for BrokerHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokerHandle").field("appender", &self.appender).finish_non_exhaustive()
    }
}

//! Lets the tasks of a network thread wait for logs to advance.
//!
//! One task of the thread runs [`Advances::run`]. This task receives the results of each commit for its
//! thread, completes the tickets, and wakes the tasks that wait for the logs that advanced. All of this
//! happens on the one thread.

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, hash_map::Entry},
    rc::Rc,
    sync::{Arc, Weak},
};

use ottla_records::LogId;
use ottla_storage::{AppendError, DeliveryReceiver, Log, Storage};
use tokio::sync::{Notify, mpsc, oneshot};

type Waiters = Rc<RefCell<HashMap<LogId, WatchedLog>>>;

struct WatchedLog {
    log: Arc<dyn Log>,
    /// Ended waiters are removed in bulk, because a search for each one would be slow among many consumers.
    waiters: Vec<Rc<Waiter>>,
    /// The number of waiters that have not ended.
    active: usize,
}

/// A task that waits for logs to advance.
#[derive(Default)]
struct Waiter {
    notify: Notify,
    advanced: RefCell<Vec<LogId>>,
    has_ended: Cell<bool>,
}

/// Starts the watches of one thread.
#[derive(Clone)]
pub struct Watcher {
    waiters: Waiters,
    /// The number of the thread's appender.
    appender: usize,
}

impl Watcher {
    pub(crate) fn new(
        storage: Weak<dyn Storage>,
        appender: usize,
        deliveries: DeliveryReceiver,
        pings: mpsc::Receiver<oneshot::Sender<()>>,
    ) -> (Self, Advances) {
        let waiters = Waiters::default();
        (Self { waiters: waiters.clone(), appender }, Advances { storage, deliveries, pings, waiters })
    }

    /// Watches logs: [`Watch::advanced`] returns once any of them has advanced since this call. So that no
    /// advance is missed, callers read the logs after this call and before they wait.
    pub fn watch<'a>(&self, logs: impl IntoIterator<Item = &'a Arc<dyn Log>>) -> Watch {
        let waiters = self.waiters.clone();
        let appender = self.appender;
        let mut watch = Watch { waiter: Rc::default(), logs: Vec::new(), waiters, appender };
        watch.add(logs);
        watch
    }
}

/// A set of watched logs. Dropping it ends the watch.
pub struct Watch {
    waiter: Rc<Waiter>,
    logs: Vec<LogId>,
    waiters: Waiters,
    appender: usize,
}

impl Watch {
    /// Watches these logs too.
    pub fn add<'a>(&mut self, logs: impl IntoIterator<Item = &'a Arc<dyn Log>>) {
        logs.into_iter().for_each(|log| self.add_log(log));
    }

    /// Waits until some of the logs have advanced, and returns their ids.
    pub async fn advanced(&self) -> Vec<LogId> {
        loop {
            let advanced = self.waiter.advanced.take();
            if !advanced.is_empty() {
                return advanced;
            }
            self.waiter.notify.notified().await;
        }
    }

    fn add_log(&mut self, log: &Arc<dyn Log>) {
        let id = log.id();
        let mut waiters = self.waiters.borrow_mut();
        let watched = waiters.entry(id).or_insert_with(|| WatchedLog {
            log: log.clone(),
            waiters: Vec::new(),
            active: 0,
        });
        if watched.active == 0 || !Arc::ptr_eq(&watched.log, log) {
            log.watch(self.appender);
        }
        watched.waiters.push(self.waiter.clone());
        watched.active += 1;
        self.logs.push(id);
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut waiters = self.waiters.borrow_mut();
        self.waiter.has_ended.set(true);
        for id in &self.logs {
            let Entry::Occupied(mut entry) = waiters.entry(*id) else { continue };
            let watched = entry.get_mut();
            watched.active -= 1;
            if watched.active == 0 {
                entry.remove().log.unwatch(self.appender);
            } else if watched.waiters.len() > 2 * watched.active {
                watched.waiters.retain(|waiter| !waiter.has_ended.get());
            }
        }
    }
}

/// Receives the results of commits for one thread.
pub struct Advances {
    storage: Weak<dyn Storage>,
    deliveries: DeliveryReceiver,
    pings: mpsc::Receiver<oneshot::Sender<()>>,
    waiters: Waiters,
}

impl Advances {
    /// Completes tickets and wakes waiting tasks until the storage is closed.
    pub async fn run(mut self) {
        tokio::spawn(async move {
            while let Some(ping) = self.pings.recv().await {
                let _ = ping.send(());
            }
        });
        while let Some(delivery) = self.deliveries.recv().await {
            // The lease may have ended since the batches were accepted. They stay in their logs, so the outcome is unknown.
            let lacks_lease = self.storage.upgrade().is_some_and(|storage| storage.lacks_lease());
            for (ticket, answer) in delivery.answers {
                let answer = if lacks_lease { answer.and(Err(AppendError::Moved)) } else { answer };
                // The receiver is gone if the connection was closed.
                let _ = ticket.send(answer);
            }
            let waiters = self.waiters.borrow();
            for log in delivery.advanced {
                let of_log = waiters.get(&log).into_iter().flat_map(|watched| &watched.waiters);
                for waiter in of_log.filter(|waiter| !waiter.has_ended.get()) {
                    waiter.advanced.borrow_mut().push(log);
                    waiter.notify.notify_one();
                }
            }
        }
    }
}

impl std::fmt::Debug for Advances {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Advances").finish_non_exhaustive()
    }
}

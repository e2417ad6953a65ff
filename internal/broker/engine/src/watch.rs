//! Lets the tasks of a network thread wait for logs to advance.
//!
//! One task of the thread runs [`Advances::run`]. This task receives the results of each commit for its
//! thread, completes the tickets, and wakes the tasks that wait for the logs that advanced. All of this
//! happens on the one thread.

use std::{cell::RefCell, collections::HashMap, rc::Rc, sync::Arc};

use ottla_lean::task::spawn;
use ottla_records::LogId;
use ottla_storage::{DeliveryReceiver, Log};
use tokio::sync::{Notify, mpsc, oneshot};

type Waiters = Rc<RefCell<HashMap<LogId, Vec<Rc<Waiter>>>>>;

/// A task that waits for logs to advance.
#[derive(Default)]
struct Waiter {
    notify: Notify,
    advanced: RefCell<Vec<LogId>>,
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
        appender: usize,
        deliveries: DeliveryReceiver,
        pings: mpsc::Receiver<oneshot::Sender<()>>,
    ) -> (Self, Advances) {
        let waiters = Waiters::default();
        (Self { waiters: waiters.clone(), appender }, Advances { deliveries, pings, waiters })
    }

    /// Watches logs: [`Watch::advanced`] returns once any of them has advanced since this call. So that no
    /// advance is missed, callers read the logs after this call and before they wait.
    pub fn watch<'a>(&self, logs: impl IntoIterator<Item = &'a Arc<dyn Log>>) -> Watch {
        let waiter = Rc::new(Waiter::default());
        let mut waiters = self.waiters.borrow_mut();
        let mut watched = Vec::new();
        for log in logs {
            waiters.entry(log.id()).or_default().push(waiter.clone());
            log.watch(self.appender);
            watched.push(log.clone());
        }
        drop(waiters);
        Watch { waiter, logs: watched, waiters: self.waiters.clone(), appender: self.appender }
    }
}

/// A set of watched logs. Dropping it ends the watch.
pub struct Watch {
    waiter: Rc<Waiter>,
    logs: Vec<Arc<dyn Log>>,
    waiters: Waiters,
    appender: usize,
}

impl Watch {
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
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut waiters = self.waiters.borrow_mut();
        for log in &self.logs {
            let Some(of_log) = waiters.get_mut(&log.id()) else { continue };
            of_log.retain(|waiter| !Rc::ptr_eq(waiter, &self.waiter));
            if of_log.is_empty() {
                waiters.remove(&log.id());
                log.unwatch(self.appender);
            }
        }
    }
}

/// Receives the results of commits for one thread.
pub struct Advances {
    deliveries: DeliveryReceiver,
    pings: mpsc::Receiver<oneshot::Sender<()>>,
    waiters: Waiters,
}

impl Advances {
    /// Completes tickets and wakes waiting tasks until the storage is closed.
    pub async fn run(mut self) {
        spawn(async move {
            while let Some(ping) = self.pings.recv().await {
                let _ = ping.send(());
            }
        });
        while let Some(delivery) = self.deliveries.recv().await {
            for (ticket, answer) in delivery.answers {
                // The receiver is gone if the connection was closed.
                let _ = ticket.send(answer);
            }
            let waiters = self.waiters.borrow();
            for log in delivery.advanced {
                for waiter in waiters.get(&log).into_iter().flatten() {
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

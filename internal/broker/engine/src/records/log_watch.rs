//! Lets the tasks of a network thread wait for logs to advance.
//!
//! One task of the thread runs [`Advances::run`]. This task receives the results of each commit for its
//! thread, completes the tickets, and wakes the tasks that wait for the logs that advanced. All of this
//! happens on the one thread. With `durability = "bucket"`, it holds the results until the bucket has their batches.

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, hash_map::Entry},
    rc::Rc,
    sync::{Arc, Weak},
};

use ottla_records::LogId;
use ottla_storage::{AppendError, Appended, DeliveryReceiver, Log, Storage, TicketSender};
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
    pub async fn run(self) {
        let Self { storage, mut deliveries, mut pings, waiters } = self;
        tokio::spawn(async move {
            while let Some(ping) = pings.recv().await {
                let _ = ping.send(());
            }
        });
        let (hold, mut held) = mpsc::unbounded_channel();
        let receiving = async {
            while let Some(delivery) = deliveries.recv().await {
                match storage.upgrade().filter(|it| it.waits_for_bucket() && !delivery.answers.is_empty()) {
                    Some(storage) => drop(hold.send((storage.wait_until_durable(), delivery.answers))),
                    // The lease may have ended since the batches were accepted. They stay in their logs, so the outcome is unknown.
                    None if storage.upgrade().is_some_and(|it| it.lacks_lease()) => {
                        complete(delivery.answers, |_| Err(AppendError::Moved));
                    }
                    None => complete(delivery.answers, Ok),
                }
                wake(&waiters, delivery.advanced);
            }
            drop(hold);
        };
        let releasing = async {
            while let Some((upload, answers)) = held.recv().await {
                let is_copied = upload.await.is_ok();
                complete(answers, |it| if is_copied { Ok(it) } else { Err(AppendError::NotCopied(it)) });
            }
        };
        tokio::join!(receiving, releasing);
    }
}

/// `confirm` gets the result of each batch that is on the disk.
fn complete(
    answers: Vec<(TicketSender, Result<Appended, AppendError>)>,
    confirm: impl Fn(Appended) -> Result<Appended, AppendError>,
) {
    for (ticket, answer) in answers {
        // The receiver is gone if the connection was closed.
        let _ = ticket.send(answer.and_then(&confirm));
    }
}

fn wake(waiters: &Waiters, advanced: Vec<LogId>) {
    let waiters = waiters.borrow();
    for log in advanced {
        let of_log = waiters.get(&log).into_iter().flat_map(|watched| &watched.waiters);
        for waiter in of_log.filter(|waiter| !waiter.has_ended.get()) {
            waiter.advanced.borrow_mut().push(log);
            waiter.notify.notify_one();
        }
    }
}

impl std::fmt::Debug for Advances {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Advances").finish_non_exhaustive()
    }
}

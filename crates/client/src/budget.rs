//! The memory budget of a client. It covers records that wait or are being sent, responses, and data
//! decompressed from them.
//!
//! If a client only produces or only consumes, that side has the whole budget. If it does both, each side has
//! half. Otherwise a program that consumes, transforms and produces records could deadlock.

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::accounts::{Account, Accounts};

/// The memory budget of a client, in bytes.
#[derive(Debug)]
pub(crate) struct Budget {
    total: usize,
    parts: Mutex<Parts>,
    /// Notified when fetches may reserve more.
    space_to_fetch: Notify,
}

#[derive(Debug)]
struct Parts {
    producers: usize,
    consumers: usize,
    accounts: Accounts,
    fetched: usize,
    /// The number of large batches that wait for space. No other fetch may reserve memory while there is one.
    claims: usize,
    /// The senders that wait for space, by account and in order of arrival.
    waiting: BTreeMap<Account, BTreeMap<Ticket, Waiting>>,
    last_ticket: u64,
    /// Incremented when all waiting senders should try again.
    rounds: u64,
}

/// Identifies a sender that waits for space. Lower tickets come first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Ticket(u64);

#[derive(Debug)]
struct Waiting {
    bytes: usize,
    batch: usize,
    /// `None` after it was woken.
    waker: Option<Waker>,
}

impl Parts {
    /// The limit for one side (producing or consuming), given the number of users on the other side.
    fn part(total: usize, others: usize) -> usize {
        if others > 0 { total / 2 } else { total }
    }

    /// Updates the limit for producers.
    fn share(&mut self, total: usize) {
        let part = Self::part(total, self.consumers);
        self.accounts.set_total(part.min(total.saturating_sub(self.fetched)));
    }

    /// The wakers to call now: the first sender of each account, if its bytes fit.
    fn ready(&mut self) -> Vec<Waker> {
        let Self { accounts, waiting, .. } = self;
        let first = |(account, waiting): (&Account, &mut BTreeMap<Ticket, Waiting>)| {
            let mut first = waiting.first_entry()?;
            let Waiting { bytes, batch, waker } = first.get_mut();
            if accounts.may_take(*account, *bytes, *batch) { waker.take() } else { None }
        };
        waiting.iter_mut().filter_map(first).collect()
    }
}

/// Wakers to call after all locks are released.
#[must_use]
#[derive(Debug, Default)]
pub(crate) struct Ready(Vec<Waker>);

impl Ready {
    pub(crate) fn wake(self) {
        self.0.into_iter().for_each(Waker::wake);
    }
}

impl Budget {
    /// A budget of `total` bytes.
    pub(crate) fn new(total: usize) -> Self {
        let accounts = Accounts::new(total);
        let waiting = BTreeMap::new();
        let parts = Parts {
            producers: 0,
            consumers: 0,
            accounts,
            fetched: 0,
            claims: 0,
            waiting,
            last_ticket: 0,
            rounds: 0,
        };
        Self { total, parts: Mutex::new(parts), space_to_fetch: Notify::new() }
    }

    /// Registers a producer.
    pub(crate) fn producing(self: &Arc<Self>) -> Producing {
        self.parts.lock().producers += 1;
        Producing { budget: self.clone() }
    }

    /// Registers a consumer.
    pub(crate) fn consuming(self: &Arc<Self>) -> Consuming {
        let mut parts = self.parts.lock();
        parts.consumers += 1;
        parts.share(self.total);
        Consuming { budget: self.clone() }
    }

    /// The bytes that consumers have reserved.
    pub(crate) fn fetched(&self) -> usize {
        self.parts.lock().fetched
    }

    /// Applies a change that frees memory, and finds out whom to wake.
    fn more_space(&self, change: impl FnOnce(&mut Parts)) -> Ready {
        let mut parts = self.parts.lock();
        change(&mut parts);
        parts.share(self.total);
        let ready = if parts.waiting.is_empty() { Vec::new() } else { parts.ready() };
        let fetchers = parts.consumers > 0;
        drop(parts);
        if fetchers {
            self.space_to_fetch.notify_waiters();
        }
        Ready(ready)
    }
}

/// A producer's access to the budget.
#[derive(Debug)]
pub(crate) struct Producing {
    budget: Arc<Budget>,
}

impl Producing {
    /// Takes bytes for an account if they fit and no earlier sender waits for that account.
    #[must_use]
    pub(crate) fn try_take(&self, account: Account, bytes: usize, batch: usize) -> bool {
        let mut parts = self.budget.parts.lock();
        (parts.waiting.is_empty() || !parts.waiting.contains_key(&account))
            && parts.accounts.try_take(account, bytes, batch)
    }

    /// Takes bytes for an account without checking the limits.
    pub(crate) fn take(&self, account: Account, bytes: usize) {
        self.budget.parts.lock().accounts.take(account, bytes);
    }

    /// Reports the current number of brokers in the cluster.
    pub(crate) fn set_brokers(&self, brokers: usize) {
        self.budget.parts.lock().accounts.set_brokers(brokers);
    }

    /// Returns bytes of an account to the budget.
    pub(crate) fn give_back(&self, account: Account, bytes: usize) -> Ready {
        self.budget.more_space(|parts| parts.accounts.give_back(account, bytes))
    }

    /// Moves the bytes of a partition to another account.
    pub(crate) fn move_bytes(&self, from: Account, to: Account, bytes: usize) -> Ready {
        self.budget.more_space(|parts| parts.accounts.move_bytes(from, to, bytes))
    }

    /// Whether an account could ever take this many bytes. If not, the caller should not wait.
    pub(crate) fn could_take(&self, bytes: usize, batch: usize) -> bool {
        self.budget.parts.lock().accounts.could_take(bytes, batch)
    }

    /// The bytes that all producers hold.
    #[cfg(test)]
    pub(crate) fn held(&self) -> usize {
        self.budget.parts.lock().accounts.held_by_all()
    }
}

impl Drop for Producing {
    fn drop(&mut self) {
        self.budget.more_space(|parts| parts.producers -= 1).wake();
    }
}

/// A ticket in the queue for space in an account. Dropping it lets the next sender proceed.
#[derive(Debug)]
pub(crate) struct QueueTicket {
    budget: Arc<Budget>,
    ticket: Ticket,
    account: Account,
    /// The value of `rounds` when this sender last tried.
    round: u64,
}

impl QueueTicket {
    /// Joins the queue of an account, at its end.
    pub(crate) fn behind_all(producing: &Producing, account: Account, bytes: usize, batch: usize) -> Self {
        let budget = producing.budget.clone();
        let mut parts = budget.parts.lock();
        parts.last_ticket += 1;
        let ticket = Ticket(parts.last_ticket);
        let waiting = Waiting { bytes, batch, waker: None };
        parts.waiting.entry(account).or_default().insert(ticket, waiting);
        let round = parts.rounds;
        drop(parts);
        Self { budget, ticket, account, round }
    }

    /// Takes bytes for an account if this sender is first in its queue and they fit. Otherwise it keeps waiting.
    /// If the record now belongs to another account, it moves to that account's queue.
    #[must_use]
    pub(crate) fn try_take(&mut self, account: Account, bytes: usize, batch: usize) -> bool {
        let mut parts = self.budget.parts.lock();
        if account != self.account {
            self.leave(&mut parts);
            self.account = account;
        }
        let Parts { accounts, waiting, .. } = &mut *parts;
        let of_account = waiting.entry(account).or_default();
        of_account.insert(self.ticket, Waiting { bytes, batch, waker: None });
        let is_first = of_account.keys().next() == Some(&self.ticket);
        is_first && accounts.try_take(account, bytes, batch)
    }

    /// Ready when `try_take` may succeed.
    pub(crate) fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut parts = self.budget.parts.lock();
        let Parts { accounts, waiting, rounds, .. } = &mut *parts;
        if std::mem::replace(&mut self.round, *rounds) != *rounds {
            return Poll::Ready(());
        }
        let Some(of_account) = waiting.get_mut(&self.account) else { return Poll::Ready(()) };
        let is_first = of_account.keys().next() == Some(&self.ticket);
        let Some(mine) = of_account.get_mut(&self.ticket) else { return Poll::Ready(()) };
        if is_first && accounts.may_take(self.account, mine.bytes, mine.batch) {
            return Poll::Ready(());
        }
        mine.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Wakes all waiting senders, because their records may now belong to other accounts.
    pub(crate) fn try_all_again(producing: &Producing) -> Ready {
        let mut parts = producing.budget.parts.lock();
        parts.rounds += 1;
        let waiting = parts.waiting.values_mut().flat_map(|of_account| of_account.values_mut());
        Ready(waiting.filter_map(|waiting| waiting.waker.take()).collect())
    }

    fn leave(&self, parts: &mut Parts) {
        if let Some(of_account) = parts.waiting.get_mut(&self.account) {
            of_account.remove(&self.ticket);
            if of_account.is_empty() {
                parts.waiting.remove(&self.account);
            }
        }
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        let budget = self.budget.clone();
        budget.more_space(|parts| self.leave(parts)).wake();
    }
}

/// A consumer's access to the budget.
#[derive(Debug)]
pub(crate) struct Consuming {
    budget: Arc<Budget>,
}

impl Consuming {
    /// Reserves bytes to continue with data that is already fetched, if they are free.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        self.take(&mut self.budget.parts.lock(), bytes, bytes)
    }

    /// Reserves between `least` and `most` bytes for a fetch. Fails if `least` are not free, or if a large
    /// batch waits for space.
    pub(crate) fn try_reserve_for_fetch(&self, least: usize, most: usize) -> Option<Reservation> {
        let mut parts = self.budget.parts.lock();
        if parts.claims > 0 { None } else { self.take(&mut parts, least, most) }
    }

    fn take(&self, parts: &mut Parts, least: usize, most: usize) -> Option<Reservation> {
        let budget = &self.budget;
        let part = Parts::part(budget.total, parts.producers);
        let free =
            part.min(budget.total.saturating_sub(parts.accounts.held_by_all())).saturating_sub(parts.fetched);
        if least > free {
            return None;
        }
        let bytes = most.min(free);
        parts.fetched += bytes;
        parts.share(budget.total);
        Some(Reservation { budget: budget.clone(), bytes })
    }

    /// Like `try_reserve_for_fetch`, but waits until there is space.
    pub(crate) async fn reserve_for_fetch(&self, least: usize, most: usize) -> Reservation {
        self.when_there_is_space(|| self.try_reserve_for_fetch(least, most)).await
    }

    /// Reserves bytes for a batch that is larger than the free part of the budget. No fetch can reserve
    /// memory until this succeeds or is dropped. `bytes` must not exceed [`most`](Self::most), or this waits
    /// forever.
    pub(crate) async fn claim(&self, bytes: usize) -> Reservation {
        let _claim = Claim::of(&self.budget);
        self.when_there_is_space(|| self.try_reserve(bytes)).await
    }

    async fn when_there_is_space(&self, reserve: impl Fn() -> Option<Reservation>) -> Reservation {
        loop {
            let mut space = std::pin::pin!(self.budget.space_to_fetch.notified());
            space.as_mut().enable();
            if let Some(reservation) = reserve() {
                return reservation;
            }
            space.await;
        }
    }

    /// The limit for all consumers together.
    pub(crate) fn most(&self) -> usize {
        Parts::part(self.budget.total, self.budget.parts.lock().producers)
    }

    /// The limit for each consumer if all use the same amount.
    pub(crate) fn share(&self) -> usize {
        let parts = self.budget.parts.lock();
        Parts::part(self.budget.total, parts.producers) / parts.consumers.max(1)
    }
}

/// While this exists, no fetch can reserve memory.
struct Claim<'a> {
    budget: &'a Budget,
}

impl<'a> Claim<'a> {
    fn of(budget: &'a Budget) -> Self {
        budget.parts.lock().claims += 1;
        Self { budget }
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.budget.more_space(|parts| parts.claims -= 1).wake();
    }
}

impl Drop for Consuming {
    fn drop(&mut self) {
        self.budget.more_space(|parts| parts.consumers -= 1).wake();
    }
}

/// Reserved bytes for fetched data. Dropping it returns them to the budget.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Reservation {
    /// The number of reserved bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns everything above `bytes` to the budget.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        drop(self.split_off(self.bytes.saturating_sub(bytes)));
    }

    /// Shrinks or grows to `bytes`, also beyond the budget. Other reservations then wait until the excess is returned.
    pub(crate) fn resize(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        self.budget.more_space(|parts| parts.fetched = parts.fetched - before + bytes).wake();
    }

    /// Moves `bytes` into a new reservation, or all of them if there are fewer.
    pub(crate) fn split_off(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { budget: self.budget.clone(), bytes }
    }

    /// Adds another reservation to this one.
    pub(crate) fn join(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.more_space(|parts| parts.fetched -= self.bytes).wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        task::Wake,
    };

    use super::*;

    const ACCOUNT: Account = Account::Broker(1);

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn producers_and_consumers_each_have_half_of_the_budget() {
        let budget = Arc::new(Budget::new(1000));
        let consuming = budget.consuming();
        let all = consuming.try_reserve(900).unwrap();
        let producing = budget.producing();
        assert_eq!(consuming.most(), 500);
        assert!(!producing.try_take(ACCOUNT, 101, 0), "only half is left beside a consumer");
        assert!(producing.try_take(ACCOUNT, 50, 0));
        assert!(consuming.try_reserve(1).is_none());
        drop(all);
        assert!(consuming.try_reserve(501).is_none() && !producing.try_take(ACCOUNT, 401, 0));
        let _half = consuming.try_reserve(500).unwrap();
        assert!(producing.try_take(Account::NewTopics, 225, 0));
        drop(producing);
        assert_eq!(consuming.most(), 1000);
    }

    #[test]
    fn a_large_batch_gets_memory_before_other_fetches() {
        let budget = Arc::new(Budget::new(100));
        let (one, other) = (budget.consuming(), budget.consuming());
        assert_eq!((one.share(), one.most()), (50, 100));
        let held = one.try_reserve_for_fetch(10, 60).unwrap();
        let rest = other.try_reserve_for_fetch(10, 60).unwrap();
        assert_eq!((held.bytes(), rest.bytes()), (60, 40));
        let mut claim = Box::pin(one.claim(50));
        let mut context = Context::from_waker(Waker::noop());
        assert!(claim.as_mut().poll(&mut context).is_pending());
        drop(rest);
        assert!(other.try_reserve_for_fetch(10, 60).is_none(), "a large batch waits for space");
        assert!(claim.as_mut().poll(&mut context).is_pending());
        drop(held);
        let Poll::Ready(large) = claim.as_mut().poll(&mut context) else { panic!("there is room") };
        drop(claim);
        assert_eq!(
            (large.bytes(), other.try_reserve_for_fetch(10, 60).map(|rest| rest.bytes())),
            (50, Some(50))
        );
        // Dropping the claim lets others fetch again.
        let mut claim = Box::pin(one.claim(100));
        assert!(claim.as_mut().poll(&mut context).is_pending());
        assert!(other.try_reserve_for_fetch(10, 60).is_none());
        drop(claim);
        assert!(other.try_reserve_for_fetch(10, 60).is_some());
    }

    #[test]
    fn reservations_are_split_and_joined_without_loss() {
        let budget = Arc::new(Budget::new(100));
        let consuming = budget.consuming();
        let mut first = consuming.try_reserve(60).unwrap();
        let second = first.split_off(50);
        assert_eq!((first.bytes(), second.bytes()), (10, 50));
        first.join(second);
        first.shrink_to(30);
        assert!(consuming.try_reserve(71).is_none());
        assert!(consuming.try_reserve(70).is_some());
        first.shrink_to(50);
        assert_eq!(first.bytes(), 30);
    }

    #[test]
    fn senders_in_an_account_get_memory_in_order_of_arrival() {
        let budget = Arc::new(Budget::new(100));
        let producing = budget.producing();
        assert!(producing.try_take(ACCOUNT, 80, 100));
        let woken = [Arc::new(Woken::default()), Arc::new(Woken::default())];
        let mut tickets = [40, 10].map(|bytes| QueueTicket::behind_all(&producing, ACCOUNT, bytes, 100));
        for (ticket, woken) in tickets.iter_mut().zip(&woken) {
            let waker = Waker::from(woken.clone());
            assert!(ticket.poll_turn(&mut Context::from_waker(&waker)).is_pending());
        }
        assert!(!producing.try_take(ACCOUNT, 1, 100), "others wait");
        assert!(producing.try_take(Account::Broker(2), 1, 100), "not for this lane");
        let _ = producing.give_back(Account::Broker(2), 1);
        let counts = || woken.each_ref().map(|woken| woken.0.load(Ordering::Relaxed));
        producing.give_back(ACCOUNT, 10).wake();
        assert_eq!(counts(), [0, 0]);
        producing.give_back(ACCOUNT, 10).wake();
        assert_eq!(counts(), [1, 0]);
        let [mut first, mut second] = tickets;
        assert!(!second.try_take(ACCOUNT, 10, 100) && first.try_take(ACCOUNT, 40, 100));
        let waker = Waker::from(woken[1].clone());
        assert!(second.poll_turn(&mut Context::from_waker(&waker)).is_pending());
        drop(first);
        assert_eq!(counts(), [1, 0], "there is no room");
        producing.give_back(ACCOUNT, 10).wake();
        assert_eq!(counts(), [1, 1]);
        assert!(second.try_take(ACCOUNT, 10, 100));
    }

    #[test]
    fn the_next_sender_is_woken_if_the_first_gives_up() {
        let budget = Arc::new(Budget::new(100));
        let producing = budget.producing();
        assert!(producing.try_take(ACCOUNT, 90, 100));
        let woken = Arc::new(Woken::default());
        let first = QueueTicket::behind_all(&producing, ACCOUNT, 40, 100);
        let mut second = QueueTicket::behind_all(&producing, ACCOUNT, 10, 100);
        let waker = Waker::from(woken.clone());
        assert!(second.poll_turn(&mut Context::from_waker(&waker)).is_pending());
        drop(first);
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
        assert!(second.try_take(ACCOUNT, 10, 100));
    }
}

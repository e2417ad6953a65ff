//! Limits how fast an address can guess passwords.
//!
//! A guess needs one of the turns of its user at its address, and one of those of the address. Unless it succeeds, it keeps them for
//! a delay. So neither more connections nor leaving early speeds up guessing. The delay grows with each failure, until a login succeeds.
//!
//! Clients can share an address with one that guesses. So one user gets only half of the turns, and a client that has logged in
//! before makes its next attempt without any.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher, RandomState},
    net::IpAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};

use crate::probation::site;

/// The delay doubles at most this often. A client with the right password may wait in the same queue, and has only 10 s.
const DOUBLINGS_MAX: u32 = 3;
/// A queue forgets its failures after this time without one.
const FAILURES_LAST: Duration = Duration::from_secs(600);
/// The queues share this many counts of failures, so that further addresses and names neither take memory nor displace a count.
const COUNTS: u64 = 1 << 14;
/// How many clients that have logged in are remembered.
const PROVEN_MAX: usize = 50_000;

/// The scope of a login.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Login {
    /// A failure closes the connection.
    Connection,
    /// After a failure, the client can try again on the same connection.
    Request,
}

/// The turns of all addresses. The tables have only hashes.
#[derive(Default)]
pub(crate) struct Turns {
    queues: Mutex<HashMap<Queue, Weak<Semaphore>>>,
    /// The number of failures since the last success, and the time of the last one.
    failures: Mutex<HashMap<u64, (u32, Instant)>>,
    /// The address, user and id of each client whose last attempt has succeeded.
    proven: Mutex<HashSet<u64>>,
    hasher: RandomState,
}

/// The right to one attempt.
pub(crate) struct Turn {
    permits: Vec<(Queue, Option<OwnedSemaphorePermit>)>,
    /// `None` if the attempt is no guess of a password.
    client: Option<u64>,
}

/// An attempt passes its queues in this order.
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
enum Queue {
    /// For one user at one address.
    User(u64),
    /// For the logins of one address with [`Login::Request`].
    Requests(u64),
    Address(u64),
}

impl Queue {
    fn turns(self) -> usize {
        match self {
            Self::User(_) => 4,
            Self::Requests(_) => 1,
            Self::Address(_) => 8,
        }
    }

    /// The key of its count, and after how many failures its delay doubles.
    fn count(self) -> Option<(u64, u32)> {
        match self {
            Self::User(hash) => Some((hash % COUNTS, 8)),
            Self::Requests(_) => None,
            Self::Address(hash) => Some((hash % COUNTS, 32)),
        }
    }
}

impl Turns {
    /// Waits for a turn. `claim` has the user and the client's id, if the client has sent a password or its proof.
    pub(crate) async fn take(&self, peer: IpAddr, login: Login, claim: Option<(&str, &str)>) -> Turn {
        let address = self.hasher.hash_one(site(peer));
        let client = claim.map(|claim| self.hasher.hash_one((address, claim)));
        let is_proven = client.is_some_and(|client| self.proven.lock().remove(&client));
        let queues = [
            claim.map(|(user, _)| Queue::User(self.hasher.hash_one((address, user)))),
            (login == Login::Request).then_some(Queue::Requests(address)),
            Some(Queue::Address(address)),
        ];
        let mut permits = Vec::new();
        for queue in queues.into_iter().flatten() {
            let permit = if is_proven { None } else { self.semaphore(queue).acquire_owned().await.ok() };
            permits.push((queue, permit));
        }
        Turn { permits, client }
    }

    /// Whether failures have lengthened the delay for this user or address.
    pub(crate) fn is_slowed(&self, peer: IpAddr, user: &str) -> bool {
        let address = self.hasher.hash_one(site(peer));
        let queues = [Queue::User(self.hasher.hash_one((address, user))), Queue::Address(address)];
        queues.into_iter().filter_map(Queue::count).any(|(key, step)| self.failures_of(key) >= step)
    }

    pub(crate) fn succeed(&self, Turn { permits, client }: Turn) {
        for (key, _) in permits.iter().filter_map(|(queue, _)| queue.count()) {
            self.failures.lock().remove(&key);
        }
        let mut proven = self.proven.lock();
        if proven.len() >= PROVEN_MAX {
            proven.clear();
        }
        proven.extend(client);
    }

    /// Frees the turn after this delay, or a multiple of it.
    pub(crate) fn fail(&self, Turn { permits, client }: Turn, delay: Duration) {
        // A thread that stops may drop its tasks outside their runtime.
        let Ok(runtime) = Handle::try_current() else { return };
        for (queue, permit) in permits {
            let count = queue.count().filter(|_| client.is_some());
            let doublings = count.map_or(0, |(key, step)| self.count_failure(key) / step);
            let delay = delay.saturating_mul(1 << doublings.min(DOUBLINGS_MAX));
            runtime.spawn(async move {
                sleep(delay).await;
                drop(permit);
            });
        }
    }

    /// Returns the number of the earlier failures.
    fn count_failure(&self, key: u64) -> u32 {
        let earlier = self.failures_of(key);
        self.failures.lock().insert(key, (earlier.saturating_add(1), Instant::now()));
        earlier
    }

    fn failures_of(&self, key: u64) -> u32 {
        self.failures.lock().get(&key).filter(|(_, last)| last.elapsed() < FAILURES_LAST).map_or(0, |it| it.0)
    }

    fn semaphore(&self, queue: Queue) -> Arc<Semaphore> {
        let mut all = self.queues.lock();
        // Before the table grows, it forgets the queues without attempts.
        if all.len() == all.capacity() {
            all.retain(|_, turns| turns.strong_count() > 0);
            let kept = all.len();
            all.reserve(kept);
        }
        let entry = all.entry(queue).or_default();
        let turns = entry.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(queue.turns())));
        *entry = Arc::downgrade(&turns);
        turns
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use tokio::task::{LocalSet, spawn_local};

    use super::*;

    const DELAY: Duration = Duration::from_millis(100);
    const PEER: &str = "2001:db8::1";

    fn with_paused_time(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        LocalSet::new().block_on(&runtime.unwrap(), test);
    }

    /// Guesses for ever on 20 connections, each from another address of the site. Returns the guesses in the second minute.
    async fn guess(turns: &Rc<Turns>, user_of: fn(u32) -> String) -> u32 {
        let guesses = Rc::new(std::cell::Cell::new(0));
        for connection in 0..20 {
            let turns = turns.clone();
            let guesses = guesses.clone();
            let peer = format!("2001:db8:0:{connection}::1").parse().unwrap();
            spawn_local(async move {
                loop {
                    let user = user_of(guesses.replace(guesses.get() + 1));
                    turns.fail(turns.take(peer, Login::Connection, Some((&user, "guesser"))).await, DELAY);
                }
            });
        }
        sleep(Duration::from_secs(60)).await;
        let before = guesses.get();
        sleep(Duration::from_secs(60)).await;
        guesses.get() - before
    }

    /// Returns how long the login has waited.
    async fn log_in(turns: &Turns, peer: &str, user: &str) -> Duration {
        let begun = Instant::now();
        turns.succeed(turns.take(peer.parse().unwrap(), Login::Connection, Some((user, "device"))).await);
        begun.elapsed()
    }

    #[test]
    fn failures_slow_down_the_guesses_for_a_user_but_its_client_gets_in() {
        with_paused_time(async {
            let turns = Rc::default();
            let guesses = guess(&turns, |_| "ann".into()).await;
            assert!((290..=310).contains(&guesses), "{guesses}");
            assert!(turns.is_slowed(PEER.parse().unwrap(), "ann"));
            assert_eq!(log_in(&turns, "2001:db8:1::1", "ann").await, Duration::ZERO);
            assert!(log_in(&turns, PEER, "bob").await < Duration::from_secs(1));
            assert!(log_in(&turns, PEER, "ann").await < Duration::from_secs(5));
            assert_eq!(log_in(&turns, PEER, "ann").await, Duration::ZERO);
        });
    }

    #[test]
    fn guesses_for_many_users_slow_down_too_and_delay_no_client_that_returns() {
        with_paused_time(async {
            let turns = Rc::default();
            log_in(&turns, PEER, "ann").await;
            let guesses = guess(&turns, |number| format!("user-{number}")).await;
            assert!((590..=610).contains(&guesses), "{guesses}");
            assert_eq!(log_in(&turns, PEER, "ann").await, Duration::ZERO);
            assert!(log_in(&turns, PEER, "bob").await < Duration::from_secs(3));
        });
    }

    #[test]
    fn the_id_of_a_client_that_has_logged_in_gives_only_one_free_guess() {
        with_paused_time(async {
            let turns = Turns::default();
            log_in(&turns, PEER, "ann").await;
            for is_free in [true, false] {
                let turn = turns.take(PEER.parse().unwrap(), Login::Request, Some(("ann", "device"))).await;
                assert!(turn.permits.iter().all(|(_, permit)| permit.is_none() == is_free));
                turns.fail(turn, DELAY);
            }
        });
    }
}

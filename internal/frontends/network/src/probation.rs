//! Limits what unauthenticated connections cost together.
//!
//! A connection is on probation until its handshakes are complete. All such connections
//! share a fixed amount of memory. If they need more, the broker closes one of them. It chooses the address that holds
//! the most, so a flood from one address does not displace the clients of others.
//!
//! A protocol whose clients all reconnect at once lets them [wait for space](Probations::begin_when_free) instead.

use std::{
    collections::{BTreeMap, HashMap},
    future::pending,
    hash::{BuildHasher, RandomState},
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

/// How long a client may take for TLS and SASL together.
pub const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// A client that takes longer counts as slow. Slow clients are closed before new ones.
const TIME_USUAL: Duration = Duration::from_secs(1);
/// The estimated memory of a connection that has sent nothing.
const CONNECTION_BYTES: usize = 16 << 10;
/// Usual handshakes stay below this size. Sizes are compared in this unit, so that progress does not count against a
/// client.
const USUAL_BYTES: usize = 48 << 10;
/// The limit for one connection. It has space for the largest certificate chain and the largest token.
const CONNECTION_BYTES_MAX: usize = 512 << 10;
/// The memory that a waiting connection needs to begin. It covers a handshake with a client's certificate.
const SLOT_BYTES: usize = 28 << 10;
/// Waiting addresses share this many queues, so that their number takes no memory.
const QUEUES: usize = 256;

/// All connections of a server that are on probation.
#[derive(Clone, Debug)]
pub struct Probations {
    ledger: Arc<Mutex<Ledger>>,
    slots: Arc<Semaphore>,
    /// One address may take three quarters of the slots.
    slots_by_address: Arc<[Arc<Semaphore>]>,
    hasher: RandomState,
}

/// The probation of one connection.
#[derive(Debug)]
pub struct Probation {
    ledger: Arc<Mutex<Ledger>>,
    id: u64,
    deadline: Instant,
    evicted: Arc<Notify>,
    has_passed: AtomicBool,
    /// The slots that it has waited for, until it passes.
    slots: Mutex<[Option<OwnedSemaphorePermit>; 2]>,
}

#[derive(Debug, Default)]
struct Ledger {
    bytes_max: usize,
    bytes: usize,
    next_id: u64,
    connections: BTreeMap<u64, Entry>,
    bytes_by_address: HashMap<IpAddr, usize>,
}

#[derive(Debug)]
struct Entry {
    address: IpAddr,
    opened_at: Instant,
    bytes: usize,
    evicted: Arc<Notify>,
}

impl Probations {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let slots = (bytes_max / SLOT_BYTES).max(2);
        Self {
            ledger: Arc::new(Mutex::new(Ledger { bytes_max, ..Ledger::default() })),
            slots: Arc::new(Semaphore::new(slots)),
            slots_by_address: (0..QUEUES).map(|_| Arc::new(Semaphore::new(slots * 3 / 4))).collect(),
            hasher: RandomState::new(),
        }
    }

    /// Waits until a probation can begin without displacing others that have waited, and begins it.
    pub async fn begin_when_free(&self, peer: IpAddr) -> Probation {
        let of_address = &self.slots_by_address[self.hasher.hash_one(site(peer)) as usize % QUEUES];
        let of_address = of_address.clone().acquire_owned().await.ok();
        let slot = self.slots.clone().acquire_owned().await.ok();
        let probation = self.begin(peer);
        *probation.slots.lock() = [of_address, slot];
        probation
    }

    /// Begins the probation of a new connection.
    pub fn begin(&self, peer: IpAddr) -> Probation {
        let opened_at = Instant::now();
        let evicted = Arc::new(Notify::new());
        let mut ledger = self.ledger.lock();
        let id = ledger.next_id;
        ledger.next_id += 1;
        let entry = Entry { address: site(peer), opened_at, bytes: 0, evicted: evicted.clone() };
        ledger.connections.insert(id, entry);
        ledger.charge(id, CONNECTION_BYTES);
        Probation {
            ledger: self.ledger.clone(),
            id,
            deadline: opened_at + HANDSHAKE_TIME_MAX,
            evicted,
            has_passed: false.into(),
            slots: Mutex::default(),
        }
    }
}

impl Probation {
    /// Counts memory that the connection has taken.
    pub fn charge(&self, bytes: usize) {
        if !self.has_passed() {
            self.ledger.lock().charge(self.id, bytes);
        }
    }

    /// Ends the probation, because the client has authenticated.
    pub fn pass(&self) {
        if !self.has_passed.swap(true, Ordering::Relaxed) {
            self.ledger.lock().remove(self.id);
            free_handshake_slots(self);
        }
    }

    /// Whether the client has authenticated.
    pub fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::Relaxed)
    }

    /// Completes if the connection must be closed, with the reason.
    pub async fn failure(&self) -> &'static str {
        match timeout_at(self.deadline, self.evicted.notified()).await {
            _ if self.has_passed() => pending().await,
            Ok(()) => "unauthenticated connections use too much memory",
            Err(_) => "the client did not authenticate in time",
        }
    }
}

/// Lets a waiting connection begin. This one's memory still counts, so the caller must watch for [`Probation::failure`].
pub fn free_handshake_slots(probation: &Probation) {
    *probation.slots.lock() = [None, None];
}

impl Drop for Probation {
    fn drop(&mut self) {
        self.ledger.lock().remove(self.id);
    }
}

impl Ledger {
    fn charge(&mut self, id: u64, bytes: usize) {
        let Some(entry) = self.connections.get_mut(&id) else { return };
        entry.bytes += bytes;
        self.bytes += bytes;
        *self.bytes_by_address.entry(entry.address).or_default() += bytes;
        if entry.bytes > CONNECTION_BYTES_MAX {
            self.evict(id);
        }
        while self.bytes > self.bytes_max
            && let Some(id) = self.next_to_evict()
        {
            self.evict(id);
        }
    }

    /// Chooses from the address with the most memory: the slowest connection, else the largest, else the newest. So when
    /// thousands of clients connect at once, the first ones complete their handshakes.
    fn next_to_evict(&self) -> Option<u64> {
        let now = Instant::now();
        let rank = |(id, entry): (&u64, &Entry)| {
            let late = (now - entry.opened_at).saturating_sub(TIME_USUAL);
            (self.bytes_by_address[&entry.address] / USUAL_BYTES, late, entry.bytes / USUAL_BYTES, *id)
        };
        self.connections.iter().map(rank).max().map(|(.., id)| id)
    }

    fn evict(&mut self, id: u64) {
        if let Some(entry) = self.remove(id) {
            entry.evicted.notify_one();
        }
    }

    fn remove(&mut self, id: u64) -> Option<Entry> {
        let entry = self.connections.remove(&id)?;
        self.bytes -= entry.bytes;
        let of_address = self.bytes_by_address.get_mut(&entry.address)?;
        *of_address -= entry.bytes;
        if *of_address == 0 {
            self.bytes_by_address.remove(&entry.address);
        }
        Some(entry)
    }
}

/// The part of an address that its owner cannot choose. With IPv6, a site has all addresses with the same 48 bits.
pub(crate) fn site(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 80 << 80).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLOOD: [u8; 4] = [127, 0, 0, 1];

    /// Ten connections of one address, which use all the memory.
    fn full() -> (Probations, Vec<Probation>) {
        let all = Probations::new(10 * CONNECTION_BYTES);
        let ten = (0..10).map(|_| all.begin(FLOOD.into())).collect();
        (all, ten)
    }

    fn is_evicted(probation: &Probation) -> bool {
        !probation.ledger.lock().connections.contains_key(&probation.id)
    }

    #[test]
    fn a_flood_displaces_only_its_own_connections() {
        let (all, ten) = full();
        assert!(is_evicted(&all.begin(FLOOD.into())) && !ten.iter().any(is_evicted));
        let other = all.begin([127, 0, 0, 2].into());
        let more: Vec<_> = (0..100).map(|_| all.begin(FLOOD.into())).collect();
        assert!(!is_evicted(&other));
        drop((ten, other, more));
        let ledger = all.ledger.lock();
        assert_eq!((ledger.bytes, ledger.bytes_by_address.len()), (0, 0));
    }

    #[test]
    fn slow_and_large_connections_go_first() {
        let (all, ten) = full();
        all.ledger.lock().connections.get_mut(&3).unwrap().opened_at -= 2 * TIME_USUAL;
        let new = all.begin(FLOOD.into());
        assert!(is_evicted(&ten[3]) && !is_evicted(&new));
        ten[5].charge(USUAL_BYTES);
        assert!(is_evicted(&ten[5]) && !is_evicted(&new));
    }

    #[test]
    fn connections_that_wait_displace_nobody_and_leave_space_for_other_addresses() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _inside = runtime.enter();
        let all = Probations::new(8 * SLOT_BYTES);
        let begin = |address: [u8; 4]| {
            let context = &mut std::task::Context::from_waker(std::task::Waker::noop());
            match std::pin::pin!(all.begin_when_free(address.into())).poll(context) {
                std::task::Poll::Ready(probation) => Some(probation),
                std::task::Poll::Pending => None,
            }
        };
        let flood = Vec::from_iter(std::iter::from_fn(|| begin(FLOOD)));
        let others = Vec::from_iter((2..100).filter_map(|last| begin([127, 0, 0, last])));
        assert_eq!((flood.len(), others.len()), (6, 2));
        assert!(!flood.iter().chain(&others).any(is_evicted));
        flood[0].pass();
        assert!(begin(FLOOD).is_some());
    }

    #[test]
    fn authenticated_connections_do_not_count() {
        let (all, ten) = full();
        ten[0].pass();
        ten[0].charge(1 << 30);
        assert!(!is_evicted(&all.begin(FLOOD.into())));
    }
}

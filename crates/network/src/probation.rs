//! Limits what unauthenticated connections cost together.
//!
//! A connection is on probation until its handshakes are complete. All such connections
//! share a fixed amount of memory. If they need more, the broker closes one of them. It chooses the address that holds
//! the most, so a flood from one address does not displace the clients of others.

use std::{
    collections::{BTreeMap, HashMap},
    future::pending,
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// How long a client may take for TLS and SASL together.
const TIME_MAX: Duration = Duration::from_secs(10);
/// A client that takes longer counts as slow. Slow clients are closed before new ones.
const TIME_USUAL: Duration = Duration::from_secs(1);
/// The memory for all connections on probation, unless the budget is small.
const SHARED_BYTES_MAX: usize = 16 << 20;
/// The estimated memory of a connection that has sent nothing.
const CONNECTION_BYTES: usize = 16 << 10;
/// Usual handshakes stay below this size. Sizes are compared in this unit, so that progress does not count against a
/// client.
const USUAL_BYTES: usize = 48 << 10;
/// The limit for one connection. It has room for the largest certificate chain and the largest token.
const CONNECTION_BYTES_MAX: usize = 512 << 10;

/// All connections of a server that are on probation.
#[derive(Clone, Debug)]
pub struct Probations(Arc<Mutex<Ledger>>);

/// The probation of one connection.
#[derive(Debug)]
pub struct Probation {
    all: Probations,
    id: u64,
    deadline: Instant,
    evicted: Arc<Notify>,
    has_passed: AtomicBool,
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
    /// `frame_bytes` is the memory for small requests and responses. Unauthenticated clients may take half as much.
    pub(crate) fn new(frame_bytes: usize) -> Self {
        let bytes_max = SHARED_BYTES_MAX.min(frame_bytes / 2);
        Self(Arc::new(Mutex::new(Ledger { bytes_max, ..Ledger::default() })))
    }

    /// Begins the probation of a new connection.
    pub fn begin(&self, peer: IpAddr) -> Probation {
        let (opened_at, evicted) = (Instant::now(), Arc::new(Notify::new()));
        let mut ledger = self.0.lock();
        let id = ledger.next_id;
        ledger.next_id += 1;
        let entry = Entry { address: site(peer), opened_at, bytes: 0, evicted: evicted.clone() };
        ledger.connections.insert(id, entry);
        ledger.charge(id, CONNECTION_BYTES);
        Probation { all: self.clone(), id, deadline: opened_at + TIME_MAX, evicted, has_passed: false.into() }
    }
}

impl Probation {
    /// Counts memory that the connection has taken.
    pub fn charge(&self, bytes: usize) {
        if !self.has_passed() {
            self.all.0.lock().charge(self.id, bytes);
        }
    }

    /// Ends the probation, because the client has authenticated.
    pub fn pass(&self) {
        if !self.has_passed.swap(true, Ordering::Relaxed) {
            self.all.0.lock().remove(self.id);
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

impl Drop for Probation {
    fn drop(&mut self) {
        self.all.0.lock().remove(self.id);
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
        let all = Probations::new(2 * 10 * CONNECTION_BYTES);
        let ten = (0..10).map(|_| all.begin(FLOOD.into())).collect();
        (all, ten)
    }

    fn is_evicted(probation: &Probation) -> bool {
        !probation.all.0.lock().connections.contains_key(&probation.id)
    }

    #[test]
    fn a_flood_displaces_only_its_own_connections() {
        let (all, ten) = full();
        assert!(is_evicted(&all.begin(FLOOD.into())) && !ten.iter().any(is_evicted));
        let other = all.begin([127, 0, 0, 2].into());
        let more: Vec<_> = (0..100).map(|_| all.begin(FLOOD.into())).collect();
        assert!(!is_evicted(&other));
        drop((ten, other, more));
        let ledger = all.0.lock();
        assert_eq!((ledger.bytes, ledger.bytes_by_address.len()), (0, 0));
    }

    #[test]
    fn slow_and_large_connections_go_first() {
        let (all, ten) = full();
        all.0.lock().connections.get_mut(&3).unwrap().opened_at -= 2 * TIME_USUAL;
        let new = all.begin(FLOOD.into());
        assert!(is_evicted(&ten[3]) && !is_evicted(&new));
        ten[5].charge(USUAL_BYTES);
        assert!(is_evicted(&ten[5]) && !is_evicted(&new));
    }

    #[test]
    fn authenticated_connections_do_not_count() {
        let (all, ten) = full();
        ten[0].pass();
        ten[0].charge(1 << 30);
        assert!(!is_evicted(&all.begin(FLOOD.into())));
    }
}

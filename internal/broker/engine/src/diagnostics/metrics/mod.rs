//! The counters of the protocol adapters. The HTTP server shows them. The adapters name their APIs and errors.
//!
//! `requests`, `connections`, `threads` and `mqtt` count what they name. `window` finds producers with too few requests in flight.
//!
//! Invariant: a successful request writes only to the counters of its thread and its connection. So threads never wait for each other here.

mod connections;
mod mqtt;
mod requests;
mod threads;
mod window;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};

use ottla_storage::Counter;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::{
    connections::{ClientNames, Connection, ConnectionUsage, Connections, Listed},
    mqtt::{Gauge, MqttMetrics},
    requests::{ApiCounts, RequestCounts, TopicFailures},
    threads::{NetworkThreads, ThreadTimes},
    window::ProduceWindow,
};

/// The counters of a broker.
#[derive(Default)]
pub struct Metrics {
    /// The memory that groups have reserved.
    pub(crate) group_bytes: OnceLock<Arc<AtomicUsize>>,
    /// The open connections.
    pub connections: Connections,
    /// The running HTTP requests that have named a user. They end when that user is removed.
    pub http_requests: Connections,
    /// The connections that exceeded a limit.
    pub refused_connections: Counter,
    /// The wrong passwords and tokens.
    pub failed_logins: Counter,
    /// The waits for memory that took longer than five seconds.
    pub long_memory_waits: Counter,
    /// The lines that the program's log has dropped, if the program counts them.
    pub dropped_log_lines: OnceLock<&'static Counter>,
    pub network_threads: NetworkThreads,
    /// The counters of the MQTT server.
    pub mqtt: Arc<MqttMetrics>,
    /// Measures the memory of the protocol adapter.
    pub adapter_memory: OnceLock<Box<dyn Fn() -> AdapterMemory + Send + Sync>>,
    /// Lists the current certificate of each listener with TLS.
    pub certificates: OnceLock<Box<dyn Fn() -> Vec<ListenerCertificate> + Send + Sync>>,
    /// How many clients wait until the storage has space for their records.
    pub(crate) waiting_for_storage: AtomicUsize,
    /// For each [`MemoryFor`](crate::MemoryFor), the second of its last reported wait, counted from 1.
    pub(crate) long_wait_seconds: [AtomicU64; 3],
    threads: Mutex<Vec<Arc<Mutex<RequestCounts>>>>,
    is_activity_awaited: AtomicBool,
    activity: Notify,
}

/// The memory of a protocol adapter, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdapterMemory {
    pub requests: usize,
    pub small_responses: usize,
    /// An estimate for fetch sessions.
    pub fetch_sessions: usize,
}

/// The certificate in a listener's chain that expires first.
#[derive(Clone, Debug)]
pub struct ListenerCertificate {
    pub listener: String,
    pub subject: String,
    /// The last second in which it is valid, since 1970.
    pub expiry_seconds: i64,
}

impl Metrics {
    /// The current certificate of each listener with TLS.
    pub fn listener_certificates(&self) -> Vec<ListenerCertificate> {
        self.certificates.get().map(|list| list()).unwrap_or_default()
    }

    /// New counters for one thread.
    pub fn add_thread(&self) -> Arc<Mutex<RequestCounts>> {
        let counts = Arc::<Mutex<RequestCounts>>::default();
        self.threads.lock().push(counts.clone());
        counts
    }

    /// The sum over all threads.
    pub fn requests(&self) -> RequestCounts {
        let mut sum = RequestCounts::default();
        self.threads.lock().iter().for_each(|thread| sum.merge(&thread.lock()));
        sum
    }

    /// Ends the wait of [`activity`](Self::activity).
    #[inline]
    pub fn note_activity(&self) {
        if self.is_activity_awaited.load(Ordering::Relaxed)
            && self.is_activity_awaited.swap(false, Ordering::Relaxed)
        {
            self.activity.notify_one();
        }
    }

    /// Waits for the next request or append. Only one task may call this.
    pub async fn activity(&self) {
        self.is_activity_awaited.store(true, Ordering::Relaxed);
        self.activity.notified().await;
    }
}

//! The state that all requests share while the broker runs.

use std::{rc::Rc, sync::Arc};

use hyper::StatusCode;
use ottla_engine::{Broker, BrokerHandle, groups::Groups, queues::workers::Workers, records::TopicKeys};
use ottla_monitor::Monitor;
use ottla_network::{ConnectionLimits, Passwords};
use tokio::{sync::Semaphore, task::spawn_local};

use crate::{body::BodyMemory, peer::Peer, reply::Error, searches::Searches, sessions::Sessions, workers};

/// How many changes may run at a time.
const CHANGES_MAX: usize = 128;
/// The same if each of them waits about 0.1 s for the bucket.
const AWAITING_CHANGES_MAX: usize = 2048;

/// The broker, and the state of the HTTP thread.
pub(crate) struct Services {
    pub(crate) handle: BrokerHandle,
    pub(crate) groups: Groups,
    pub(crate) passwords: Arc<Passwords>,
    pub(crate) sessions: Sessions,
    pub(crate) bodies: BodyMemory,
    /// Each request other than GET and those of workers holds a permit until its work is done.
    pub(crate) changes: Arc<Semaphore>,
    /// The same for the schema registry, whose requests must not take the places of an operator's.
    pub(crate) registrations: Arc<Semaphore>,
    pub(crate) monitor: Rc<Monitor>,
    pub(crate) searches: Searches,
    pub(crate) topic_keys: TopicKeys,
    pub(crate) workers: Rc<Workers>,
    /// A worker's answer to a job holds a permit until it is durable.
    pub(crate) settlements: Semaphore,
    limits: ConnectionLimits,
    /// The connection of each worker holds a clone.
    worker_count: Rc<()>,
}

impl Services {
    pub(crate) fn open(
        broker: Arc<Broker>,
        groups: Groups,
        passwords: Arc<Passwords>,
        limits: ConnectionLimits,
        monitor: Rc<Monitor>,
    ) -> Rc<Self> {
        let searches = Searches::new(&broker);
        let changes_max = changes_max(&broker);
        let topic_keys = TopicKeys::new(broker.env().clone(), broker.reader().clone());
        spawn_local(topic_keys.forget_idle());
        let (handle, advances) = BrokerHandle::open(broker);
        spawn_local(advances.run());
        Rc::new(Self {
            bodies: BodyMemory::new(
                handle.broker().memory().clone(),
                ottla_engine::headroom(handle.broker().env()).clone(),
                &handle.broker().settings().memory,
            ),
            workers: workers::open(&handle),
            limits,
            settlements: Semaphore::new(CHANGES_MAX),
            worker_count: Rc::default(),
            handle,
            groups,
            passwords,
            sessions: Sessions::default(),
            changes: Arc::new(Semaphore::new(changes_max)),
            registrations: Arc::new(Semaphore::new(CHANGES_MAX)),
            searches,
            topic_keys,
            monitor,
        })
    }

    /// From now on, the connection counts like that of a Kafka client. So workers and other HTTP clients cannot displace each other.
    pub(crate) fn admit_worker(&self, peer: &Peer) -> Result<(), Error> {
        if !peer.is_worker() {
            let admitted =
                self.limits.admit_http_worker(peer.address.ip(), Rc::strong_count(&self.worker_count) - 1);
            let connection = admitted.map_err(|why| Error::new(StatusCode::TOO_MANY_REQUESTS, why))?;
            peer.worker.replace(Some((connection, self.worker_count.clone())));
        }
        Ok(())
    }

    /// Makes lists and metrics show a change of groups.
    pub(crate) async fn renew_groups(&self) {
        self.monitor.lag.renew().await;
        self.monitor.surveys.outdate();
    }

    /// Completes when the changes and searches on other threads have ended.
    pub(crate) fn idle(&self) -> impl Future<Output = ()> + use<> {
        let changes = self.changes.clone();
        let changes_max = changes_max(self.broker());
        let searches = self.searches.clone();
        async move {
            let _ = changes.acquire_many(changes_max as u32).await;
            searches.idle().await;
        }
    }

    /// Whether others may need the memory or the slot that a response holds.
    pub(crate) fn is_short(&self) -> bool {
        let memory = self.broker().memory();
        let low = self.broker().settings().memory.http_responses_low;
        memory.is_short() || memory.free() < low || self.searches.is_short()
    }

    pub(crate) fn broker(&self) -> &Arc<Broker> {
        self.handle.broker()
    }
}

fn changes_max(broker: &Broker) -> usize {
    if broker.env().waits_for_bucket() { AWAITING_CHANGES_MAX } else { CHANGES_MAX }
}

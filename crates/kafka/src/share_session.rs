//! The sessions of share groups: the partitions from which a member fetches, and the records that it holds.
//!
//! A session ends with the connection that has opened it, and its records then become available again.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::Arc,
};

use ottla_engine::{
    Broker, Topic,
    coordinator::share::Holder,
    queues::{Queue, QueueError},
};
use ottla_protocol::ErrorCode;
use ottla_storage::{OffsetKey, Reservation};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// About the memory of a session without its names, and of each of its partitions.
const SESSION_BYTES: usize = 1024;
const PARTITION_BYTES: usize = 128;
/// The epochs that open and close a session.
pub(crate) const OPENS: i32 = 0;
pub(crate) const CLOSES: i32 = -1;

/// The sessions of all connections, by group and member.
#[derive(Default)]
pub(crate) struct ShareSessions(Mutex<HashMap<Names, Entry>>);

type Names = (Arc<str>, Arc<str>);

struct Entry {
    session: Arc<ShareSession>,
    next_epoch: i32,
    /// The connection that has opened it last.
    peer: SocketAddr,
}

/// Dropping it gives its records back.
pub(crate) struct ShareSession {
    broker: Arc<Broker>,
    pub(crate) group: Arc<str>,
    pub(crate) holder: Holder,
    /// Notified when one of its queues has records again.
    pub(crate) waiter: Arc<Notify>,
    partitions: Mutex<Partitions>,
    _memory: Reservation,
}

#[derive(Default)]
struct Partitions {
    all: BTreeMap<OffsetKey, Partition>,
    /// The one that has given records last. The next fetch begins behind it.
    last_served: Option<OffsetKey>,
}

struct Partition {
    /// `None` until it was used without an error.
    queue: Option<Arc<Queue>>,
    /// A forgotten partition stays while the session holds records in it.
    is_wanted: bool,
    _memory: Reservation,
}

impl ShareSessions {
    /// Finds or opens the session of a request, and counts its epoch. A closed session lives until the caller drops it.
    pub(crate) fn begin(
        &self,
        broker: &Arc<Broker>,
        names: Names,
        epoch: i32,
        peer: SocketAddr,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let mut sessions = self.0.lock();
        if epoch == CLOSES {
            return sessions.remove(&names).map(|it| it.session).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND);
        }
        if epoch == OPENS && !sessions.contains_key(&names) {
            let memory = broker.reserve_for_queues(SESSION_BYTES + names.0.len() + names.1.len()).ok();
            let _memory = memory
                .filter(|_| sessions.len() < broker.settings().queues.sessions_max)
                .ok_or_else(|| {
                    broker.notices().failed(
                        "opening a share session",
                        &"group.share.max.share.sessions or memory.budget is too low",
                    );
                    ErrorCode::SHARE_SESSION_LIMIT_REACHED
                })?;
            let (group, holder, waiter, partitions) =
                (names.0.clone(), broker.new_holder(), Arc::default(), Mutex::default());
            let session =
                Arc::new(ShareSession { broker: broker.clone(), group, holder, waiter, partitions, _memory });
            sessions.insert(names.clone(), Entry { session, next_epoch: OPENS, peer });
        }
        let entry = sessions.get_mut(&names).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        if epoch == OPENS {
            // A client that opens its session again has dropped the records that it had.
            entry.session.clear();
            entry.peer = peer;
        } else if epoch != entry.next_epoch {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        entry.next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(entry.session.clone())
    }

    /// Ends the sessions of a connection.
    pub(crate) fn close_of(&self, peer: SocketAddr) {
        let closed = Vec::from_iter(self.0.lock().extract_if(|_, entry| entry.peer == peer));
        drop(closed);
    }
}

impl ShareSession {
    /// Adds partitions to fetch from, or forgets them.
    pub(crate) fn want(&self, key: OffsetKey, is_wanted: bool) -> Result<(), QueueError> {
        let all = &mut self.partitions.lock().all;
        match all.get_mut(&key) {
            Some(partition) => partition.is_wanted = is_wanted,
            None if is_wanted => {
                let _memory = self.broker.reserve_for_queues(PARTITION_BYTES)?;
                all.insert(key, Partition { queue: None, is_wanted, _memory });
            }
            None => {}
        }
        Ok(())
    }

    /// The partitions to fetch from, in turn.
    pub(crate) fn wanted(&self) -> Vec<OffsetKey> {
        let mut partitions = self.partitions.lock();
        partitions
            .all
            .retain(|_, it| it.is_wanted || it.queue.as_ref().is_some_and(|it| it.is_held_by(self.holder)));
        let mut keys =
            Vec::from_iter(partitions.all.iter().filter(|(_, it)| it.is_wanted).map(|(key, _)| *key));
        let first = keys.partition_point(|key| Some(*key) <= partitions.last_served);
        keys.rotate_left(first);
        keys
    }

    pub(crate) fn served(&self, key: OffsetKey) {
        self.partitions.lock().last_served = Some(key);
    }

    /// The queue of a partition that exists.
    pub(crate) async fn queue(&self, topic: &Topic, key: OffsetKey) -> Result<Arc<Queue>, QueueError> {
        if let Some(queue) = self.partitions.lock().all.get(&key).and_then(|it| it.queue.clone()) {
            return Ok(queue);
        }
        let queue = self.broker.open_queue(&self.group, topic, key.partition.0, &self.waiter)?;
        queue.refresh(&self.broker).await?;
        if let Some(partition) = self.partitions.lock().all.get_mut(&key) {
            partition.queue = Some(queue.clone());
        }
        Ok(queue)
    }

    fn clear(&self) {
        let all = std::mem::take(&mut self.partitions.lock().all);
        all.into_values()
            .filter_map(|it| it.queue)
            .for_each(|queue| queue.give_back(&self.broker, self.holder));
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        self.clear();
    }
}

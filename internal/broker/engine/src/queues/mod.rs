//! Queues: the records of share groups in the partitions that this broker leads, dead letters, and schedules.
//!
//! | module | contents |
//! |---|---|
//! | `queue` | [`Queue`]: one group in one partition, with its row |
//! | `fetch` | reads records, and acquires them; `survivors` finds those of a compacted batch |
//! | `start` | where a group begins |
//! | `rewind` | moves rows back after a log was cut |
//! | `rows` | a window as a row, and back |
//! | `progress` | how far a group has come, for any broker |
//! | `letters`, `schedules` | put dead letters and scheduled records into lanes; `copies` reads the records for both |
//! | `due_time` | reads the header `deliver-at` |
//! | `lanes` | appends the due records of lanes to their topics |
//! | `targets` | moves or deletes waiting records when their topic appears, changes or goes |
//! | `pressure` | how queues save memory when it is short |
//! | `health` | the limits that queues have reached, for operators |
//! | `upkeep` | runs all of that in the background, and ends locks |
//!
//! The members are in `groups/share_group.rs`. `docs/internals/queues.md` explains the whole.

mod copies;
mod due_time;
mod fetch;
mod health;
mod lanes;
mod letters;
mod pressure;
mod progress;
mod queue;
mod rewind;
mod rows;
mod schedules;
mod start;
mod survivors;
mod targets;
mod upkeep;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ottla_coordinator::share::{Holder, NotHeld};
use ottla_lean::SortedMap;
use ottla_storage::{Budget, ReadError, ShareKey, StateStoreError};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{Notify, Semaphore};

pub(crate) use self::due_time::due_time;
use self::pressure::Pressure;
pub use self::{
    due_time::DELIVER_AT,
    fetch::{QueueRequest, Taken},
    lanes::{LaneStatus, Obstacle},
    progress::Progress,
    queue::Queue,
    rows::start_at,
};
use crate::Broker;

#[derive(Clone, Debug, Error)]
pub enum QueueError {
    #[error(transparent)]
    NotHeld(#[from] NotHeld),
    #[error("there is no such share group")]
    NoGroup,
    #[error("queues have reached their memory limit (an eighth of memory.budget); a larger budget raises it")]
    NoMemory,
    #[error("the scheduled records and dead letters that wait have reached queue.waiting.bytes")]
    LanesFull,
    #[error("the stored state of the share group cannot be read; reset or delete its offsets")]
    Unreadable,
    /// The state in memory was dropped, and will be read again.
    #[error("the state of the share group has changed meanwhile")]
    Outdated,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// The state that all queues of a broker share.
#[derive(Debug)]
pub(crate) struct Queues {
    /// The queues that sessions use, or that have work left.
    table: Mutex<SortedMap<ShareKey, Arc<Queue>>>,
    memory: Budget,
    last_holder: AtomicU64,
    /// The oversized record or batch of each topic, with the monotonic time at which its report ends.
    oversized: Mutex<SortedMap<Arc<str>, (health::Oversized, Duration)>>,
    /// Held from reading records of lanes until deleting them. It is closed when the broker stops.
    forwarding: Semaphore,
    /// Held while a fetch decodes a compacted batch, so that only one at a time takes memory for that.
    finding_survivors: Arc<tokio::sync::Mutex<()>>,
    opened: Notify,
    has_dead_records: Notify,
}

impl Queues {
    pub(crate) fn new(memory_bytes: usize) -> Self {
        Self {
            table: Mutex::default(),
            memory: Budget::new(memory_bytes),
            last_holder: AtomicU64::new(0),
            oversized: Mutex::default(),
            forwarding: Semaphore::new(1),
            finding_survivors: Arc::default(),
            opened: Notify::new(),
            has_dead_records: Notify::new(),
        }
    }

    fn pressure(&self) -> Pressure {
        Pressure::of(self.memory.used(), self.memory.total())
    }

    fn all(&self) -> Vec<Arc<Queue>> {
        self.table.lock().values().cloned().collect()
    }
}

impl Broker {
    /// The memory of queues, and of the sessions that use them.
    pub fn queue_memory(&self) -> &Budget {
        &self.queues.memory
    }

    /// A name for a new session.
    pub fn new_holder(&self) -> Holder {
        Holder(self.queues.last_holder.fetch_add(1, Ordering::Relaxed))
    }
}

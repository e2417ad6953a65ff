//! Sessions, subscriptions and queues in memory. The hub does no I/O: other tasks call it, and it wakes them.
//!
//! | module | contents |
//! |---|---|
//! | `session` | a session, its subscriptions, and the link to its connection |
//! | `lifetime` | how sessions begin, change their connection and end; wills |
//! | `parked` | the sessions that are on the disk, and the records that match their filters |
//! | `subscriptions` | subscribing and unsubscribing |
//! | `dispatch` | giving a new message to the subscribers |
//! | `queue` | the messages that a session has not acknowledged yet |
//! | `delivery` | sending those, and their acknowledgements |
//! | `refills`, `catch_up` | sessions that need old records |
//! | `shared` | shared subscriptions |
//! | `receipts` | the packet ids of the QoS 2 messages that a client has published |
//! | `retained` | new retained messages, and giving the old ones to new subscriptions |
//! | `changes` | the changes that the journal must save |

mod catch_up;
mod changes;
mod delivery;
mod dispatch;
pub(crate) mod event;
pub(crate) mod figures;
mod lifetime;
mod parked;
mod queue;
mod receipts;
mod refills;
mod retained;
mod session;
mod shared;
mod subscriptions;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::{Bound, Index, IndexMut},
    rc::Rc,
    sync::Arc,
};

use ottla_engine::diagnostics::metrics::MqttMetrics;
use ottla_mqtt_protocol::{FilterTree, Options};
use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{
    Clock, TimeJudge,
    conditions::{Case, Conditions, Named, catalogue::UNDELIVERED_RECORDS},
};
use tokio::sync::Notify;

pub(crate) use self::{
    changes::Changes,
    dispatch::{PROMPT_MS, WorkSinceYield},
    lifetime::{Arrival, deadline},
    parked::{SavedSession, watched_hashes},
    queue::{Entry, Queue, SessionId, Stage},
    receipts::{Proof, Receipt, Receipts},
    refills::{Need, Refill},
    retained::{SavedScans, share_topic},
    session::{
        Ending, FIRST_ENDED_PART, History, Link, Pacing, Session, Subscription, Will, WillOwner, split_key,
    },
};
use self::{dispatch::Match, event::Event, parked::Parked, refills::Refills, retained::NewRetained};
use crate::{
    backlog::Positions,
    memory::{Charge, Memory, Use},
    record::Location,
};

/// The state of the MQTT server.
pub(crate) struct Hub {
    pub(crate) sessions: Sessions,
    /// The value is `None` if the options do not say enough: the subscription has an identifier, or has ended.
    tree: FilterTree<SessionId, Option<Options>>,
    tree_charge: Charge,
    /// Reused for the subscribers of each message.
    matches: Vec<Match>,
    subscriptions: usize,
    /// How many clients are connected.
    pub(crate) connected: usize,
    pub(crate) parked: Parked,
    pub(crate) retained: NewRetained,
    /// Signals that the changes for the index take half of their memory.
    pub(crate) crowded: Rc<Notify>,
    /// How far the follower has read each routed log.
    pub(crate) positions: BTreeMap<LogId, Position>,
    /// The journal's record of the routes, until a checkpoint has saved it.
    pub(crate) unsaved_routes: Option<Vec<u8>>,
    /// During the replay at a start: how far the follower was when each session was saved.
    pub(crate) saved_at: HashMap<SessionId, Positions>,
    /// When absent sessions end, or their wills are due.
    deadlines: BTreeSet<(TimestampMs, SessionId)>,
    /// Whether the absences of the stored sessions leave out a downtime that may be a wrong clock.
    pub(crate) doubts_downtime: bool,
    /// The wills that must be published now.
    pub(crate) due_wills: Vec<Will>,
    /// The connects and disconnects that must be published now. `None` if nobody wants them.
    pub(crate) events: Option<Vec<Event>>,
    pub(crate) changes: Changes,
    pub(crate) refills: Refills,
    /// When waiting messages were last dropped from memory.
    shed_at: TimestampMs,
    pub(crate) memory: Memory,
    pub(crate) clock: Arc<TimeJudge>,
    metrics: Arc<MqttMetrics>,
    conditions: Conditions,
}

/// The follower's position in a log.
#[derive(Debug)]
pub(crate) struct Position {
    pub(crate) topic: Arc<str>,
    pub(crate) next: Offset,
    /// The position of the last durable checkpoint.
    pub(crate) saved: Option<Offset>,
    /// All records from this one on were in the right Kafka topic when the follower read them.
    pub(crate) checked_from: Offset,
}

impl Hub {
    pub(crate) fn new(
        memory: Memory,
        clock: Arc<TimeJudge>,
        metrics: Arc<MqttMetrics>,
        conditions: Conditions,
    ) -> Self {
        Self {
            sessions: Sessions::default(),
            tree: FilterTree::default(),
            matches: Vec::new(),
            subscriptions: 0,
            tree_charge: memory.charge(Use::Clients, 0),
            connected: 0,
            parked: Parked::new(&memory),
            retained: NewRetained::new(&memory),
            crowded: Rc::default(),
            events: None,
            positions: BTreeMap::new(),
            unsaved_routes: None,
            saved_at: HashMap::new(),
            deadlines: BTreeSet::new(),
            doubts_downtime: false,
            due_wills: Vec::new(),
            changes: Changes::default(),
            refills: Refills::default(),
            shed_at: TimestampMs(0),
            memory,
            clock,
            metrics,
            conditions,
        }
    }

    /// Reports messages whose records were deleted before their delivery.
    pub(crate) fn report_deleted(&self, log: LogId, messages: u64) {
        self.metrics.dropped.add(messages);
        if messages > 0
            && let Some(Position { topic, .. }) = self.positions.get(&log)
        {
            let case = Case::new(
                &format!("topic {topic}"),
                &"records were deleted before MQTT subscribers got them",
            );
            self.conditions.raise(&UNDELIVERED_RECORDS, case.naming(Named::Topic(topic.to_string())));
        }
    }

    /// The time since an arbitrary start. Sessions must not end because somebody sets the clock.
    pub(crate) fn now(&self) -> TimestampMs {
        TimestampMs(i64::try_from(self.clock.monotonic().as_millis()).unwrap_or(i64::MAX))
    }

    /// The follower's position in all logs.
    pub(crate) fn current_positions(&self) -> Positions {
        self.positions.iter().map(|(log, position)| Location { log: *log, offset: position.next }).collect()
    }

    /// The sessions of clients, whether they are parked or not.
    pub(crate) fn clients(&self) -> usize {
        self.sessions.by_key.len() - self.sessions.groups + self.parked.sessions
    }

    /// Does the work that depends on time. Call it a few times a second.
    pub(crate) fn tick(&mut self) {
        self.meet_deadlines();
        self.retry_refills();
        self.announce_collected();
        self.metrics.sessions.set(self.clients() + self.sessions.groups);
        self.metrics.subscriptions.set(self.subscriptions + self.parked.subscriptions);
        self.metrics.memory_bytes.set(self.memory.used());
    }
}

/// The sessions in memory, with those of shared subscriptions. An id is used again after its session has ended or was parked.
#[derive(Default)]
pub(crate) struct Sessions {
    slots: Vec<Option<Box<Session>>>,
    free: Vec<SessionId>,
    by_key: BTreeMap<Arc<str>, SessionId>,
    groups: usize,
}

impl Sessions {
    pub(crate) fn get(&self, id: SessionId) -> Option<&Session> {
        self.slots.get(id.0 as usize)?.as_deref()
    }

    pub(crate) fn get_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.slots.get_mut(id.0 as usize)?.as_deref_mut()
    }

    pub(crate) fn find(&self, key: &str) -> Option<SessionId> {
        self.by_key.get(key).copied()
    }

    pub(crate) fn ids(&self) -> Vec<SessionId> {
        self.by_key.values().copied().collect()
    }

    /// The sessions from a key on, in the order of their keys.
    pub(crate) fn starting_at(&self, key: &str) -> impl Iterator<Item = &Session> {
        self.by_key.range::<str, _>((Bound::Included(key), Bound::Unbounded)).map(|(_, id)| &self[*id])
    }

    pub(crate) fn insert(&mut self, mut session: Session) -> SessionId {
        let id = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            SessionId(self.slots.len() as u32 - 1)
        });
        session.recount();
        self.groups += usize::from(session.is_group());
        self.by_key.insert(session.key.clone(), id);
        self.slots[id.0 as usize] = Some(Box::new(session));
        id
    }

    fn remove(&mut self, id: SessionId) -> Option<Box<Session>> {
        let session = self.slots.get_mut(id.0 as usize)?.take()?;
        self.by_key.remove(&session.key);
        self.free.push(id);
        self.groups -= usize::from(session.is_group());
        Some(session)
    }
}

impl Index<SessionId> for Sessions {
    type Output = Session;

    fn index(&self, id: SessionId) -> &Session {
        self.get(id).expect("the hub forgets an id when its session ends")
    }
}

impl IndexMut<SessionId> for Sessions {
    fn index_mut(&mut self, id: SessionId) -> &mut Session {
        self.get_mut(id).expect("the hub forgets an id when its session ends")
    }
}

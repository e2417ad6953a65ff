//! A session, and the link to its connection.

use std::{borrow::Cow, cell::Cell, collections::VecDeque, ops::Range, rc::Rc, sync::Arc, task::Waker};

use ottla_mqtt_protocol::{Options, Properties, Publish, QoS, Reason, names::SHARED};
use ottla_records::TimestampMs;

use super::{Entry, Queue, Receipts, retained::RetainedScan};
use crate::{
    commit::Commit,
    memory::{Charge, Memory, Use},
    record::Place,
};

/// The memory of a session in the hub's tables, besides its own.
const TABLE_BYTES: usize = 112;
/// The memory of a subscription, and of each level of its filter in the tree. Levels that filters share count for each.
const SUBSCRIPTION_BYTES: usize = 256;
const LEVEL_BYTES: usize = 112;

/// The number of a session while it exists.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct SessionId(pub(super) u32);

/// The state of a client. A shared subscription is a session too: it has members instead of a connection.
#[derive(Debug)]
pub(crate) struct Session {
    /// The user and the client id with a NUL between them, or the text of the shared subscription.
    pub(crate) key: Arc<str>,
    /// A random number. It tells this session from earlier ones with its key.
    pub(crate) token: u64,
    pub(crate) link: Option<Rc<Link>>,
    /// For how many seconds it outlives its connection.
    pub(crate) expiry: u32,
    /// When its connection ended, by [`Hub::now`](super::Hub::now).
    pub(crate) left_at: Option<TimestampMs>,
    pub(crate) will: Option<Box<Will>>,
    /// Sorted by their text.
    pub(crate) subscriptions: Vec<Subscription>,
    pub(crate) queue: Queue,
    /// The subscriptions that have not got all their retained messages yet.
    pub(super) scans: Vec<RetainedScan>,
    pub(crate) receipts: Receipts,
    /// The entries that it had been sent when it left a group, each with the key of that group.
    pub(super) kept: Vec<(Arc<str>, Entry)>,
    /// The members of a shared subscription. The first one has the next turn.
    pub(crate) members: VecDeque<SessionId>,
    /// Whether the journal has a record of it, or is writing one.
    pub(crate) is_stored: bool,
    /// Whether it has changed since then.
    pub(crate) is_dirty: bool,
    /// Whether it waits for a refill.
    pub(super) wants_refill: bool,
    /// The memory of `subscriptions`.
    pub(super) subscription_bytes: usize,
    /// The memory that is reserved for the places where it is behind.
    pub(super) behind_reserve: usize,
    charge: Charge,
}

/// A filter of a session.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Subscription {
    /// The filter as the client has written it, so perhaps with `$share/GROUP/`.
    pub(crate) text: Box<str>,
    pub(crate) options: Options,
    pub(crate) identifier: Option<u32>,
    /// If the session was behind when it subscribed: where the subscription begins in those logs.
    pub(crate) since: Box<[Place]>,
    /// The session of the shared subscription.
    pub(crate) group: Option<SessionId>,
}

/// The message that is published when a connection ends without DISCONNECT.
#[derive(Clone, Debug)]
pub(crate) struct Will {
    pub(crate) topic: Box<str>,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    /// Encoded.
    pub(crate) properties: Box<[u8]>,
    pub(crate) payload: Box<[u8]>,
    /// The commit for which its CONNACK waits. `None` if it comes from the journal.
    pub(crate) saved: Option<Commit>,
}

/// The hub's handle on a connection.
pub(crate) struct Link {
    /// How many unacknowledged messages the client takes.
    pub(crate) window: usize,
    pub(crate) waker: Cell<Option<Waker>>,
    /// Once this is set, the connection must not use its session any more.
    pub(crate) ending: Cell<Option<Ending>>,
}

/// Why a connection ends.
#[derive(Debug)]
pub(crate) enum Ending {
    /// The client has gone.
    Left,
    /// The server ends it for an ordinary reason.
    Dismissed(Reason, &'static str),
    /// The server ends it because something is wrong, and logs that.
    Refused(Reason, Cow<'static, str>),
}

impl Session {
    pub(crate) fn new(key: Arc<str>, token: u64, memory: &Memory) -> Self {
        Self {
            key,
            token,
            link: None,
            expiry: 0,
            left_at: None,
            will: None,
            subscriptions: Vec::new(),
            queue: Queue::new(memory),
            scans: Vec::new(),
            receipts: Receipts::default(),
            kept: Vec::new(),
            members: VecDeque::new(),
            is_stored: false,
            is_dirty: false,
            wants_refill: false,
            subscription_bytes: 0,
            behind_reserve: 0,
            charge: memory.charge(Use::Clients, 0),
        }
    }

    /// The memory of a session without subscriptions.
    pub(super) fn bytes(key: &str, will: Option<&Will>) -> usize {
        let will =
            will.map_or(0, |it| size_of::<Will>() + it.topic.len() + it.properties.len() + it.payload.len());
        size_of::<Self>() + TABLE_BYTES + key.len() + will
    }

    /// Counts its memory after a change.
    pub(crate) fn recount(&mut self) {
        self.charge.set(
            Self::bytes(&self.key, self.will.as_deref())
                + self.subscription_bytes
                + self.behind_reserve
                + self.scans.capacity() * size_of::<RetainedScan>()
                + self.kept.capacity() * size_of::<(Arc<str>, Entry)>()
                + self.receipts.bytes(),
        );
    }

    /// Whether a subscription still waits for retained messages.
    pub(crate) fn has_scans(&self) -> bool {
        !self.scans.is_empty()
    }

    /// Whether its subscriptions and its queue must survive a restart.
    pub(crate) fn is_persistent(&self) -> bool {
        self.expiry > 0
    }

    /// Whether it is a shared subscription. The key of a client has a NUL, and a filter has none.
    pub(crate) fn is_group(&self) -> bool {
        !self.key.contains('\0')
    }

    /// The index of the subscription with this text, or else where it belongs.
    pub(super) fn find(&self, text: &str) -> Result<usize, usize> {
        self.subscriptions.binary_search_by(|subscription| (*subscription.text).cmp(text))
    }

    /// The indexes of its shared subscriptions.
    pub(super) fn shared(&self) -> Range<usize> {
        let (Ok(first) | Err(first)) = self.find(SHARED);
        first..first + self.subscriptions[first..].partition_point(|it| it.text.starts_with(SHARED))
    }

    /// The sessions of its shared subscriptions.
    pub(crate) fn groups(&self) -> impl Iterator<Item = SessionId> {
        self.subscriptions[self.shared()].iter().filter_map(|subscription| subscription.group)
    }

    pub(super) fn wake(&self) {
        self.link.iter().for_each(|link| link.wake());
    }
}

impl Subscription {
    /// `places` is the length of `since`.
    pub(super) fn bytes(text: &str, places: usize) -> usize {
        SUBSCRIPTION_BYTES
            + places * size_of::<Place>()
            + 2 * text.len()
            + LEVEL_BYTES * text.split('/').count()
    }
}

impl Will {
    pub(crate) fn message(&self) -> Publish<'_> {
        let properties = Properties::of_will(&self.properties).unwrap_or_default();
        Publish {
            topic: &self.topic,
            qos: self.qos,
            retain: self.retain,
            id: 0,
            properties,
            payload: &self.payload,
        }
    }

    /// Whether the client may have received the CONNACK that accepts this will.
    pub(crate) fn is_promised(&self) -> bool {
        self.saved.as_ref().is_none_or(|commit| commit.outcome() != Some(false))
    }

    /// In seconds.
    pub(super) fn delay(&self) -> u32 {
        self.message().properties.will_delay
    }
}

impl Link {
    pub(crate) fn new(window: usize) -> Rc<Self> {
        Rc::new(Self { window, waker: Cell::default(), ending: Cell::default() })
    }

    pub(crate) fn wake(&self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Makes the connection end.
    pub(crate) fn dismiss(&self, reason: Reason, why: &'static str) {
        self.ending.set(Some(Ending::Dismissed(reason, why)));
        self.wake();
    }
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Link").field("window", &self.window).finish_non_exhaustive()
    }
}

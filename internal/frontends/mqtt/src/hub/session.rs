//! A session, its subscriptions, and the link to its connection.

use std::{
    borrow::Cow, cell::Cell, collections::VecDeque, net::IpAddr, ops::Range, rc::Rc, sync::Arc, task::Waker,
};

use ottla_engine::diagnostics::metrics::Connection;
use ottla_mqtt_protocol::{Options, Properties, Publish, QoS, Reason, names::SHARED};
use ottla_records::TimestampMs;
use tokio::time::Instant;

use super::{Entry, Queue, Receipts, queue::SessionId};
use crate::{
    backlog::{Backlog, Positions},
    commit::Commit,
    memory::{Charge, Counted, Memory, Use},
    record::Location,
};

/// The memory of a subscription besides its text, and of a level of its filter in the tree.
const SUBSCRIPTION_BYTES: usize = 208;
const LEVEL_BYTES: usize = 144;
/// The journal saves this many subscriptions together.
const PART_SUBSCRIPTIONS: u32 = 16;
/// The parts from this one on have the subscriptions that have ended.
pub(crate) const FIRST_ENDED_PART: u32 = 1 << 28;
/// The memory of a session in the hub's tables, besides its own.
const TABLE_BYTES: usize = 112;

/// The user and the client id in the key of a session.
pub(crate) fn split_key(key: &str) -> (&str, &str) {
    key.split_once('\0').unwrap_or_default()
}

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
    /// Sorted by their text. This includes those that have ended, but still have messages to deliver.
    pub(crate) subscriptions: Vec<Subscription>,
    /// Whether any of them may have ended.
    pub(super) may_have_ended: bool,
    /// The number for its next subscription.
    pub(super) next_number: u32,
    /// The parts of its subscriptions that differ from those in the journal. A part can occur more than once.
    pub(crate) changed_parts: Vec<u32>,
    /// Whether the journal has its subscriptions in parts, or is writing them.
    pub(crate) has_stored_parts: bool,
    /// Whether a subscription is new or has changed since the last durable save.
    pub(crate) has_unsaved_subscription: bool,
    pub(crate) queue: Queue,
    /// The subscriptions that have not got all their retained messages yet.
    pub(super) scans: Option<Box<Scans>>,
    pub(crate) receipts: Receipts,
    /// The entries that it had been sent when it left a group, each with the key of that group.
    pub(super) kept: Vec<(Arc<str>, Entry)>,
    /// The entries that its groups took back when its connection ended, with their packet ids. If no other member takes them,
    /// the client gets them again under those ids.
    pub(crate) returned: Box<[(Location, u16)]>,
    /// The members of a shared subscription that are in memory. The first one has the next turn.
    pub(crate) members: VecDeque<SessionId>,
    pub(super) parked_members: u32,
    /// How many of the parked members have unsubscribed.
    pub(super) parked_ended: u32,
    /// Whether the journal has a record of it, or is writing one.
    pub(crate) is_stored: bool,
    /// Whether it has changed since then.
    pub(crate) is_dirty: bool,
    /// Whether it waits for a refill.
    pub(super) wants_refill: bool,
    /// The memory of `subscriptions`.
    pub(super) subscription_bytes: u32,
    /// The memory that their filters would take in the tree if they shared no level.
    pub(super) filter_bytes: u32,
    /// The memory that is reserved for the first span of its backlog in each log.
    pub(super) behind_reserve: u32,
    charge: Charge,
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
    pub(crate) owner: WillOwner,
}

/// The client of a will. Its permission is checked again when the will is due.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct WillOwner {
    /// The key of its session.
    pub(crate) key: Arc<str>,
    /// `None` if a version before 0.6.0 has saved the will.
    pub(crate) address: Option<IpAddr>,
    /// Whether it has logged in with a password.
    pub(crate) has_password: bool,
}

/// The hub's handle on a connection.
pub(crate) struct Link {
    /// How many unacknowledged messages the client takes.
    pub(crate) window: usize,
    pub(crate) waker: Cell<Option<Waker>>,
    /// Once this is set, the connection must not use its session any more.
    pub(crate) ending: Cell<Option<Ending>>,
    pub(crate) connection: Arc<Connection>,
    pub(crate) pacing: Cell<Pacing>,
}

/// Whether a quota delays the next message that a client has published.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Pacing {
    #[default]
    Free,
    Delayed,
    /// A new connection is about to replace this one. Until this time, no quota delays it.
    Hurried(Instant),
}

/// Why a connection ends.
#[derive(Debug)]
pub(crate) enum Ending {
    /// The client has sent DISCONNECT.
    Disconnected,
    /// The client has gone without it.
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
            may_have_ended: false,
            queue: Queue::new(memory),
            next_number: 0,
            changed_parts: Vec::new(),
            has_stored_parts: false,
            has_unsaved_subscription: false,
            scans: None,
            returned: Box::default(),
            parked_members: 0,
            parked_ended: 0,
            filter_bytes: 0,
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
                + self.subscription_bytes as usize
                + self.behind_reserve as usize
                + self.scans.as_ref().map_or(0, |scans| scans.bytes())
                + size_of_val(&*self.returned)
                + self.kept.capacity() * size_of::<(Arc<str>, Entry)>()
                + self.receipts.bytes(),
        );
    }

    /// Its user and its client id.
    pub(crate) fn names(&self) -> (&str, &str) {
        split_key(&self.key)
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
    pub(crate) fn find(&self, text: &str) -> Result<usize, usize> {
        self.subscriptions.binary_search_by(|subscription| (*subscription.text).cmp(text))
    }

    /// The subscription with this text, unless it has ended.
    pub(crate) fn active(&self, text: &str) -> Option<&Subscription> {
        self.find(text).ok().map(|at| &self.subscriptions[at]).filter(|it| !it.has_ended)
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
    pub(crate) fn new(window: usize, connection: Arc<Connection>) -> Rc<Self> {
        Rc::new(Self {
            window,
            waker: Cell::default(),
            ending: Cell::default(),
            connection,
            pacing: Cell::default(),
        })
    }

    pub(crate) fn is_hurried(&self) -> bool {
        matches!(self.pacing.get(), Pacing::Hurried(until) if Instant::now() < until)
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

/// A filter of a session.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Subscription {
    /// The filter as the client has written it, so perhaps with `$share/GROUP/`.
    pub(crate) text: Rc<str>,
    pub(crate) options: Options,
    pub(crate) identifier: Option<u32>,
    /// Counts the subscriptions of its session, and decides its part in the journal.
    pub(crate) number: u32,
    /// Whether it has yet to get some retained messages.
    pub(crate) is_scanning: bool,
    /// Whether the client has unsubscribed. It then gets only the retained messages and the backlog from before that.
    pub(crate) has_ended: bool,
    pub(crate) history: Option<Box<History>>,
    /// The session of the shared subscription.
    pub(crate) group: Option<SessionId>,
}

/// How a subscription applies to the backlog that its session had when the subscription began, changed or ended.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct History {
    /// It does not apply to the records before these.
    pub(crate) since: Positions,
    /// It had this QoS for the records before these.
    pub(crate) earlier: Option<(QoS, Positions)>,
    /// It had ended at the positions of `earlier`, and began again at these.
    pub(crate) resumed: Option<Positions>,
}

impl History {
    /// For a subscription that begins at these positions.
    pub(crate) fn since(since: Positions) -> Box<Self> {
        Box::new(Self { since, ..Self::default() })
    }
}

impl Subscription {
    pub(crate) fn new(text: &str, options: Options, identifier: Option<u32>) -> Self {
        Self {
            text: text.into(),
            options,
            identifier,
            number: 0,
            is_scanning: false,
            has_ended: false,
            history: None,
            group: None,
        }
    }

    /// How many of these have not ended.
    pub(crate) fn count_active(subscriptions: &[Self]) -> usize {
        subscriptions.iter().filter(|it| !it.has_ended).count()
    }

    pub(crate) fn part(&self) -> u32 {
        self.number / PART_SUBSCRIPTIONS + if self.has_ended { FIRST_ENDED_PART } else { 0 }
    }

    /// Its options for a record of the backlog. `None` if it began later, or had ended.
    pub(super) fn options_at(&self, location: Location) -> Option<Options> {
        let current = (!self.has_ended).then_some(self.options);
        let Some(History { since, earlier, resumed }) = self.history.as_deref() else { return current };
        let current = current.filter(|_| !resumed.as_ref().is_some_and(|it| it.covers(location)));
        let earlier = earlier.as_ref().filter(|(_, until)| until.covers(location));
        let earlier = earlier.map(|(qos, _)| Options { qos: *qos, ..self.options });
        earlier.or(current).filter(|_| !since.covers(location))
    }

    /// Its earlier QoS, if the backlog still has records from that time.
    pub(super) fn earlier_qos(&self, backlog: &Backlog) -> Option<QoS> {
        let History { since, earlier, .. } = self.history.as_deref()?;
        let (qos, until) = earlier.as_ref()?;
        let is_covered = |first: Location| {
            until.covers(Location {
                offset: since.get(first.log).map_or(first.offset, |it| it.max(first.offset)),
                ..first
            })
        };
        backlog.firsts().any(is_covered).then_some(*qos)
    }

    /// Keeps its present QoS for the records of the backlog that come before `now`.
    pub(super) fn keep_qos(&mut self, backlog: &Backlog, now: Positions) {
        let qos = self.earlier_qos(backlog).map_or(self.options.qos, |oldest| oldest.max(self.options.qos));
        let history = self.history.get_or_insert_default();
        history.earlier = Some((qos, now));
        history.resumed = None;
    }

    /// After its end: whether it still has messages to deliver.
    pub(super) fn has_rest(&self, backlog: &Backlog) -> bool {
        self.is_scanning || self.earlier_qos(backlog).is_some_and(|qos| qos != QoS::AtMostOnce)
    }

    /// Its own memory, and the most that its filter can add to the tree.
    pub(super) fn bytes(&self) -> (u32, u32) {
        let history = self.history.as_deref().map_or(0, |History { since, earlier, resumed }| {
            let until = earlier.as_ref().map_or(&[][..], |(_, until)| until.locations());
            let resumed = resumed.as_ref().map_or(&[][..], Positions::locations);
            size_of::<History>() + size_of_val(since.locations()) + size_of_val(until) + size_of_val(resumed)
        });
        let text = self.text.len();
        let levels = self.text.split('/').count();
        ((SUBSCRIPTION_BYTES + text + history) as u32, (LEVEL_BYTES * levels + text) as u32)
    }
}

pub(super) type SharedPositions = Rc<Counted<Positions>>;

/// The subscriptions of a session that have yet to get retained messages, in their order. There is at least one.
#[derive(Debug, Default)]
pub(super) struct Scans {
    /// Each filter, with the follower's position at its SUBSCRIBE.
    pub(super) filters: VecDeque<(Rc<str>, SharedPositions)>,
    /// The topic with which the first one continues.
    pub(super) from: Option<String>,
}

impl Scans {
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.filters.capacity() * size_of::<(Rc<str>, SharedPositions)>()
    }
}

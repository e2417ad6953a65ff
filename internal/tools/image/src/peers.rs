//! Finds the other brokers of a setup through its ZooKeeper, because each of them would have its own topics.
//!
//! All brokers write to one node, and poll it. A broker first writes a greeting. Any other message that it reads later comes from
//! a running broker, so the node of a removed container means nothing. Of two brokers, one that has no data stops, unless
//! the other has none either and is behind it. A broker that still decides is behind one that has decided, and otherwise the later
//! start is behind. A broker that stays warns.
//!
//! Invariant: a new broker listens only after it has decided. It waits for a limited time, because its ZooKeeper may never answer.

use std::{
    convert::Infallible,
    io,
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use ottla_engine::Broker;
use ottla_storage::{Clock, Random, SystemClock, SystemRandom};
use parking_lot::Mutex;

use crate::{
    nodes::SEPARATE_BROKERS,
    stored::Stored,
    zookeeper::{Dialer, Session},
};

const POLL: Duration = Duration::from_millis(100);
/// How many polls a new broker waits for one that has greeted at the same time.
const POLLS_IF_ALONE: u32 = 3;
/// How many polls a new broker waits for the answer of a broker whose message it has found.
const POLLS_FOR_ANSWER: u32 = 20;
/// Precedes the name in a message. Version 0.6.0 takes it for a part of the name.
const UNDECIDED: &str = "(starting) ";
const SERVERS_MAX: usize = 9;
const REMEMBERED_MAX: usize = 100;

/// The result of meeting another broker.
#[derive(Debug)]
pub enum Meeting {
    Warning(String),
    /// The process must end before the report returns. The broker has no records.
    Refusal(String),
}

pub struct Peers {
    servers: Vec<String>,
    path: String,
    name: String,
    rank: Rank,
    /// `None` if the broker had data before this start.
    new_data: Option<Stored>,
    /// A refusal holds this lock, so that a refused broker does not begin to serve.
    stage: Mutex<Stage>,
    has_records: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    search: Mutex<Search>,
    reported: Mutex<Vec<Rank>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Deciding,
    Starting,
    Serving,
    /// The broker never stops for another one, even if its topics are deleted later.
    HasData,
}

/// How far the search for other brokers has come, on the best server.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Search {
    NoServer,
    NameKnown,
    Greeted,
    Finished,
}

impl Search {
    /// How long a new broker waits in all.
    fn patience(self) -> Duration {
        Duration::from_secs(match self {
            // The user may have removed ZooKeeper's service.
            Self::NoServer => 2,
            // Apache's ZooKeeper needs some seconds to start.
            Self::NameKnown => 15,
            Self::Greeted => 20,
            Self::Finished => 0,
        })
    }
}

/// Identifies a process. The lower one started first.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
struct Rank {
    started_ms: i64,
    random: u64,
}

struct Message {
    is_greeting: bool,
    has_data: bool,
    is_deciding: bool,
    rank: Rank,
    name: String,
}

impl Peers {
    /// `connect` has the form of `zookeeper.connect`. Brokers with different paths in it belong to different clusters.
    pub(crate) fn new(connect: &str, name: String, new_data: Option<Stored>) -> Self {
        let (servers, root) = connect.split_once('/').unwrap_or((connect, ""));
        let servers = servers.split(',').map(str::trim).filter(|it| !it.is_empty()).take(SERVERS_MAX);
        let with_port = |server: &str| match server.contains(':') && !server.ends_with(']') {
            true => server.into(),
            false => format!("{server}:2181"),
        };
        let random = SystemRandom::open().map_or(0, |it| it.next_u64());
        Self {
            servers: servers.map(with_port).collect(),
            path: format!("/ottla-brokers:{}", root.trim_end_matches('/').replace('/', ":")),
            name,
            rank: Rank { started_ms: SystemClock::new().wall().0, random },
            stage: Mutex::new(if new_data.is_some() { Stage::Deciding } else { Stage::HasData }),
            new_data,
            has_records: OnceLock::new(),
            search: Mutex::new(Search::NoServer),
            reported: Mutex::default(),
        }
    }

    /// Watches until the process ends. Each server gets a thread, because stand-ins do not share their nodes.
    pub fn watch(self: &Arc<Self>, report: impl Fn(Meeting) + Clone + Send + 'static) {
        for server in self.servers.clone() {
            let peers = self.clone();
            let report = report.clone();
            // The start has warned of other brokers already.
            let _ = thread::Builder::new().name("zookeeper".into()).spawn(move || {
                // The name `localhost` always exists, so it is no sign of a server.
                let found =
                    if server.starts_with("localhost:") { Search::NoServer } else { Search::NameKnown };
                let mut dialer = Dialer::new(&server);
                loop {
                    let mut session = dialer.next_session(|| peers.reach(found));
                    if let Ok(polls) = peers.greet(&mut session) {
                        dialer = Dialer::new(&server);
                        let _ = peers.listen(&mut session, polls, &report);
                        thread::park_timeout(POLL);
                    }
                }
            });
        }
    }

    /// Waits until no other broker has objected. Call it after [`watch`](Self::watch), and before the broker listens.
    pub fn decide(&self) {
        if self.new_data.is_none() {
            return;
        }
        let mut waited = Duration::ZERO;
        while waited < self.search.lock().patience() {
            thread::park_timeout(POLL);
            waited += POLL;
        }
        *self.stage.lock() = Stage::Starting;
    }

    /// Call it before the broker accepts a client, and [`serves`](Self::serves) as soon as possible afterwards.
    pub fn before_serving(&self) {
        if self.new_data.is_some() {
            *self.stage.lock() = Stage::Serving;
        }
    }

    pub fn serves(&self, broker: &Arc<Broker>) {
        let broker = Arc::downgrade(broker);
        self.count_records_with(move || broker.upgrade().is_none_or(|it| has_records(&it)));
    }

    pub(crate) fn count_records_with(&self, has_records: impl Fn() -> bool + Send + Sync + 'static) {
        self.has_records.get_or_init(|| Box::new(has_records));
    }

    fn reach(&self, reached: Search) {
        let mut search = self.search.lock();
        *search = reached.max(*search);
    }

    /// Returns the number of polls after which the search is finished.
    fn greet(&self, session: &mut Session) -> io::Result<u32> {
        let expects_answer = session.read(&self.path)?.is_some_and(|data| self.parse_other(&data).is_some());
        let has_data = self.has_data(&mut self.stage.lock());
        self.write(session, true, has_data)?;
        self.reach(Search::Greeted);
        Ok(if expects_answer { POLLS_FOR_ANSWER } else { POLLS_IF_ALONE })
    }

    fn listen(
        &self,
        session: &mut Session,
        mut polls: u32,
        report: &dyn Fn(Meeting),
    ) -> io::Result<Infallible> {
        loop {
            match polls.checked_sub(1) {
                Some(fewer) => polls = fewer,
                None => self.reach(Search::Finished),
            }
            thread::park_timeout(POLL);
            match session.read(&self.path)?.map(|data| self.parse_other(&data)) {
                // The node has ended with the session that created it, and may have had an unread message.
                None => polls = self.greet(session)?.max(polls),
                Some(None) => {}
                Some(Some(other)) => {
                    let has_data = self.meet(&other, report);
                    // Two brokers that both stay must not answer each other for ever.
                    if other.is_greeting || !(has_data && other.has_data) {
                        self.write(session, false, has_data)?;
                    }
                }
            }
        }
    }

    /// Returns whether this broker has data.
    fn meet(&self, other: &Message, report: &dyn Fn(Meeting)) -> bool {
        let text = format!("{} uses the same ZooKeeper. {SEPARATE_BROKERS}", other.name.escape_debug());
        let mut stage = self.stage.lock();
        if let Some(stored) = &self.new_data
            && !self.has_data(&mut stage)
            && (other.has_data || (other.is_deciding, other.rank) < (*stage == Stage::Deciding, self.rank))
        {
            // Without the mark, the next start only warns.
            let _ = stored.set_unused(true);
            // The first record can arrive while the mark waits for the disk.
            if !self.has_data(&mut stage) {
                report(Meeting::Refusal(text));
                return false;
            }
            let _ = stored.set_unused(false);
        }
        let has_data = *stage == Stage::HasData;
        drop(stage);
        let mut reported = self.reported.lock();
        if !reported.contains(&other.rank) {
            reported.truncate(REMEMBERED_MAX);
            reported.insert(0, other.rank);
            report(Meeting::Warning(text));
        }
        has_data
    }

    fn has_data(&self, stage: &mut Stage) -> bool {
        if *stage == Stage::Serving && self.has_records.wait()() {
            *stage = Stage::HasData;
        }
        *stage == Stage::HasData
    }

    fn write(&self, session: &mut Session, is_greeting: bool, has_data: bool) -> io::Result<()> {
        let Rank { started_ms, random } = self.rank;
        let mark = if *self.stage.lock() == Stage::Deciding { UNDECIDED } else { "" };
        let text = format!("{is_greeting} {has_data} {started_ms} {random} {mark}{}", self.name);
        session.write(&self.path, text.as_bytes())
    }

    /// `None` for this broker's own message, and for any other text.
    fn parse_other(&self, data: &[u8]) -> Option<Message> {
        let mut words = str::from_utf8(data).ok()?.splitn(5, ' ');
        let is_greeting = words.next()?.parse().ok()?;
        let has_data = words.next()?.parse().ok()?;
        let rank = Rank { started_ms: words.next()?.parse().ok()?, random: words.next()?.parse().ok()? };
        let name = words.next()?;
        let is_deciding = name.starts_with(UNDECIDED);
        let message = Message {
            is_greeting,
            has_data,
            is_deciding,
            rank,
            name: name.trim_start_matches(UNDECIDED).into(),
        };
        (message.rank != self.rank).then_some(message)
    }
}

fn has_records(broker: &Broker) -> bool {
    let topics = broker.topics();
    let mut logs = topics.all().filter(|topic| !topic.is_internal).flat_map(|topic| &topic.partitions);
    logs.any(|log| log.bounds().high_watermark.0 > 0)
}

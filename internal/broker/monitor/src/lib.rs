//! Watches a broker, and tells the operator what is wrong. It changes nothing that a client sees.
//!
//! | module | contents |
//! |---|---|
//! | `answers` | the answers of other brokers, with their gaps |
//! | `probes` | whether the broker serves clients |
//! | `lag` | snapshots of the consumer lag, for this broker and for its cluster |
//! | `history` | samples the counters, and keeps the plots |
//! | `metrics` | the metrics and the memory report |
//! | `findings` | what the console says needs attention |
//! | `alerts` | what the operator hears of conditions |
//!
//! Architecture invariants: every broker has a [`Monitor`], which stays on one thread. It shares the thread of HTTP if there is one.
//! It checks no user: its caller does, and says which names are [visible](Visible).

mod alerts;
mod answers;
mod findings;
mod history;
mod lag;
mod metrics;
mod probes;

use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

pub use alerts::{
    AlertConfig, Alerts, Change, Report, SentAlerts, StopCause, check_alert_urls, fault_of_ignored,
};
pub use answers::{Answers, Missing, PEER_TIMEOUT, other_nodes};
pub use findings::BrokerFindings;
pub use history::{
    plots::Plots,
    process::{files_max, open_files},
    rates::Rates,
    tracks::Span,
    trends::Subject,
};
use history::{sampler, samples::History, trends::Trends};
pub use lag::{Extent, Lag, LagSnapshot, Others, Share, Survey, Surveys, known_bounds, led_bounds};
pub use metrics::{METRICS_CONTENT_TYPE, Streamed, waiting_kind};
use ottla_engine::{Broker, groups::Groups, rules::ResourceKind};
use tokio::task::spawn_local;

/// Tells whether the user may describe a resource.
pub type Visible<'a> = &'a dyn Fn(ResourceKind, &str) -> bool;

/// Questions that have been sent.
pub type Asking<T> = Pin<Box<dyn Future<Output = Answers<T>>>>;

/// Why the broker cannot answer now, in words for people.
pub struct Unavailable(pub String);

/// Asks the other brokers of a cluster. Each method sends its questions before it returns.
pub trait Peers {
    /// Each answers with [`Share::of`].
    fn survey(&self, broker: &Broker) -> Asking<Share>;

    /// Each answers with [`Monitor::answer_sender`].
    fn alerts(&self, broker: &Broker, sent: &SentAlerts, timeout: Duration) -> Asking<(Report, SentAlerts)>;

    /// Each of `nodes` answers with the queues that have HTTP workers there.
    fn http_workers(&self, broker: &Broker, nodes: &[i32], queues: &[Arc<str>]) -> Asking<Vec<Arc<str>>>;
}

/// The state that the reports and the alerts of a running broker share. Its tasks end when it is dropped.
pub struct Monitor {
    broker: Arc<Broker>,
    groups: Groups,
    /// `None` without HTTP. Then the broker is in no cluster, and nobody can ask for plots.
    peers: Option<&'static dyn Peers>,
    alerts: Rc<Alerts>,
    /// On this broker's partitions.
    pub lag: Lag,
    pub surveys: Surveys,
    pub rates: Rates,
    history: RefCell<History>,
    trends: RefCell<Trends>,
    /// When a broker last left the cluster.
    broker_left: Cell<Option<i64>>,
    scrapes: metrics::Scrapes,
}

impl Monitor {
    /// Call it in a `LocalSet`.
    pub fn start(
        broker: Arc<Broker>,
        groups: Groups,
        alerts: Rc<Alerts>,
        peers: Option<&'static dyn Peers>,
    ) -> Rc<Self> {
        let monitor = Rc::new(Self {
            lag: Lag::new(broker.clone(), groups.clone()),
            surveys: Surveys::new(Lag::new(broker.clone(), groups.clone())),
            broker,
            groups,
            peers,
            alerts,
            rates: Rates::default(),
            history: RefCell::default(),
            trends: RefCell::default(),
            broker_left: Cell::default(),
            scrapes: metrics::Scrapes::default(),
        });
        spawn_local(sampler::sample(Rc::downgrade(&monitor)));
        let views = monitor.broker.ownership().peers().changes();
        spawn_local(sampler::note_departures(Rc::downgrade(&monitor), views));
        alerts::start(&monitor);
        monitor
    }

    fn ask<T: Default + 'static>(&self, question: impl FnOnce(&dyn Peers) -> Asking<T>) -> Asking<T> {
        self.peers.map_or_else(|| Box::pin(async { Answers::default() }) as _, question)
    }
}

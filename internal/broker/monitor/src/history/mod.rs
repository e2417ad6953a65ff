//! The figures that reports keep between requests.
//!
//! | module | contents |
//! |---|---|
//! | `gauges`, `process` | read the counters of the broker and of its process |
//! | `rates`, `history` | what the sampler keeps |
//! | `trends`, `tracks` | the history of each topic and group, and the table that limits its memory |
//! | `plots` | joins the histories of all brokers |
//! | `lag_series`, `requests` | the metrics that depend on earlier scrapes |
//! | `exposition` | Prometheus's format |

pub(crate) mod exposition;
pub(crate) mod gauges;
pub(crate) mod history;
pub(crate) mod lag_series;
pub(crate) mod plots;
pub(crate) mod process;
pub(crate) mod rates;
pub(crate) mod requests;
pub(crate) mod tracks;
pub(crate) mod trends;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

use ottla_engine::rules::ResourceKind;
use tokio::sync::Mutex;

use self::{history::History, lag_series::LagSeries, trends::Trends};

/// The state between scrapes.
#[derive(Default)]
pub(crate) struct Exporters {
    pub(crate) recent_requests: RefCell<requests::RecentRequests>,
    /// The listeners that have had a connection at a scrape. Their series stay when the last one closes.
    pub(crate) listeners: RefCell<BTreeSet<Box<str>>>,
    /// Held while a scrape reads offsets, because those of the current group are not counted against the budget yet.
    pub(crate) reading_commits: Mutex<()>,
}

/// The state of the reports between requests.
#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) history: RefCell<History>,
    pub(crate) trends: RefCell<Trends>,
    pub(crate) lag_series: RefCell<LagSeries>,
    pub(crate) uncommitted_series: RefCell<LagSeries>,
    pub(crate) exporters: Exporters,
    /// When a broker last left the cluster.
    pub(crate) broker_left: Cell<Option<i64>>,
}

/// Tells whether the user may describe a resource.
pub(crate) type Visible<'a> = &'a dyn Fn(ResourceKind, &str) -> bool;

//! The figures that the monitor samples and keeps.
//!
//! | module | contents |
//! |---|---|
//! | `gauges`, `process` | read the counters of the broker and of its process |
//! | `sampler` | reads them each second, and sleeps while the broker is idle |
//! | `rates`, `samples` | the current rates, and the history of the whole broker |
//! | `trends`, `tracks` | the history of each topic and group, and the table that limits its memory |
//! | `growth` | how long the free space of the disk lasts |
//! | `plots` | joins the histories of all brokers |

pub(crate) mod gauges;
pub(crate) mod growth;
pub(crate) mod plots;
pub(crate) mod process;
pub(crate) mod rates;
pub(crate) mod sampler;
pub(crate) mod samples;
pub(crate) mod tracks;
pub(crate) mod trends;

use self::{plots::Plots, tracks::Span, trends::Subject};
use crate::Monitor;

impl Monitor {
    /// This broker's history of a topic or a group, or else that of the whole broker.
    pub async fn plots(&self, subject: Option<&Subject<'_>>, span: Span) -> Plots {
        let lag = self.lag.for_report().await;
        let clock = &**self.broker.clock();
        let plots = if let Some(subject) = subject {
            self.trends.borrow_mut().report(subject, span, &self.broker.topics(), lag.as_deref(), clock)
        } else {
            let lag_incomplete = lag.is_none_or(|it| it.is_incomplete || it.uncommitted().next().is_some());
            Plots { lag_incomplete, ..self.history.borrow_mut().report(span, clock) }
        };
        Plots { broker_left: self.broker_left.get(), ..plots }
    }
}

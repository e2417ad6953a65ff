//! Tells the operator when a condition begins or ends. `alerting` has the tasks that use these parts.
//!
//! | module | contents |
//! |---|---|
//! | `config` | the settings, and the receivers |
//! | `finding` | the faults that each broker reports |
//! | `ledger`, `file` | what the operator has heard, and what is due; its copy on the disk |
//! | `message` | the formats |
//! | `state` | which broker of a cluster sends |

mod config;
mod file;
mod finding;
mod ledger;
mod message;
mod state;

pub use self::config::AlertConfig;
pub(crate) use self::{
    config::{HEARTBEAT_URL, Receiver, Refusal, URL, accepted},
    file::LedgerFile,
    finding::{Finding, Report},
    ledger::{Change, Ledger},
    state::Alerts,
};

//! Tells the operator when a condition begins or ends. `alerting` has the tasks that use these parts.
//!
//! | module | contents |
//! |---|---|
//! | `config`, `ignored` | the settings; the entries of `alert.ignore` |
//! | `finding` | the faults that each broker reports |
//! | `ends` | whether a fault is gone when its case has disappeared |
//! | `ledger`, `file` | what the operator has heard, and what is due; its copy on the disk |
//! | `message`, `receiver` | the formats; the calls of a URL |
//! | `state` | which broker of a cluster sends |

mod config;
mod ends;
mod file;
mod finding;
mod ignored;
mod ledger;
mod message;
mod receiver;
mod state;

pub use self::{
    config::{AlertConfig, check_alert_urls},
    ignored::fault_of_ignored,
};
pub(crate) use self::{
    config::{HEARTBEAT_URL, URL},
    ends::continues_faults,
    file::LedgerFile,
    finding::{Finding, Report},
    ledger::{Change, Ledger},
    receiver::{Receiver, Refusal},
    state::Alerts,
};

//! Counters and log lines for the operator.
//!
//! | module | contents |
//! |---|---|
//! | `metrics` | the counters of requests, connections and threads |
//! | `log_levels` | the levels of the broker's log |
//! | `limited_log` | log lines that clients could repeat endlessly |
//! | `suggested_commands` | the commands that the broker's advice contains |

pub(crate) mod limited_log;
pub(crate) mod log_levels;
pub mod metrics;
pub mod suggested_commands;

pub use self::{
    limited_log::{Notices, quoted},
    log_levels::{AUDIT, LogLevel, LogLevels},
};

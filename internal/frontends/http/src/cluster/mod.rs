//! Lets any broker answer for its whole cluster. A broker that runs alone takes the same paths, and finds nobody to ask.
//!
//! | module | contents |
//! |---|---|
//! | `owners` | which broker serves a partition or a group |
//! | `calls` | asks the other brokers, also for the monitor |
//! | `defaults` | each broker's defaults for retention |
//! | `leaders` | the current figures of some partitions |
//!
//! Invariants: only a client's request or the sender of alerts causes calls, and `/metrics` causes none. A request is passed on at
//! most once. A sum with an unknown part is `null`.

pub(crate) mod calls;
pub(crate) mod defaults;
pub(crate) mod leaders;
pub(crate) mod owners;

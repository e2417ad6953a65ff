//! Lets any broker answer for its whole cluster. A broker that runs alone takes the same paths, and finds nobody to ask.
//!
//! | module | contents |
//! |---|---|
//! | `peers` | the other brokers, and what they lead |
//! | `calls` | asks them |
//! | `leaders` | the current figures of some partitions |
//! | `survey` | the cached figures of all partitions and groups, for lists |
//!
//! Invariants: only a client's request or the sender of alerts causes calls, and `/metrics` causes none. A request is passed on at
//! most once. A sum with an unknown part is `null`.

pub(crate) mod calls;
pub(crate) mod leaders;
pub(crate) mod peers;
pub(crate) mod survey;

pub(crate) use self::calls::{Answers, PATIENCE, other_nodes};

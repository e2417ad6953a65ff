//! Lets any broker answer for its whole cluster. A broker that runs alone takes the same paths, and finds nobody to ask.
//!
//! | module | contents |
//! |---|---|
//! | `calls`, `serve` | asks other brokers, and answers them |
//! | `missing` | the gaps in an answer |
//! | `forward` | passes a client's request to the broker that must answer it, or to all that have a part of the answer |
//! | `leaders` | the current figures of some partitions |
//! | `survey` | the cached figures of all partitions and groups, for lists |
//!
//! Invariants: only a client's request causes calls, and `/metrics` causes none. A request is passed on at most once. A sum with an
//! unknown part is `null`.

mod calls;
pub(crate) mod forward;
pub(crate) mod leaders;
mod missing;
mod serve;
pub(crate) mod survey;

pub(crate) use self::{
    calls::{Answers, PATIENCE, other_nodes},
    missing::Missing,
    serve::serve,
};

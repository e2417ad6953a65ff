//! The network faults of `ottla serve --temporary --faults`. Clients connect to a [`Port`], which relays their bytes to the broker.
//! So the broker itself has no code for these faults, and its address survives a restart.
//!
//! | module | contents |
//! |---|---|
//! | `port` | an address that can close, open again and freeze |
//! | `relay` | one connection of a Kafka client: its frames, and the order of its answers |
//! | `rule`, `rules` | what a test asks for; the rules in force, and the choice of one for a request |
//! | `offline` | the partitions that have no leader after a kill without takeover |
//! | `plan` | what happens to one request, and to its answer |
//! | `refusals` | the responses with which rules refuse requests |
//!
//! The tests are those of `ottla-server`, in `temporary/tests/`.

mod offline;
mod plan;
mod port;
mod refusals;
mod relay;
mod rule;
mod rules;

pub use port::{Port, Upstream, balance};
pub use rule::{InvalidRule, Rule};
pub use rules::{KafkaBroker, RuleState, Rules};

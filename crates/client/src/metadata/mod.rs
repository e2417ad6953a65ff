//! The metadata of the cluster, and the task that refreshes it.
//!
//! | module | contents |
//! |---|---|
//! | `cluster` | a snapshot: brokers, controller, and the leaders of the topics in use |
//! | `round` | one round of requests, until a broker responds |
//! | `task` | the task that refreshes the snapshot |

pub(crate) mod cluster;
mod round;
pub(crate) mod task;

//! The tasks of an operator that need several parts of the [`Broker`](crate::Broker).
//!
//! | module | contents |
//! |---|---|
//! | `queues` | purges and deletes queues, and plans the handling of their dead letters |
//! | `undelete` | the calls of `ottla storage undelete` |

pub mod queues;
pub mod undelete;

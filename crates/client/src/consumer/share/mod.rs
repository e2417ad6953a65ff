//! A member of a share group (KIP-932). Its driver runs the heartbeats, the routing and one session for each leader.
//!
//! | module | contents |
//! |---|---|
//! | `reader` | [`ShareConsumer`] |
//! | `record` | [`ShareRecord`] |
//! | `acquired` | finding the member's records in the batches of a response |
//! | `ledger` | the state that reader, records and driver share |
//! | `member` | the driver: heartbeats, and finding the leaders of the assigned partitions |
//! | `session` | the requests to one leader |
//! | `slots` | the limit of unfinished records |

mod acquired;
mod ledger;
mod member;
mod reader;
mod record;
mod session;
mod slots;

pub use reader::ShareConsumer;
pub use record::ShareRecord;

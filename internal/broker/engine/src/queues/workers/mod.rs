//! Workers without a session, such as those of HTTP. Any broker serves them, and they share their groups with Kafka's clients.
//!
//! | module | contents |
//! |---|---|
//! | `dispatch` | [`Workers`]: keeps the waiting workers, and asks the leaders for their jobs |
//! | `leader` | takes and settles the jobs of the partitions that this broker leads |
//! | `calls` | the messages between those two, also across brokers |
//! | `group_topics` | finds the topics of a group, for workers that name none |
//! | `receipt` | names one delivery of one job |
//!
//! All of this runs on the thread of the protocol, which checks the permissions.

mod calls;
mod dispatch;
mod group_topics;
mod leader;
mod receipt;

pub use self::{
    calls::{Job, LeaderAnswer, LeaderCall, Verdict, WorkError},
    dispatch::{AskPeer, Received, Workers},
    leader::Render,
    receipt::Receipt,
};

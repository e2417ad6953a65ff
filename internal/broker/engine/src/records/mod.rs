//! The one way to write records, and the one way to open stored ones.
//!
//! [`RecordWriter::prepare`] turns a batch into a [`PreparedBatch`], and a [`BatchAppender`] appends only those.
//!
//! | module | contents |
//! |---|---|
//! | `origin` | the table of checks for each origin |
//! | `writer` | checks a batch, and decides whether it needs a worker |
//! | `convert` | the worker's job: old formats, the topic's codec, schemas and the size of each record |
//! | `schemas` | validates records, and connects the schema registry |
//! | `partitioner` | chooses the partition for a key |
//! | `topic_keys` | remembers where topics have their keys |
//! | `appender` | admits a batch to its transaction, and hands it to the storage |
//! | `error` | the reasons for a refusal |
//! | `reader`, `page` | [`RecordReader`], and its requests and results |
//! | `log_watch` | waits for new records |
//! | `foreign_logs` | keeps the partitions of other brokers readable |
//! | `follower_reads` | tells a leader about the clients that read its log at a follower |

mod appender;
mod convert;
mod error;
pub(crate) mod follower_reads;
mod foreign_logs;
pub(crate) mod log_watch;
mod origin;
mod page;
mod partitioner;
mod reader;
pub mod schemas;
mod topic_keys;
mod writer;

pub use appender::{BatchAppender, Reach};
pub use error::WriteError;
pub use foreign_logs::Followed;
pub use log_watch::{Advances, Watch, Watcher};
pub use origin::Origin;
pub use page::{Page, PageRequest, Unreadable};
pub use partitioner::partition_for;
pub use reader::RecordReader;
pub(crate) use reader::page_bytes;
pub use topic_keys::{CountedIndex, TopicKeys};
pub use writer::{PreparedBatch, RecordWriter};

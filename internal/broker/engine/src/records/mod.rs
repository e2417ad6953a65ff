//! The one way to write records, and the one way to open stored ones.
//!
//! [`RecordWriter::prepare`] turns a batch into a [`PreparedBatch`], and a [`BatchAppender`] appends only those.
//!
//! | module | contents |
//! |---|---|
//! | `origin` | the table of checks for each origin |
//! | `writer` | checks a batch, and decides whether it needs a worker |
//! | `convert` | the worker's job: old formats, the topic's codec, schemas and the size of each record |
//! | `appender` | admits a batch to its transaction, and hands it to the storage |
//! | `error` | the reasons for a refusal |
//! | `reader`, `page` | [`RecordReader`], and its requests and results |

mod appender;
mod convert;
mod error;
mod origin;
mod page;
mod reader;
mod writer;

pub use appender::{BatchAppender, Reach};
pub use error::WriteError;
pub use origin::Origin;
pub use page::{Page, PageRequest, Unreadable};
pub use reader::RecordReader;
pub(crate) use reader::page_bytes;
pub use writer::{PreparedBatch, RecordWriter};

//! Storage that several brokers share: records in a bucket or in Postgres, and everything else in Postgres.
//! `docs/internals/cluster.md` explains the design.
//!
//! | module | contents |
//! |---|---|
//! | `storage`, `cluster` | [`ClusterStorage`]: the traits that the engine uses |
//! | `parts`, `tasks` | builds the parts below, and runs their tasks |
//! | `state` | shards, logs and pending batches in memory; their transitions and invariants; the lock order |
//! | `membership` | incarnations, heartbeats, fencing, and the movement of shards |
//! | `write` | from an append to its acknowledgement; the markers of transactions |
//! | `read` | reads and searches, also in the logs of other brokers |
//! | `upkeep` | merging, compaction, retention, and the deletion of objects |
//! | `offline` | [`check`](check()), [`Repair`], [`Stranded`], [`Import`] and [`examine_bucket`], which need no broker |
//! | `incarnation`, `status`, `assignment` | one membership, the broker's view and stop, and who should own each shard |
//! | `bucket`, `cache`, `runs` | calls to the bucket, their bytes in memory, and the places of runs |
//! | `mark`, `identity` | the object and the row that tell copies of the database apart |
//! | `peers` | calls between brokers |
//! | [`meta`], [`objects`] | the two traits that carry all I/O of logs and membership |
//! | `postgres` | their implementations in the database, and the stores of topics, groups and users |
//! | [`format`](mod@format) | the bytes of objects and of a log's state |
//! | [`database_errors`], `conditions` | the meaning of a failed call, and the faults that it reports |
//!
//! Invariants:
//! - A batch is acknowledged only when its bytes are durable and a row names them (`write/commit.rs`).
//! - An object is deleted only when no row has named it for the deletion delay (`upkeep/deletion.rs`).
//! - A broker writes only while its row in the table `broker` exists. No clock takes part in that.
//! - A call to Postgres whose outcome is unknown ends the broker's incarnation. The next incarnation fences it and reads everything again
//!   (`state/forget.rs`).

mod assignment;
mod bucket;
mod cache;
mod candidates;
mod cluster;
mod conditions;
pub mod database_errors;
pub mod format;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod identity;
mod incarnation;
mod mark;
mod membership;
pub mod meta;
pub mod objects;
mod offline;
mod options;
mod parts;
mod peers;
mod postgres;
mod read;
mod rope;
mod runs;
mod state;
mod status;
mod storage;
mod tasks;
mod upkeep;
mod write;

pub use membership::JoinError;
pub use offline::{
    check::{CheckReport, check},
    examine::{BucketFacts, examine_bucket},
    import::{Import, ImportedLog},
    import_check::check_import,
    repair::{Loss, Repair, RepairError},
    stranded::{Stranded, StrandedError},
};
pub use options::{Environment, Options, Spawn, StateStores};
pub use ottla_storage_objects::{S3, S3Error, S3Options, open_bucket};
pub use postgres::{
    Blobs, Move, OffsetLimits, Postgres, PostgresUrlError, ServerFacts,
    activity::{ConnectionUse, HeldSnapshot, ServerActivity},
    import::{EarlierRun, Identity, ImportError},
};
pub use read::ClusterLog;
pub use storage::{ClusterAppender, ClusterStorage};

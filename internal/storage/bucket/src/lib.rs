//! The copy of one broker's data directory in a bucket. `docs/internals/bucket.md` explains the design.
//!
//! | module | contents |
//! |---|---|
//! | `open` | [`open()`], which the server calls |
//! | `bucket` | [`Bucket`]: blocking calls, with checksums and time limits |
//! | [`claims`] | which data directory may write to the bucket |
//! | [`cuts`] | the format of cuts and bases |
//! | [`pieces`] | uploads the files of a base |
//! | `copier` | the threads that cut, take bases, and delete the expired history |
//! | `failover` | the lease and the start of a broker that another machine may replace |
//! | `folder_space` | warns before the disk of a folder is full |
//! | [`moved`] | keeps a broker from starting after its move into a cluster |
//! | `was_encrypted` | keeps a backup in clear text from following an encrypted one by mistake |
//! | `source` | reads remote files for the storage |
//! | [`restore`] | makes a data directory from the bucket, and checks the copy |

mod bucket;
pub mod claims;
mod copier;
pub mod cuts;
mod failover;
mod folder_space;
pub mod moved;
mod open;
mod open_error;
pub mod pieces;
pub mod restore;
mod source;
mod was_encrypted;

pub use bucket::{
    BLOCK_BYTES, Bucket, BucketError, BucketOptions, Chunk, Downloads, Listing, Pending, Uploads,
};
pub use copier::{Copier, CopyOptions, KeyFile};
pub use failover::{Awaited, Wait};
pub use open::open;
pub use open_error::OpenError;
pub use was_encrypted::was_encrypted;

//! The work on topics and their partitions, except for [writing records](crate::records). [`Topic`](crate::Topic) itself is in `metadata`.
//!
//! | module | contents |
//! |---|---|
//! | `catalog` | creates, alters and deletes topics, and publishes their snapshots |
//! | `read` | reads a partition, and decides which records a consumer sees |
//! | `record_deletion` | deletes records for a client, also from the view of an ordered topic |
//! | `restore_points` | closes a topic, and has the backup copy its records before a deletion |
//! | `deletion_log` | logs the deletions that somebody has asked for |
//! | `next_deletion` | predicts which records the next retention check would delete |
//! | `losses` | counts and reports the records that groups lose unread |
//! | `restore_gaps` | the offsets that the logs skip after a restore |
//! | `refused_records` | counts the records that each topic refuses |
//! | `waiting_records` | the limit for scheduled records and dead letters, and their cancellation with their topics |

pub(crate) mod catalog;
pub(crate) mod deletion_log;
pub(crate) mod losses;
pub mod next_deletion;
pub mod read;
pub(crate) mod record_deletion;
pub(crate) mod refused_records;
pub(crate) mod restore_gaps;
pub(crate) mod restore_points;
pub(crate) mod waiting_records;

pub(crate) use self::waiting_records::WaitingRecords;
pub use self::{
    catalog::{
        AddPartitionsError, AlterError, Catalog, CreateError, DeleteError, TopicOutcome, TopicRequest,
    },
    deletion_log::Requester,
    record_deletion::{Trim, TrimFailure},
    refused_records::{Refused, RefusedFor, RefusedRecords, without_record},
    restore_gaps::LossyRestore,
    restore_points::NoRestorePoint,
};

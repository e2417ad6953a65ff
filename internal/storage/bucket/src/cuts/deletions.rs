//! The lists of deleted topics. A cut that follows a deletion has such a list, so that nobody must search the moments.

use std::{cmp::Reverse, collections::HashSet, fmt::Write};

use bytes::Bytes;
use ottla_records::TimestampMs;
pub use ottla_storage_local::catalog::DeletedTopic;

use super::{
    CutId, bases,
    keys::{DELETED, key, numbers},
};
use crate::bucket::{Bucket, BucketError};

/// The most topics in one list. Their lines fit into [`LIST_BYTES_MAX`].
pub(crate) const TOPICS_MAX: usize = 1000;
const LIST_BYTES_MAX: usize = 1 << 20;

/// The topics that were deleted after the oldest moment, newest first.
pub fn deleted_topics(bucket: &Bucket) -> Result<Vec<DeletedTopic>, BucketError> {
    let Some(oldest) = bases(bucket)?.first().map(|base| base.cut.time) else { return Ok(Vec::new()) };
    let mut keys = bucket.list(DELETED, None).collect::<Result<Vec<_>, _>>()?;
    keys.retain(|key| numbers(DELETED, key).is_some());
    let mut topics = Vec::new();
    let mut list = Vec::new();
    for chunk in bucket.read_all(keys.into_iter()) {
        match chunk {
            Ok(chunk) if list.len() <= LIST_BYTES_MAX && !chunk.is_last => {
                list.extend_from_slice(&chunk.bytes)
            }
            Ok(chunk) => {
                list.extend_from_slice(&chunk.bytes);
                topics.extend(String::from_utf8_lossy(&list).lines().filter_map(parse));
                list.clear();
            }
            // The broker has let it expire since the listing.
            Err(BucketError::Missing(_)) => list.clear(),
            Err(error) => return Err(error),
        }
    }
    topics.sort_by_key(|topic| Reverse(topic.time));
    // After a crash or a restore, a broker lists a deletion again.
    let mut seen = HashSet::new();
    topics.retain(|topic| topic.time >= oldest && seen.insert(topic.id));
    Ok(topics)
}

/// Stores the list of a cut.
pub(crate) fn write(bucket: &Bucket, cut: CutId, topics: &[DeletedTopic]) -> Result<(), BucketError> {
    let mut text = String::new();
    for DeletedTopic { name, id, partitions, time } in topics {
        let _ = writeln!(text, "{} {id} {partitions} {name}", time.0);
    }
    bucket.write(&key(DELETED, cut.claim, cut.number, &[]), Bytes::from(text))
}

pub(super) fn parse(line: &str) -> Option<DeletedTopic> {
    let mut fields = line.split(' ');
    let [time, id, partitions, name] = [fields.next()?, fields.next()?, fields.next()?, fields.next()?];
    Some(DeletedTopic {
        name: Some(name).filter(|name| name.bytes().all(|byte| byte.is_ascii_graphic()))?.into(),
        id: id.parse().ok()?,
        partitions: partitions.parse().ok()?,
        time: TimestampMs(time.parse().ok()?),
    })
}

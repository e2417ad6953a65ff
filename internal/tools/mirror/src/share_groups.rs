//! Reads and writes the start offsets of share groups as commits, so that `groups.rs` has one set of rules for all groups.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cli_shared::{lookup::Partition, terminal::quoted};
use ottla_client::{
    Error, ErrorKind, Kafka,
    admin::{Commit, ShareGroupOffsets},
};

use crate::{
    mirror::Mirror,
    partition::{Commits, Progresses},
};

pub async fn read(kafka: &Kafka, group: &str) -> Result<Commits, Error> {
    kafka.admin().list_share_group_offsets([group]).await?.remove(0).1.map(as_commits)
}

/// Returns the partitions that the target has refused.
pub async fn write(
    mirror: &Mirror,
    group: &str,
    starts: &[(Partition, Commit)],
) -> Result<BTreeMap<Partition, Error>, Error> {
    let starts = starts.iter().map(|((topic, number), it)| (topic.clone(), *number, it.offset));
    let results = mirror.target.admin().alter_share_group_offsets(group, starts).await?;
    Ok(results.into_iter().filter_map(|(topic, number, it)| Some(((topic, number), it.err()?))).collect())
}

pub fn as_commits(offsets: ShareGroupOffsets) -> Commits {
    offsets.into_iter().filter_map(|(partition, it)| Some((partition, commit(it.start?)))).collect()
}

/// Lets a group start at the beginning of the partitions that were added to its topics since its last fetch. The target
/// cannot tell that they are new, and would skip their records.
pub fn add_new_partitions(starts: &mut Commits, progresses: &Progresses) {
    let topics = BTreeSet::from_iter(starts.keys().map(|it| it.0.clone()));
    for (partition, progress) in progresses.iter().filter(|(it, _)| topics.contains(&it.0)) {
        starts.entry(partition.clone()).or_insert_with(|| commit(progress.source.start));
    }
}

/// Warns and returns `true` if the error means that a cluster lacks the requests for share groups.
pub fn warn_if_unsupported(mirror: &Mirror, group: &str, error: &Error) -> bool {
    let is_unsupported =
        error.kind() == ErrorKind::UnsupportedVersion || error.code_name() == Some("UNSUPPORTED_VERSION");
    if is_unsupported {
        mirror.notes.warn(format!("share group {} is not copied: {error}", quoted(group)));
    }
    is_unsupported
}

fn commit(offset: i64) -> Commit {
    Commit { offset, metadata: String::new() }
}

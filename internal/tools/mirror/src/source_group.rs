//! Commits the mirror's positions in the source, if that is Ottla. Its built-in retention then keeps the records and the tombstones
//! that the mirror has not copied.

use std::time::Duration;

use ottla_cli_shared::{failure::Result, lookup::MIRROR_SOURCE_GROUP, terminal::quoted};
use ottla_client::{Error, admin::Commit};
use tokio::time::Instant;

use crate::{
    acl_notes::hash,
    mirror::{Mirror, OBJECTS_PER_REQUEST, in_source, in_target},
    partition::{Commits, Progresses},
};

/// The shortest time between two commits of a partition that has one.
const INTERVAL: Duration = Duration::from_secs(5);
/// The source counts a mirror as a reader only for some weeks after its last commit.
const RENEW_INTERVAL: Duration = Duration::from_hours(1);

pub struct SourceGroup {
    id: String,
    committed: Commits,
    committed_at: Instant,
    renewed_at: Instant,
}

impl SourceGroup {
    /// `None` if the source is not Ottla. Each target and each renaming has a group of its own.
    pub async fn of(mirror: &Mirror) -> Result<Option<Self>> {
        if !mirror.source.admin().keeps_offsets().await.map_err(in_source)? {
            return Ok(None);
        }
        let target = mirror.target.admin().describe_cluster().await.map_err(in_target)?.cluster_id;
        let name = format!("{} {}", target.unwrap_or_default(), mirror.selection.new_names());
        let id = format!("{MIRROR_SOURCE_GROUP}{:016x}", hash(&name));
        Ok(Some(Self {
            id,
            committed: Commits::new(),
            committed_at: Instant::now(),
            renewed_at: Instant::now(),
        }))
    }

    /// Commits the positions that are due. The `last` call commits all that have changed. A refusal must not stop the copy.
    pub async fn follow(&mut self, mirror: &Mirror, progresses: &Progresses, is_last: bool) {
        if self.renewed_at.elapsed() >= RENEW_INTERVAL {
            self.renewed_at = Instant::now();
            self.committed.clear();
        }
        let is_due = is_last || self.committed_at.elapsed() >= INTERVAL;
        if is_due {
            self.committed_at = Instant::now();
        }
        let positions =
            progresses.iter().filter(|(_, it)| it.conflict.is_none()).map(|(at, it)| (at, it.position()));
        let changed = positions
            .filter(|(at, offset)| self.committed.get(*at).is_none_or(|it| is_due && it.offset != *offset));
        let changed = Vec::from_iter(
            changed.map(|(at, offset)| (at.clone(), Commit { offset, metadata: String::new() })),
        );
        for commits in changed.chunks(OBJECTS_PER_REQUEST) {
            let commits = Commits::from_iter(commits.iter().cloned());
            let is_denied = |error: &Error| error.code_name() == Some("GROUP_AUTHORIZATION_FAILED");
            let lacks_permission = match mirror.source.admin().write_commits(&self.id, &commits).await {
                Ok(refused) => refused.values().any(is_denied),
                Err(error) if is_denied(&error) => true,
                // The rounds report a source that does not answer.
                Err(_) => return,
            };
            if lacks_permission {
                mirror.notes.warn(format!(
                    "the source's retention cannot wait for this mirror without Read on the group {}",
                    quoted(&self.id)
                ));
            }
            self.committed.extend(commits);
        }
    }
}

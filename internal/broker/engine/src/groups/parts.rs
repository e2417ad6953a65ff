//! The parts of the broker that groups use.

use std::sync::Arc;

use ottla_records::Offset;
use ottla_storage::{OffsetKey, OffsetRow, clock_numbers::lowest_epoch};

use crate::{Catalog, Controller, Env, Security, Topic, settings::awaited_groups};

pub struct GroupParts {
    pub(crate) env: Arc<Env>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) security: Arc<Security>,
    pub(crate) controller: Arc<Controller>,
}

impl GroupParts {
    /// The positions among these offsets for which retention waits.
    pub(super) fn awaited(&self, group: &str, offsets: &[OffsetRow]) -> Vec<(OffsetKey, Offset)> {
        let topics = self.catalog.topics();
        let awaited =
            offsets.iter().filter(|row| topics.with_id(row.key.topic).is_some_and(|it| awaits(it, group)));
        awaited.map(|row| (row.key, row.offset)).collect()
    }

    /// Keeps the records to which a group was reset. Call this when the positions are stored, and before the reset is confirmed.
    pub(super) async fn hold_records(&self, positions: Vec<(OffsetKey, Offset)>) {
        if !positions.is_empty() {
            let env = &self.env;
            let topics = self.catalog.topics();
            env.reader_holds
                .hold_everywhere(&env.ownership, &topics, env.settings().node_id, positions)
                .await;
        }
    }

    /// The lowest generation or epoch that a group may begin. A restored backup may have epochs that were already used.
    pub(super) fn lowest_group_epoch(&self) -> i32 {
        if !self.env.ownership.owns_all_shards() {
            lowest_epoch(self.env.started_at)
        } else {
            self.env.ownership.leader_epoch().0
        }
    }
}

/// Whether `retention.wait.for.groups` names the group.
pub(super) fn awaits(topic: &Topic, group: &str) -> bool {
    awaited_groups(&topic.given).any(|it| it == group)
}

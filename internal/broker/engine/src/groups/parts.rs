//! The parts of the broker that groups use.

use std::sync::Arc;

use ottla_storage::clock_numbers::lowest_epoch;

use crate::{Catalog, Controller, Env, Security};

pub struct GroupParts {
    pub(crate) env: Arc<Env>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) security: Arc<Security>,
    pub(crate) controller: Arc<Controller>,
}

impl GroupParts {
    /// The lowest generation or epoch that a group may begin. A restored backup may have epochs that were already used.
    pub(super) fn lowest_group_epoch(&self) -> i32 {
        if !self.env.ownership.owns_all_shards() {
            lowest_epoch(self.env.started_at)
        } else {
            self.env.ownership.leader_epoch().0
        }
    }
}

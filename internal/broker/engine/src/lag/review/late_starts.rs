//! Reports the clients that have run through the deletion of a topic, and have left out the first records of the new one.
//!
//! The broker moves the members of groups back, but it cannot move a consumer that assigns its partitions itself. A fetch names no
//! group, so the loss belongs to the topic.

use std::time::Duration;

use ottla_storage::{GroupListing, StateStoreError, gaps::records_in};

use super::{group_positions::Members, pass::Facts, reviewer::Reviewer};
use crate::{
    Topics,
    consumers::history::LossCause,
    topics::losses::{self, Count},
};

/// A client has this long to go back to the first record, or to join its group again.
const RETURN_TIME: Duration = Duration::from_secs(60);

impl Reviewer<'_> {
    /// The group of a member has gone back, even if another member has got the partition.
    pub(super) async fn clear_late_starts(
        &self,
        group: &GroupListing,
        facts: &Facts,
    ) -> Result<(), StateStoreError> {
        if !facts.late_starts.is_empty()
            && let Some(members) = Members::load(self.broker, &self.settings, group).await?
        {
            let topics = self.broker.topics();
            let logs = topics
                .all()
                .filter(|it| members.subscription.may_have(&it.name))
                .flat_map(|it| &it.partitions);
            for log in logs.map(|it| it.id()).filter(|it| facts.late_starts.contains_key(it)) {
                for skip in facts.late_starts[&log].iter().filter(|it| members.fetchers.contains(&it.fetcher))
                {
                    self.broker.env().fetch_positions.take_late_start(log, skip.fetcher);
                }
            }
        }
        Ok(())
    }

    /// Call it after the late starts of all members are cleared.
    pub(super) fn record_late_starts(&self, topics: &Topics, facts: &Facts) {
        let env = self.broker.env();
        let now = self.broker.clock().monotonic();
        for topic in topics.all().filter(|_| !facts.late_starts.is_empty()) {
            let mut count = Count::default();
            for log in &topic.partitions {
                let skips = facts.late_starts.get(&log.id()).into_iter().flatten();
                let due = skips.filter(|it| now >= it.at + RETURN_TIME);
                let furthest =
                    due.filter_map(|it| env.fetch_positions.take_late_start(log.id(), it.fetcher)).max();
                let start = log.bounds().log_start;
                if let Some(to) = furthest.filter(|it| *it > start) {
                    tracing::info!("a consumer has skipped from offset {start} to {to} in {}", log.name());
                    count.records += records_in(&**log, start..to).unsigned_abs();
                }
            }
            losses::record(env, None, topic, LossCause::OldPosition, count, i64::MAX);
        }
    }
}

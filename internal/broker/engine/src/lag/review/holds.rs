//! Tells the disk limit which records queues and live groups still wait for, and names the group if the limit refuses a topic.
//!
//! A group is live if it had a member in the last 25 hours. The stored rows tell that, so a restart changes nothing.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
    time::Duration,
};

use ottla_health::{Case, Named, catalogue::BACKLOG_FILLS_DISK, consumers::WARNING_MS, shortened};
use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{
    GroupKind, GroupListing, StateStoreError, conditions::Conditions, deletion_notes, gaps::records_in,
    reader_position,
};

use super::{
    group_positions::{GroupPosition, Members, PositionKind},
    reviewer::Reviewer,
};
use crate::{
    Topic, Topics,
    consumers::history::PairKey,
    groups::{Subscription, last_member_left_at},
};

const LIVE_TIME: Duration = Duration::from_millis(WARNING_MS as u64);

/// For each log with readers: the first offset that one of them waits for, and that reader.
#[derive(Default)]
pub(super) struct DiskHolds(HashMap<LogId, (Offset, Arc<str>)>);

impl DiskHolds {
    /// Ends a complete review of these topics. Returns whether the limit refuses any of them.
    pub(super) fn publish(&self, topics: &Topics, conditions: &Conditions) -> bool {
        for log in topics.all().flat_map(|it| &it.partitions) {
            deletion_notes(&**log).set_hold(self.0.get(&log.id()).map_or(Offset(i64::MAX), |it| it.0));
        }
        let cases = Vec::from_iter(topics.all().filter_map(|topic| self.refusal(topic)));
        let refuses = !cases.is_empty();
        conditions.set(&BACKLOG_FILLS_DISK, cases);
        refuses
    }

    /// Names the group that is furthest behind in a refused topic.
    fn refusal(&self, topic: &Topic) -> Option<Case> {
        let refused = topic.partitions.iter().filter(|log| deletion_notes(&***log).is_refused());
        let lags = refused.filter_map(|log| {
            let (hold, group) = self.0.get(&log.id())?;
            let bounds = log.bounds();
            Some((records_in(&**log, bounds.log_start.max(*hold)..bounds.high_watermark), group))
        });
        let (_, group) = lags.max()?;
        let detail = format!("group {} has not read its records", shortened(group));
        let case = Case::new(&format!("topic {}", topic.name), &detail).with_argument(group);
        Some(case.naming(Named::Topic(topic.name.to_string())).naming(Named::Group(group.to_string())))
    }

    fn lower(&mut self, log: LogId, offset: Offset, group: &Arc<str>) {
        match self.0.entry(log) {
            Entry::Occupied(known) if known.get().0 <= offset => {}
            entry => drop(entry.insert_entry((offset, group.clone()))),
        }
    }
}

impl Reviewer<'_> {
    /// Holds the records that a group waits for. Returns `false` if the limit does not wait for the group.
    ///
    /// In a topic that the group reads, a partition without a known position keeps everything. A topic to which no member subscribes
    /// any more counts for 25 hours after its last commit. A queue also waits for its open dead letters.
    pub(super) async fn hold_records(
        &self,
        group: &GroupListing,
        positions: &[GroupPosition],
        holds: &mut DiskHolds,
    ) -> Result<bool, StateStoreError> {
        let env = self.broker.env();
        let topics = self.broker.topics();
        let mut read = HashMap::new();
        let mut offsets = HashMap::new();
        let mut fetchers = Vec::new();
        if group.kind == Some(GroupKind::Share) {
            for row in env.storage.groups().shares(&group.id, None).await? {
                let Some(topic) = topics.with_id(row.key.partition.topic) else { continue };
                read.insert(topic.id, topic);
                offsets
                    .extend(topic.partition(row.key.partition.partition.0).map(|log| (log.id(), row.start)));
            }
            for (log, start) in self.broker.delivery().open_starts(&group.id).await? {
                holds.lower(log, start, &group.id);
            }
        } else if group.has_members || self.had_members_lately(group, positions).await? {
            read.extend(positions.iter().map(|it| (it.topic.id, &it.topic)));
            let commits = positions.iter().any(|it| it.committed_at().is_some());
            let known = positions.iter().filter(|it| !commits || it.committed_at().is_some());
            offsets.extend(known.filter_map(|it| Some((it.log().id(), self.held_offset(group, it)?))));
            if let Some(members) = Members::load(self.broker, &self.settings, group).await? {
                if let Subscription::Topics(names) = &members.subscription {
                    let recent =
                        positions.iter().filter(|it| it.committed_at().is_some_and(|at| self.is_recent(at)));
                    read = recent.map(|it| (it.topic.id, &it.topic)).collect();
                    read.extend(names.iter().filter_map(|it| topics.named(it)).map(|it| (it.id, it)));
                }
                // A fetch may be that of another consumer. So it counts only in a group that would otherwise keep everything for ever.
                if !commits {
                    fetchers = members.fetchers;
                }
            }
        } else {
            return Ok(false);
        }
        let now = env.clock.monotonic();
        for log in read.values().filter(|it| !it.is_internal).flat_map(|it| &it.partitions) {
            let fetched = || env.fetch_positions.furthest(log.id(), &fetchers, now, &|_| true);
            let offset = offsets.get(&log.id()).copied().or_else(fetched);
            let offset = reader_position(offset, None, log.bounds().high_watermark);
            holds.lower(log.id(), offset.unwrap_or(Offset::ZERO), &group.id);
        }
        Ok(true)
    }

    async fn had_members_lately(
        &self,
        group: &GroupListing,
        positions: &[GroupPosition],
    ) -> Result<bool, StateStoreError> {
        if positions.is_empty() || group.protocol_type.is_empty() {
            return Ok(false);
        }
        let Some(stored) = self.broker.storage().groups().load_group(&group.id).await? else {
            return Ok(false);
        };
        let commits = positions.iter().filter_map(GroupPosition::committed_at);
        // Release 0.6 has not stored the time for KIP-848 groups.
        let left_at = last_member_left_at(&stored.row).or_else(|| commits.max());
        Ok(!stored.members.is_empty() || left_at.is_none_or(|it| self.is_recent(it)))
    }

    fn is_recent(&self, time: TimestampMs) -> bool {
        self.broker.time().now_for_age(LIVE_TIME).0.saturating_sub(time.0) < WARNING_MS
    }

    /// A committed position counts from the next record on. Otherwise a transaction's marker would hold its whole segment.
    fn held_offset(&self, group: &GroupListing, position: &GroupPosition) -> Option<Offset> {
        match position.kind {
            PositionKind::Committed { offset, .. } => {
                let known = self.tracked.get(&PairKey::of_log(&group.id, position.log().id()));
                let unmoved = known.filter(|it| it.wait.work() == offset.0);
                Some(unmoved.map_or(offset, |it| offset.max(Offset(it.empty_until))))
            }
            PositionKind::Fetching(offset)
            | PositionKind::Fetched(offset)
            | PositionKind::Queue { start: offset, .. } => Some(offset),
            PositionKind::Uncommitted { .. } => None,
        }
    }
}

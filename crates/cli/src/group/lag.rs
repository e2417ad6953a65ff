//! How far groups are behind the ends of their partitions.

use std::collections::BTreeMap;

use ottla_client::Admin;

use crate::{failure::Result, lookup::Partition, position};

/// Where a group stands in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The committed offset. `None` if the partition is only assigned.
    pub committed: Option<i64>,
    /// The first offset and the end of the log, if known.
    pub bounds: Option<(i64, i64)>,
}

/// Where a group stands in each of its partitions.
pub type GroupProgress = BTreeMap<Partition, Progress>;

impl Progress {
    /// The distance from the committed offset to the end.
    pub fn lag(&self) -> Option<i64> {
        Some(self.bounds?.1.saturating_sub(self.committed?).max(0))
    }
}

/// The lag of all partitions that have a committed offset. `None` if there are none, or if an end is unknown.
pub fn total(progress: &GroupProgress) -> Option<i64> {
    let lags = progress.values().filter(|it| it.committed.is_some()).map(Progress::lag);
    lags.reduce(|sum, lag| Some(sum?.saturating_add(lag?)))?
}

/// The progress of each group, in the same order. It covers the committed partitions, and those given with the group.
pub async fn of_groups(
    admin: &Admin,
    groups: &[(&str, Vec<Partition>)],
) -> Result<Vec<Result<GroupProgress, ottla_client::Error>>> {
    let committed = admin.list_group_offsets(groups.iter().map(|(id, _)| id)).await?;
    let mut all: Vec<Result<GroupProgress, _>> = Vec::new();
    for ((_, offsets), (_, assigned)) in committed.into_iter().zip(groups) {
        all.push(offsets.map(|offsets| {
            let progress = |it: &Partition| Progress { committed: offsets.get(it).copied(), bounds: None };
            offsets.keys().chain(assigned).map(|partition| (partition.clone(), progress(partition))).collect()
        }));
    }
    let partitions: Vec<_> = all.iter().flatten().flat_map(BTreeMap::keys).cloned().collect();
    let bounds = position::bounds(admin, &partitions).await?;
    for (progress, bounds) in all.iter_mut().flatten().flat_map(BTreeMap::values_mut).zip(bounds) {
        progress.bounds = bounds;
    }
    Ok(all)
}

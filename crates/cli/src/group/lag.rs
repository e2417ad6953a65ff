//! How far groups are behind the ends of their partitions.

use ottla_client::{
    Admin, Error,
    admin::{GroupOffsets, ShareOffset},
};
use ottla_lean::SortedMap;

use crate::{failure::Result, lookup::Partition, position};

/// Where a group stands in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The committed offset, or the start offset of a share group. `None` if the partition is only assigned.
    pub committed: Option<i64>,
    /// The first offset and the end of the log, if known.
    pub bounds: Option<(i64, i64)>,
    /// The lag, if it is not the distance to the end. That of a share group leaves out the finished records after the start offset.
    pub backlog: Option<i64>,
}

/// Where a group stands in each of its partitions.
pub type GroupProgress = SortedMap<Partition, Progress>;

impl Progress {
    /// The backlog, or else the distance from the committed offset to the end.
    pub fn lag(&self) -> Option<i64> {
        self.backlog.or_else(|| Some(self.bounds?.1.saturating_sub(self.committed?).max(0)))
    }
}

/// The lag of all partitions that have a committed offset. `None` if there are none, or if an end is unknown.
pub fn total(progress: &GroupProgress) -> Option<i64> {
    let lags = progress.values().filter(|it| it.committed.is_some()).map(Progress::lag);
    lags.reduce(|sum, lag| Some(sum?.saturating_add(lag?)))?
}

/// The offsets of groups in the same order, without the bounds. Each id comes with whether it names a share group.
pub async fn offsets(admin: &Admin, groups: &[(&str, bool)]) -> Result<Vec<Result<GroupProgress, Error>>> {
    let ids = |wanted| groups.iter().filter(move |(_, is_share)| *is_share == wanted).map(|(id, _)| id);
    let (committed, starts) =
        tokio::join!(admin.list_group_offsets(ids(false)), admin.list_share_group_offsets(ids(true)));
    let of_commit =
        |(partition, offset)| (partition, Progress { committed: Some(offset), ..Progress::default() });
    let of_start = |(partition, it): (_, ShareOffset)| {
        (partition, Progress { committed: it.start, bounds: None, backlog: it.start.and(it.lag) })
    };
    let mut committed = committed?.into_iter().map(|(_, it)| Ok(it?.into_iter().map(of_commit).collect()));
    let mut starts = starts?.into_iter().map(|(_, it)| Ok(it?.into_iter().map(of_start).collect()));
    Ok(groups
        .iter()
        .filter_map(|(_, is_share)| if *is_share { starts.next() } else { committed.next() })
        .collect())
}

/// The offsets of one group.
pub async fn committed(admin: &Admin, id: &str, is_share: bool) -> Result<GroupOffsets> {
    let progress = offsets(admin, &[(id, is_share)]).await?.remove(0)?;
    Ok(progress.into_iter().filter_map(|(partition, it)| Some((partition, it.committed?))).collect())
}

/// Like [`offsets`], with the bounds. It also covers the partitions that are given with each group.
pub async fn of_groups(
    admin: &Admin,
    groups: &[(&str, bool, Vec<Partition>)],
) -> Result<Vec<Result<GroupProgress, Error>>> {
    let mut all =
        offsets(admin, &Vec::from_iter(groups.iter().map(|(id, is_share, _)| (*id, *is_share)))).await?;
    for (progress, (.., assigned)) in all.iter_mut().zip(groups) {
        let Ok(progress) = progress else { continue };
        for partition in assigned {
            progress.entry(partition.clone()).or_default();
        }
    }
    let partitions: Vec<_> = all.iter().flatten().flat_map(SortedMap::keys).cloned().collect();
    let bounds = position::bounds(admin, &partitions).await?;
    for (((topic, _), progress), bounds) in all.iter_mut().flatten().flatten().zip(bounds) {
        progress.bounds = bounds;
        // In Ottla, each leader of this topic skips many offsets.
        if &**topic == "__consumer_offsets" {
            progress.backlog =
                progress.lag().zip(bounds).map(|(lag, (start, end))| lag.min(end.saturating_sub(start)));
        }
    }
    Ok(all)
}

//! How far groups are behind the ends of their partitions.
//!
//! Without a commit or a position, nobody but the consumer knows where it stands in a partition: it may have started at the end, or it may be
//! stuck at the beginning. So the records there count as uncommitted, and not as lag.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ottla_client::{
    Admin, Error,
    admin::{GroupDescription, GroupListing, GroupOffsets, ShareOffset},
};
use ottla_health::{gaps::Gaps, lag::records_behind, queues::has_lag};

use super::portions;
use crate::{failure::Result, lookup::Partition, position};

/// Where a group stands in one partition.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The committed offset or the position, or the start offset of a share group. `None` if the group has none here.
    pub committed: Option<i64>,
    /// The first offset and the end of the log, if known.
    pub bounds: Option<(i64, i64)>,
    pub gaps: Gaps,
    /// The lag, if it is not the distance to the end. That of a share group leaves out the finished records after the start offset.
    pub backlog: Option<i64>,
}

/// Where a group stands in each of its partitions.
pub type GroupProgress = BTreeMap<Partition, Progress>;

/// A group in a list.
pub struct Summary {
    pub group_type: String,
    pub state: String,
    pub members: usize,
    pub progress: GroupProgress,
}

impl Progress {
    /// The backlog, or else the records after the committed offset.
    pub fn lag(&self) -> Option<i64> {
        let behind = |(committed, (start, end))| records_behind(committed, start..end, &self.gaps);
        self.backlog.or_else(|| self.committed.zip(self.bounds).map(behind))
    }
}

/// The lag of all partitions that have a committed offset. `None` if there are none, or if an end is unknown.
pub fn total(progress: &GroupProgress) -> Option<i64> {
    let lags = progress.values().filter(|it| it.committed.is_some()).map(Progress::lag);
    lags.reduce(|sum, lag| Some(sum?.saturating_add(lag?)))?
}

/// The records in the partitions without a commit. `None` if the bounds of one are unknown.
pub fn uncommitted(progress: &GroupProgress) -> Option<i64> {
    progress.values().filter(|it| it.committed.is_none()).try_fold(0, |sum: i64, it| {
        it.bounds.map(|(start, end)| sum.saturating_add(it.gaps.records(start..end)))
    })
}

/// The offsets of groups in the same order, without the bounds. Each id comes with whether it names a share group.
pub async fn offsets(admin: &Admin, groups: &[(&str, bool)]) -> Result<Vec<Result<GroupProgress, Error>>> {
    let ids =
        |wanted| groups.iter().filter(move |(_, is_share)| *is_share == wanted).map(|(id, _)| *id).collect();
    let (committed, starts) = tokio::join!(
        portions::ask(ids(false), |ids| admin.list_group_offsets(ids)),
        portions::ask(ids(true), |ids| admin.list_share_group_offsets(ids))
    );
    let of_commit =
        |(partition, offset)| (partition, Progress { committed: Some(offset), ..Progress::default() });
    let of_start = |(partition, it): (_, ShareOffset)| {
        (partition, Progress { committed: it.start, backlog: it.start.and(it.lag), ..Progress::default() })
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

/// Describes any number of groups.
pub async fn describe(
    admin: &Admin,
    ids: Vec<&str>,
) -> Result<Vec<(String, Result<GroupDescription, Error>)>> {
    Ok(portions::ask(ids, |ids| admin.describe_groups(ids)).await?)
}

/// Where these groups stand in all partitions that they read, in the same order.
pub async fn of_described(
    admin: &Admin,
    groups: &[(String, GroupDescription)],
) -> Result<Vec<Result<GroupProgress, Error>>> {
    let all =
        offsets(admin, &Vec::from_iter(groups.iter().map(|(id, it)| (&**id, it.is_share_group())))).await?;
    complete(admin, all, groups.iter().map(|(_, it)| assigned(Some(it))).collect()).await
}

/// The same for listed groups. Most groups of a long list are empty, and need no description.
pub async fn of_listed(admin: &Admin, listed: &[GroupListing]) -> Result<Vec<Result<Summary, Error>>> {
    const EMPTY: &str = "Empty";
    let running = listed.iter().filter(|it| it.state.as_deref() != Some(EMPTY)).map(|it| &*it.id).collect();
    let ids = Vec::from_iter(listed.iter().map(|it| (&*it.id, it.group_type.as_deref() == Some("share"))));
    let (described, all) = tokio::join!(describe(admin, running), offsets(admin, &ids));
    let mut described = BTreeMap::from_iter(described?);
    let mut all = all?;
    for (_, progress) in listed.iter().zip(&mut all).filter(|(it, _)| !has_lag(&it.id)) {
        progress.iter_mut().for_each(BTreeMap::clear);
    }
    let assignments = listed.iter().map(|it| assigned(described.get(&it.id).into_iter().flatten().next()));
    let all = complete(admin, all, assignments.collect()).await?;
    let summaries = listed.iter().zip(all).map(|(listing, progress)| {
        let (group_type, state, members) = match described.remove(&listing.id).transpose()? {
            Some(it) => (it.group_type, it.state, it.members.len()),
            None => (listing.group_type.as_deref().unwrap_or("classic").into(), EMPTY.into(), 0),
        };
        Ok(Summary { group_type, state, members, progress: progress? })
    });
    Ok(summaries.collect())
}

fn assigned(group: Option<&GroupDescription>) -> Vec<Partition> {
    group.iter().flat_map(|it| &it.members).flat_map(|it| &it.assignment).cloned().collect()
}

/// Adds all bounds, and the partitions without a commit: the assigned ones, and all others of the topics with a commit.
async fn complete(
    admin: &Admin,
    mut all: Vec<Result<GroupProgress, Error>>,
    assignments: Vec<Vec<Partition>>,
) -> Result<Vec<Result<GroupProgress, Error>>> {
    let mut names = BTreeSet::from_iter(all.iter().flatten().flat_map(BTreeMap::keys).map(|it| &it.0));
    names.extend(assignments.iter().flatten().map(|it| &it.0));
    let topics =
        Vec::from_iter(admin.describe_topics(names).await?.into_iter().filter_map(|(_, it)| it.ok()));
    let counts: HashMap<_, _> = topics.iter().map(|it| (&*it.name, it.partitions.len() as i32)).collect();
    for (progress, mut assigned) in all.iter_mut().zip(assignments) {
        let Ok(progress) = progress else { continue };
        // A member of a streams group also lists partitions that its smaller topics lack.
        assigned.retain(|(topic, number)| counts.get(&**topic).is_none_or(|count| number < count));
        for topic in BTreeSet::from_iter(progress.keys().map(|it| &it.0)) {
            let numbers = counts.get(&**topic).into_iter().flat_map(|count| 0..*count);
            assigned.extend(numbers.map(|number| (topic.clone(), number)));
        }
        for partition in assigned {
            progress.entry(partition).or_default();
        }
    }
    let partitions: Vec<_> = all.iter().flatten().flat_map(BTreeMap::keys).cloned().collect();
    let bounds = position::bounds(admin, &partitions).await?;
    let gaps =
        position::gaps(admin, &partitions, bounds.iter().map(|it| it.map_or(0, |(_, end)| end))).await?;
    for (((_, progress), bounds), gaps) in all.iter_mut().flatten().flatten().zip(bounds).zip(gaps) {
        progress.bounds = bounds;
        progress.gaps = gaps;
    }
    Ok(all)
}

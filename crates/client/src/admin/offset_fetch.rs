//! The request for all committed offsets of many groups.

use std::sync::Arc;

use ottla_protocol::{
    ErrorCode, Str,
    messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse},
};

use super::{
    check,
    describe_groups::GROUPS_MAX,
    split_request::{Answers, Partition, SplitRequest, flatten, sent_to_coordinator},
};
use crate::{
    coordinator::{Commit, STABLE_FROM},
    error::Error,
};

/// The commits of a group. Answers are cloned, so they share the list.
type Commits = Arc<[(Partition, Commit)]>;

pub(super) struct OffsetFetch;

/// Which offsets a call wants. It is the same for all its groups.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum OffsetKinds {
    Commits,
    /// It waits for open transactions.
    StableCommits,
}

impl SplitRequest for OffsetFetch {
    type Key = String;
    type Question = OffsetKinds;
    type Request = OffsetFetchRequest;
    type Answer = Commits;

    const VERSION_MIN: i16 = 2;
    // KIP-709, Kafka 3.0.
    const SEVERAL_FROM: Option<i16> = Some(8);
    const PART_MAX: usize = GROUPS_MAX;

    sent_to_coordinator!(Group);

    fn request(part: &[(&String, &OffsetKinds)]) -> OffsetFetchRequest {
        let wanted = *part[0].1;
        let request =
            OffsetFetchRequest { require_stable: wanted == OffsetKinds::StableCommits, ..Default::default() };
        if let [(id, _)] = part {
            return OffsetFetchRequest { group_id: id.as_str().into(), topics: None, ..request };
        }
        let groups = part.iter().map(|(id, _)| OffsetFetchRequestGroup {
            group_id: id.as_str().into(),
            topics: None,
            ..Default::default()
        });
        OffsetFetchRequest { groups: groups.collect(), ..request }
    }

    fn adapt(request: OffsetFetchRequest, version: i16) -> OffsetFetchRequest {
        OffsetFetchRequest { require_stable: request.require_stable && version >= STABLE_FROM, ..request }
    }

    fn answers(told: OffsetFetchResponse, part: &[(&String, &OffsetKinds)]) -> Result<Answers<Self>, Error> {
        if let [(id, _)] = part {
            let mut rows =
                flatten(told.topics.into_iter().map(|it| (it.name, it.partitions))).map(|(topic, it)| {
                    ((topic, it.partition_index), it.error_code, it.committed_offset, it.metadata)
                });
            return Ok(vec![((*id).clone(), commits(id, told.error_code, &mut rows))]);
        }
        let answers = told.groups.into_iter().map(|told| {
            let mut rows =
                flatten(told.topics.into_iter().map(|it| (it.name, it.partitions))).map(|(topic, it)| {
                    ((topic, it.partition_index), it.error_code, it.committed_offset, it.metadata)
                });
            (told.group_id.to_string(), commits(&told.group_id, told.error_code, &mut rows))
        });
        Ok(answers.collect())
    }
}

/// The error of any partition fails the group.
fn commits(
    group: &str,
    code: ErrorCode,
    rows: &mut dyn Iterator<Item = (Partition, ErrorCode, i64, Option<Str>)>,
) -> Result<Commits, Error> {
    let doing = || format!("OffsetFetch for group {group}");
    let mut commits = Vec::new();
    check(code, None, doing)?;
    for (partition, code, offset, metadata) in rows {
        check(code, None, doing)?;
        if offset >= 0 {
            commits.push((partition, Commit { offset, metadata: metadata.unwrap_or_default().into() }));
        }
    }
    Ok(commits.into())
}

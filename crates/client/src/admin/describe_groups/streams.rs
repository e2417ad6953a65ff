//! Describes streams groups (KIP-1071). A member appears as the consumer of the input partitions of its active tasks.

use std::{collections::HashMap, sync::Arc};

use ottla_protocol::messages::streams_group_describe::{
    Assignment, DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

use super::{GROUPS_MAX, GroupDescription, MemberDescription};
use crate::{
    admin::{
        check,
        split_request::{Answers, SplitRequest, sent_to_coordinator},
    },
    error::Error,
};

const STREAMS: &str = "streams";
/// The most partitions in the description of a group. Tasks are multiplied by topics, so a short response could name any number.
const PARTITIONS_MAX: usize = 1_000_000;

pub(super) struct StreamsGroupDescribe;

impl SplitRequest for StreamsGroupDescribe {
    type Key = String;
    type Question = ();
    type Request = StreamsGroupDescribeRequest;
    type Answer = GroupDescription;

    const VERSION_MIN: i16 = 0;
    const PART_MAX: usize = GROUPS_MAX;

    sent_to_coordinator!(Group);

    fn request(part: &[(&String, &())]) -> StreamsGroupDescribeRequest {
        StreamsGroupDescribeRequest {
            group_ids: part.iter().map(|(id, ())| id.as_str().into()).collect(),
            ..Default::default()
        }
    }

    fn answers(
        response: StreamsGroupDescribeResponse,
        part: &[(&String, &())],
    ) -> Result<Answers<Self>, Error> {
        let answers = response.groups.iter().take(part.len()).map(|told| {
            let result = check(told.error_code, told.error_message.as_deref(), || {
                format!("describing group {}", told.group_id)
            });
            (told.group_id.to_string(), result.map(|()| group(told)))
        });
        Ok(answers.collect())
    }
}

fn group(told: &DescribedGroup) -> GroupDescription {
    let mut inputs = HashMap::<_, Vec<Arc<str>>>::new();
    for it in told.topology.iter().flat_map(|it| &it.subtopologies).flatten() {
        let names = it.source_topics.iter().chain(it.repartition_source_topics.iter().map(|it| &it.name));
        inputs.insert(it.subtopology_id.as_str(), names.map(|name| name.as_str().into()).collect());
    }
    let mut space = PARTITIONS_MAX;
    let mut partitions = |assignment: &Assignment| {
        let all = assignment.active_tasks.iter().filter(|it| !it.partitions.is_empty()).flat_map(|tasks| {
            let topics = inputs.get(tasks.subtopology_id.as_str()).into_iter().flatten();
            topics.flat_map(|topic| tasks.partitions.iter().map(|partition| (topic.clone(), *partition)))
        });
        let mut all = Vec::from_iter(all.take(space));
        space -= all.len();
        all.sort();
        all
    };
    let mut members = Vec::from_iter(told.members.iter().map(|it| MemberDescription {
        member_id: it.member_id.to_string(),
        instance_id: it.instance_id.clone().map(Into::into),
        client_id: it.client_id.to_string(),
        client_host: it.client_host.to_string(),
        epoch: Some(it.member_epoch),
        assignment: partitions(&it.assignment),
        target_assignment: Some(partitions(&it.target_assignment)),
    }));
    members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
    GroupDescription {
        group_type: STREAMS.into(),
        protocol_type: STREAMS.into(),
        state: told.group_state.to_string(),
        assignor: told.assignor_name.clone().unwrap_or_default().into(),
        epoch: Some(told.group_epoch),
        assignment_epoch: Some(told.assignment_epoch),
        members,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds an element, and returns it.
    fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
        list.push(T::default());
        list.last_mut().unwrap()
    }

    /// A member with these tasks of a subtopology that reads the sources and the repartition topic `again`.
    fn member(sources: &[&str], partitions: Vec<i32>) -> MemberDescription {
        let mut told = DescribedGroup::default();
        let subtopology = add(told.topology.get_or_insert_default().subtopologies.get_or_insert_default());
        subtopology.source_topics = sources.iter().map(|name| (*name).into()).collect();
        add(&mut subtopology.repartition_source_topics).name = "again".into();
        let member = add(&mut told.members);
        add(&mut member.assignment.active_tasks).partitions = partitions;
        add(&mut member.assignment.standby_tasks).partitions = vec![8];
        add(&mut member.target_assignment.active_tasks).partitions = vec![9];
        group(&told).members.remove(0)
    }

    #[test]
    fn a_member_reads_all_inputs_of_its_active_tasks() {
        let member = member(&["orders"], vec![2]);
        assert_eq!(member.assignment, [("again".into(), 2), ("orders".into(), 2)]);
        assert_eq!(member.target_assignment.unwrap(), [("again".into(), 9), ("orders".into(), 9)]);
    }

    #[test]
    fn a_short_response_cannot_name_any_number_of_partitions() {
        let member = member(&["orders"; 2000], vec![0; 2000]);
        assert_eq!(member.assignment.len() + member.target_assignment.unwrap().len(), PARTITIONS_MAX);
    }
}

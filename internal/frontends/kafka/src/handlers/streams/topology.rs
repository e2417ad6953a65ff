//! Reads the topology of a heartbeat.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_engine::{
    NAME_LEN_MAX,
    coordinator::streams::{InternalTopic, InternalTopics, Refusal, Subtopology, Topology},
};
use ottla_protocol::messages::streams_group_heartbeat::{self as wire, KeyValue, TopicInfo};

pub(super) fn read(sent: &wire::Topology) -> Result<Arc<Topology>, Refusal> {
    let mut subtopologies = sent.subtopologies.iter().map(subtopology).collect::<Result<Vec<_>, _>>()?;
    subtopologies.sort_by(|one, other| one.id.cmp(&other.id));
    Ok(Arc::new(Topology { epoch: sent.epoch, subtopologies }))
}

pub(super) fn read_pairs(pairs: &[KeyValue]) -> BTreeMap<Arc<str>, Arc<str>> {
    pairs.iter().map(|it| (it.key.as_str().into(), it.value.as_str().into())).collect()
}

fn subtopology(sent: &wire::Subtopology) -> Result<Subtopology, Refusal> {
    if !sent.source_topic_regex.is_empty() {
        return Err(Refusal::Invalid(
            "streams groups do not support patterns of source topics: use group.protocol=classic",
        ));
    }
    let sources: Vec<Arc<str>> = sent.source_topics.iter().map(|it| it.as_str().into()).collect();
    let repartitioned: Vec<Arc<str>> =
        sent.repartition_source_topics.iter().map(|it| it.name.as_str().into()).collect();
    // Many indexes of long names would take seconds to sort.
    if sources.iter().chain(&repartitioned).any(|name| name.len() > NAME_LEN_MAX) {
        return Err(Refusal::InvalidTopology("the name of a source topic is too long".into()));
    }
    let at = |names: &[Arc<str>], index: &i16| names.get(usize::try_from(*index).ok()?).cloned();
    let copartitioned = sent.copartition_groups.iter().map(|group| {
        let internal = group.repartition_source_topics.iter().map(|index| at(&repartitioned, index));
        group
            .source_topics
            .iter()
            .map(|index| at(&sources, index))
            .chain(internal)
            .collect::<Option<BTreeSet<_>>>()
    });
    let out_of_range = || Refusal::InvalidTopology("a copartition group has an index without a topic".into());
    Ok(Subtopology {
        id: sent.subtopology_id.as_str().into(),
        copartitioned: copartitioned.collect::<Option<_>>().ok_or_else(out_of_range)?,
        sources: sources.into_iter().collect(),
        repartition_sources: internal_topics(&sent.repartition_source_topics),
        repartition_sinks: sent.repartition_sink_topics.iter().map(|it| it.as_str().into()).collect(),
        changelogs: internal_topics(&sent.state_changelog_topics),
    })
}

fn internal_topics(sent: &[TopicInfo]) -> InternalTopics {
    let topic = |it: &TopicInfo| InternalTopic {
        partitions: u32::try_from(it.partitions).ok().filter(|count| *count > 0),
        replication_factor: Some(it.replication_factor).filter(|factor| *factor > 0),
        settings: read_pairs(&it.topic_configs),
    };
    sent.iter().map(|it| (it.name.as_str().into(), topic(it))).collect()
}

//! Computes how many tasks a topology has, and how many partitions its internal topics need.

use super::{
    InternalTopic, InternalTopics, Status, Subtopology, Topology,
    topology::{Counts, inherit_counts},
};
use crate::consumer::Topics;

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Empty if a source is missing, or a topic is wrongly partitioned.
    pub(super) partitions: Counts,
    /// The number of tasks of each subtopology. Empty in the same cases.
    pub(super) tasks: Vec<u32>,
    /// The reason why no task can run yet.
    pub(super) obstacle: Option<Status>,
}

impl Plan {
    pub(super) fn of(topology: &Topology, topics: &dyn Topics) -> Self {
        Self::try_of(topology, topics)
            .unwrap_or_else(|status| Self { obstacle: Some(status), ..Self::default() })
    }

    fn try_of(topology: &Topology, topics: &dyn Topics) -> Result<Self, Status> {
        let existing = |name: &str| topics.topic(name).map(|it| it.partitions);
        let sources = topology.subtopologies.iter().flat_map(|it| &it.sources);
        let missing = Vec::from_iter(sources.filter(|name| existing(name).is_none()).cloned());
        if !missing.is_empty() {
            return Err(Status::MissingSources(missing));
        }
        let mut partitions = inherit_counts(topology, |name| existing(name).unwrap_or_default());
        // Any count serves a repartition topic that is not joined, and Kafka's two protocols choose different ones. Other topics do
        // not inherit an existing count, so the plan stays the same while the broker creates its topics one by one.
        for (name, topic) in topology.subtopologies.iter().flat_map(|it| &it.repartition_sources) {
            if let (None, Some(found)) = (topic.partitions, existing(name)) {
                partitions.insert(name.clone(), found);
            }
        }
        let mut tasks = Vec::new();
        let mut missing = InternalTopics::new();
        for subtopology in &topology.subtopologies {
            copartition(subtopology, &mut partitions)?;
            let count = subtopology
                .inputs()
                .filter_map(|name| partitions.get(name).copied())
                .max()
                .unwrap_or_default();
            tasks.push(count);
            for (name, topic) in subtopology.internal_topics() {
                // Only changelogs have no count yet. A source that also serves as a changelog keeps its own.
                let needed = *partitions.entry(name.clone()).or_insert(count);
                match existing(name) {
                    None => {
                        _ = missing
                            .insert(name.clone(), InternalTopic { partitions: Some(needed), ..topic.clone() })
                    }
                    Some(found) if found == needed => {}
                    Some(found) => {
                        return Err(Status::WronglyPartitioned(format!(
                            "the internal topic {name} has {found} partitions, but needs {needed}"
                        )));
                    }
                }
            }
        }
        Ok(Self {
            partitions,
            tasks,
            obstacle: (!missing.is_empty()).then_some(Status::MissingInternal(missing)),
        })
    }
}

/// Adapts inherited counts to the topics that they are joined with.
fn copartition(subtopology: &Subtopology, counts: &mut Counts) -> Result<(), Status> {
    let is_fixed =
        |name: &str| subtopology.repartition_sources.get(name).is_none_or(|it| it.partitions.is_some());
    for names in &subtopology.copartitioned {
        let ranked = names.iter().filter_map(|name| Some((is_fixed(name), *counts.get(name)?, name)));
        let Some((_, needed, first)) = ranked.max() else { continue };
        for name in names {
            if let Some(found) =
                counts.insert(name.clone(), needed).filter(|it| *it != needed && is_fixed(name))
            {
                return Err(Status::WronglyPartitioned(format!(
                    "the topics {first} and {name} are joined, but have {needed} and {found} partitions"
                )));
            }
        }
    }
    Ok(())
}

//! The topology of an application. All its parts are sorted, so the order in a request does not matter.

use std::{
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

/// Descriptions repeat the id of a subtopology for each task. Kafka Streams uses small numbers as ids.
const ID_BYTES_MAX: usize = 255;

/// Stored as text, such as `0_3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Task {
    /// An index into the sorted subtopologies.
    pub subtopology: usize,
    pub partition: u32,
}

impl From<Task> for String {
    fn from(task: Task) -> Self {
        format!("{}_{}", task.subtopology, task.partition)
    }
}

impl TryFrom<String> for Task {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let (subtopology, partition) = text.split_once('_').unwrap_or_default();
        Ok(Self { subtopology: subtopology.parse()?, partition: partition.parse()? })
    }
}

/// A task as members name it: the id of a subtopology, and a partition.
pub type NamedTask = (Arc<str>, i32);

/// Numbers of partitions, by topic.
pub(super) type Counts = BTreeMap<Arc<str>, u32>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    pub epoch: i32,
    /// Sorted by id.
    pub subtopologies: Vec<Subtopology>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subtopology {
    pub id: Arc<str>,
    /// The topics that it reads and that the user creates.
    pub sources: BTreeSet<Arc<str>>,
    pub repartition_sources: InternalTopics,
    pub repartition_sinks: BTreeSet<Arc<str>>,
    pub changelogs: InternalTopics,
    /// Sets of its inputs that must have the same number of partitions.
    pub copartitioned: BTreeSet<BTreeSet<Arc<str>>>,
}

pub type InternalTopics = BTreeMap<Arc<str>, InternalTopic>;

/// A topic that the broker creates for the application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InternalTopic {
    /// `None` if the broker computes the number.
    pub partitions: Option<u32>,
    pub replication_factor: Option<i16>,
    pub settings: BTreeMap<Arc<str>, Arc<str>>,
}

/// Approximately how many bytes a text takes as an entry of a small map.
pub(super) fn entry_bytes(text: &str) -> usize {
    192 + text.len()
}

impl Topology {
    /// All topics that it names, some of them several times.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subtopologies
            .iter()
            .flat_map(|it| it.inputs().chain(&it.repartition_sinks).chain(it.changelogs.keys()))
    }

    pub fn subtopology_of(&self, task: Task) -> Option<&Subtopology> {
        self.subtopologies.get(task.subtopology)
    }

    pub(super) fn task(&self, (id, partition): &NamedTask) -> Option<Task> {
        let subtopology = self.subtopologies.binary_search_by(|it| it.id.cmp(id)).ok()?;
        Some(Task { subtopology, partition: u32::try_from(*partition).ok()? })
    }

    /// The index of the subtopology that reads each topic.
    pub(super) fn readers(&self) -> BTreeMap<&Arc<str>, usize> {
        let indexed = self.subtopologies.iter().enumerate();
        indexed.flat_map(|(index, it)| it.inputs().map(move |name| (name, index))).collect()
    }

    /// Returns the reason if no set of topics could make this topology work.
    pub(super) fn check(&self) -> Result<(), String> {
        if !self.subtopologies.is_sorted_by(|one, next| one.id < next.id) {
            return Err("two subtopologies have the same id".into());
        }
        let counts = inherit_counts(self, |_| 1);
        let mut read = BTreeSet::new();
        for subtopology in &self.subtopologies {
            if subtopology.id.len() > ID_BYTES_MAX {
                return Err(format!("the id of a subtopology has more than {ID_BYTES_MAX} bytes"));
            }
            if subtopology.inputs().next().is_none() {
                return Err(format!("subtopology {} reads no topic", subtopology.id));
            }
            // So a group never has more tasks than the broker has partitions.
            if let Some(name) = subtopology.inputs().find(|name| !read.insert(*name)) {
                return Err(format!("topic {name} is read twice"));
            }
            if let Some(name) = subtopology.inputs().find(|name| !counts.contains_key(*name)) {
                return Err(format!("no source topic leads to the repartition topic {name}"));
            }
            if let Some((name, _)) = subtopology.changelogs.iter().find(|(_, it)| it.partitions.is_some()) {
                return Err(format!("the changelog {name} must not have a number of partitions"));
            }
        }
        Ok(())
    }

    pub(super) fn held_bytes(&self) -> usize {
        let others = self.subtopologies.iter().flat_map(|it| {
            let settings = it.internal_topics().flat_map(|(_, topic)| &topic.settings);
            settings
                .flat_map(|(name, value)| [name, value])
                .chain(it.copartitioned.iter().flatten())
                .chain([&it.id])
        });
        // The plan names the topics again.
        self.topics().chain(self.topics()).chain(others).map(|text| entry_bytes(text)).sum()
    }
}

impl Subtopology {
    /// All topics that it reads.
    pub fn inputs(&self) -> impl Iterator<Item = &Arc<str>> {
        self.sources.iter().chain(self.repartition_sources.keys())
    }

    pub(super) fn internal_topics(&self) -> impl Iterator<Item = (&Arc<str>, &InternalTopic)> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }
}

/// Gives each repartition topic without a count the greatest count among the inputs of its writers. A join on a foreign key
/// forms a cycle. The greatest counts spread first, so one visit to each subtopology is enough even then.
pub(super) fn inherit_counts(topology: &Topology, of_source: impl Fn(&str) -> u32) -> Counts {
    let readers = topology.readers();
    let mut counts = Counts::new();
    for it in &topology.subtopologies {
        counts.extend(it.sources.iter().map(|name| (name.clone(), of_source(name))));
        counts.extend(
            it.repartition_sources.iter().filter_map(|(name, it)| Some((name.clone(), it.partitions?))),
        );
    }
    let mut queue = BinaryHeap::from_iter(
        readers.iter().filter_map(|(name, reader)| Some((*counts.get(*name)?, *reader))),
    );
    let mut unvisited = Vec::from_iter(topology.subtopologies.iter().map(Some));
    while let Some((count, index)) = queue.pop() {
        for sink in unvisited[index].take().into_iter().flat_map(|it| &it.repartition_sinks) {
            let count = *counts.entry(sink.clone()).or_insert(count);
            queue.extend(readers.get(sink).map(|reader| (count, *reader)));
        }
    }
    counts
}

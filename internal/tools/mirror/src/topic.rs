//! A copied topic, as the source and the target have it.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use ottla_cli_shared::lookup::Partition;

use crate::behaviour::Behaviour;

/// The settings of a topic of the source.
#[derive(Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Settings {
    /// The settings to copy, each with its value and whether the topic sets it itself.
    pub(crate) copied: BTreeMap<String, (String, bool)>,
    pub behaviour: Behaviour,
}

impl Settings {
    pub fn value(&self, name: &str) -> Option<&str> {
        self.copied.get(name).map(|(value, _)| &**value)
    }

    pub fn cleanup_policy(&self) -> &str {
        self.value("cleanup.policy").unwrap_or("delete")
    }

    pub fn is_compacted(&self) -> bool {
        self.cleanup_policy().contains("compact")
    }

    pub fn batch_bytes_max(&self) -> usize {
        self.value("max.message.bytes").and_then(|value| value.parse().ok()).unwrap_or(1_000_000)
    }
}

/// The selected topics by their names in the source.
pub type Topics = BTreeMap<Arc<str>, Rc<Topic>>;

/// A topic of the source, and its copy.
#[derive(Hash)]
pub struct Topic {
    pub source: Side,
    pub target: Side,
    /// The settings that the copy should have.
    pub settings: Rc<Settings>,
}

/// A topic in one cluster.
#[derive(Hash, PartialEq)]
pub struct Side {
    pub name: Arc<str>,
    /// `None` before Kafka 2.8.
    pub id: Option<[u8; 16]>,
    /// 0 if the topic is missing.
    pub partitions: i32,
}

impl Topic {
    /// The partitions of the source.
    pub fn partitions(&self) -> impl Iterator<Item = Partition> {
        (0..self.source.partitions).map(|number| (self.source.name.clone(), number))
    }

    /// The partition with this number in the target.
    pub fn copy_of(&self, number: i32) -> Partition {
        (self.target.name.clone(), number)
    }

    /// Whether the target has all partitions.
    pub fn is_created(&self) -> bool {
        self.target.partitions >= self.source.partitions
    }

    /// Whether neither side was created again since `earlier`.
    pub fn is_same(&self, earlier: &Self) -> bool {
        (self.source.id, self.target.id) == (earlier.source.id, earlier.target.id)
    }
}

//! Keeps the mirror away from topics of the target that are no copies. The source's retention could delete their records.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use ottla_cli_shared::failure::Result;

use crate::{
    mirror::Mirror,
    partition::Progresses,
    progress,
    topic::{Topic, Topics},
};

/// The topics with a conflict, each with its message. It lasts until one side is created again, because retention can
/// remove the records that show it.
#[derive(Default)]
pub struct Conflicts(BTreeMap<Arc<str>, (Rc<Topic>, String)>);

impl Conflicts {
    /// Adds the conflicts of these partitions.
    pub fn add(&mut self, progresses: &Progresses) {
        for (partition, progress) in progresses {
            if let Some(message) = progress.explain_conflict(partition) {
                self.0.entry(partition.0.clone()).or_insert((progress.topic.clone(), message));
            }
        }
    }

    /// Returns the topics that the mirror may change, and reports the others. It checks those that differ from `ready`.
    pub async fn admit(&mut self, mirror: &Mirror, all: &Topics, ready: &Topics) -> Result<Topics> {
        self.0.retain(|name, (earlier, _)| all.get(name).is_some_and(|it| it.is_same(earlier)));
        let is_checked = |topic: &Topic| {
            let is_unchanged = |earlier: &Rc<Topic>| {
                topic.is_same(earlier) && topic.is_created() && topic.settings == earlier.settings
            };
            self.0.contains_key(&topic.source.name) || ready.get(&topic.source.name).is_some_and(is_unchanged)
        };
        let unchecked = all.values().filter(|it| !is_checked(it));
        let partitions =
            Vec::from_iter(unchecked.flat_map(|it| it.partitions().take(it.target.partitions as usize)));
        let found = progress::find(mirror, all, &partitions).await?;
        self.add(&found);

        let mut admitted = all.clone();
        for (name, _) in partitions.iter().filter(|it| !found.contains_key(it)) {
            admitted.remove(name);
        }
        for (name, (_, message)) in &self.0 {
            mirror.notes.problem(message);
            admitted.remove(name);
        }
        Ok(admitted)
    }

    /// The number of partitions in topics with a conflict.
    pub fn partitions(&self) -> usize {
        self.0.values().map(|(topic, _)| topic.source.partitions as usize).sum()
    }
}

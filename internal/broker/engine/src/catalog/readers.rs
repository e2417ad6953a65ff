//! Notes the groups that are reading a topic at its deletion. `groups/restarts.rs` moves them to the start of the next topic of that name.

use std::{collections::HashSet, sync::Arc};

use ottla_lean::boxed;
use ottla_storage::{StateStoreError, StoredGroup};

use super::Catalog;
use crate::{
    Topic,
    losses::offsets_of,
    notebook::{Change, Reader},
};

/// How many groups are read at a time, with their members.
const GROUP_PAGE: usize = 64;

/// Returns the topics in which the members of a group keep positions, or `None` if that is unknown.
pub(crate) type ReadTopics = Box<dyn Fn(&StoredGroup) -> Option<HashSet<Arc<str>>> + Send + Sync>;

impl Catalog {
    /// The caller must store the notebook before it deletes the topics, so that a crash cannot hide a reader.
    #[boxed]
    pub(super) async fn note_readers(&self, doomed: &[Arc<Topic>]) -> Result<(), StateStoreError> {
        let Some(read_topics) = self.read_topics.get() else { return Ok(()) };
        let (at, mut last) = (self.env.clock.wall().0, None::<Arc<str>>);
        loop {
            let page = self.env.storage.groups().load_groups(last.as_deref(), GROUP_PAGE).await?;
            let Some(end) = page.last() else { return Ok(()) };
            last = Some(end.row.id.clone());
            for group in &page {
                let names = match read_topics(group) {
                    Some(names) => names,
                    None => {
                        let offsets = offsets_of(&self.env, &group.row.id).await?;
                        offsets.into_iter().map(|it| it.topic_name).collect()
                    }
                };
                for topic in doomed.iter().filter(|it| names.contains(&it.name)) {
                    self.env.notebook.change(Change::AddReader(Reader {
                        group: group.row.id.to_string(),
                        topic: topic.name.to_string(),
                        topic_id: topic.id.0,
                        at,
                    }));
                }
            }
        }
    }
}

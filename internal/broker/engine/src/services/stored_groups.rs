//! Lists the stored share groups with bounded memory.

use std::sync::Arc;

use ottla_storage::{GroupKind, GroupStore, StateStoreError};

/// How many groups are listed at a time. An id can have 32 KiB.
const PAGE: usize = 100;

#[derive(Default)]
pub(crate) struct ShareGroups {
    /// The rest of the page, with the next id last.
    ids: Vec<Arc<str>>,
    last_listed: Option<Arc<str>>,
}

impl ShareGroups {
    pub(crate) async fn next(&mut self, store: &dyn GroupStore) -> Result<Option<Arc<str>>, StateStoreError> {
        while self.ids.is_empty() {
            let page = store.list_groups(self.last_listed.as_deref(), PAGE).await?;
            let Some(last) = page.last() else { break };
            self.last_listed = Some(last.id.clone());
            let shared = page.into_iter().filter(|it| it.kind == Some(GroupKind::Share));
            self.ids.extend(shared.map(|it| it.id).rev());
        }
        Ok(self.ids.pop())
    }
}

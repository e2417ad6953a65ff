//! Walks through the groups in the store, in the order of their ids, and through the offsets of a group. Only one page is in memory
//! at a time. Any broker can also read a group's interests here.

use std::{sync::Arc, vec};

use ottla_records::{Offset, TopicId};
use ottla_storage::{GroupKind, GroupListing, GroupStore, OffsetRow, StateStoreError};
use serde::Deserialize;

use super::start_positions::Interests;

/// The length of a page in a walk through the share groups.
const SHARE_PAGE: usize = 100;
/// How many offsets are read at a time.
const OFFSET_PAGE: usize = 1000;

/// A walk takes either single groups or whole pages. An id can have 32 KiB, so choose `page_len` with care.
pub(crate) struct StoredGroups<'a> {
    store: &'a dyn GroupStore,
    topic: Option<TopicId>,
    kind: Option<GroupKind>,
    page_len: usize,
    last_listed: Option<Arc<str>>,
    rest_of_page: vec::IntoIter<GroupListing>,
}

impl<'a> StoredGroups<'a> {
    /// Includes the groups that have only committed offsets.
    pub(crate) fn all(store: &'a dyn GroupStore, page_len: usize) -> Self {
        Self { store, topic: None, kind: None, page_len, last_listed: None, rest_of_page: Default::default() }
    }

    /// The groups that have committed offsets or the state of a queue in a topic.
    pub(crate) fn of_topic(store: &'a dyn GroupStore, topic: TopicId, page_len: usize) -> Self {
        Self { topic: Some(topic), ..Self::all(store, page_len) }
    }

    pub(crate) fn share_groups(store: &'a dyn GroupStore) -> Self {
        Self { kind: Some(GroupKind::Share), ..Self::all(store, SHARE_PAGE) }
    }

    pub(crate) async fn next(&mut self) -> Result<Option<GroupListing>, StateStoreError> {
        while self.rest_of_page.as_slice().is_empty()
            && let Some(page) = self.next_page().await?
        {
            self.rest_of_page = page.into_iter();
        }
        Ok(self.rest_of_page.next())
    }

    pub(crate) async fn next_page(&mut self) -> Result<Option<Vec<GroupListing>>, StateStoreError> {
        let after = self.last_listed.as_deref();
        let mut page = match self.topic {
            Some(topic) => self.store.groups_of_topic(topic, after, self.page_len).await?,
            None => self.store.list_groups(after, self.page_len).await?,
        };
        let Some(last) = page.last() else { return Ok(None) };
        self.last_listed = Some(last.id.clone());
        page.retain(|it| self.kind.is_none() || it.kind == self.kind);
        Ok(Some(page))
    }
}

/// Passes all offsets of a group to `visit`, page by page. Those of a topic follow each other.
pub(crate) async fn visit_offsets(
    store: &dyn GroupStore,
    group: &str,
    mut visit: impl FnMut(Vec<OffsetRow>),
) -> Result<(), StateStoreError> {
    let mut from = None;
    loop {
        let page = store.read_offset_page(group, from, OFFSET_PAGE).await?;
        visit(page.rows);
        from = page.next;
        if from.is_none() {
            return Ok(());
        }
    }
}

/// The interests in a group's row. The coordinator reports a row that is unreadable.
pub(crate) async fn stored_interests(
    store: &dyn GroupStore,
    group: &str,
) -> Result<Interests, StateStoreError> {
    #[derive(Deserialize)]
    struct Document {
        interests: Interests,
    }
    let stored = store.load_group(group).await?;
    let document = stored.and_then(|it| serde_json::from_slice::<Document>(&it.row.state).ok());
    Ok(document.map(|it| it.interests).unwrap_or_default())
}

/// Whether the broker has given a group all these offsets, and no client has committed any. They then do not show what it has read.
pub(crate) async fn has_never_committed(
    store: &dyn GroupStore,
    group: &str,
    offsets: &[OffsetRow],
) -> Result<bool, StateStoreError> {
    let may_be_given = !offsets.is_empty() && offsets.iter().all(|it| it.offset == Offset::ZERO);
    Ok(may_be_given && stored_interests(store, group).await?.has_only_given_offsets())
}

//! Lists the keys of a store with the API of S3. Not all of them sort their keys.
//!
//! A store that does not sort may refuse `start-after`, ignore it, or apply it in its own order. The last habit drops keys
//! without a sign. So no request has that parameter until the store has listed many keys in order. One answer that is out
//! of order ends this trust. The test needs no writes, so a restore can use it too.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

use object_store::{
    Error as StoreError, ObjectMeta,
    list::{PaginatedListOptions, PaginatedListStore},
};
use ottla_storage::{KeyPage, MoreKeys};
use parking_lot::Mutex;

use super::{errors::refuses_parameter, prefix::Prefix};

/// This many keys are not in order by chance.
const PROOF_KEYS: usize = 32;
/// Stands for all folders in [`KeyOrder::sorted_folders`].
const ALL_FOLDERS: &str = "";

/// The order of the store's keys, as far as its answers have shown it.
#[derive(Debug, Default)]
pub(super) struct KeyOrder {
    is_unsorted: AtomicBool,
    /// The top folders whose keys were in order. Keys that were also written in that order prove nothing about other
    /// folders, because the store may sort by time.
    sorted_folders: Mutex<BTreeSet<String>>,
}

/// The keys below `prefix` that follow `after`.
pub(super) struct Query<'a> {
    pub(super) store: &'a dyn PaginatedListStore,
    pub(super) root: &'a Prefix,
    pub(super) prefix: &'a str,
    pub(super) after: Option<&'a str>,
}

/// Objects in the store's order, and the token of the next page.
struct Answer {
    objects: Vec<ObjectMeta>,
    token: Option<String>,
}

impl KeyOrder {
    /// See [`Objects::list_page`](ottla_storage::Objects::list_page).
    pub(super) async fn page(&self, query: &Query<'_>, token: Option<&str>) -> Result<KeyPage, StoreError> {
        if token.is_none() && !self.is_unsorted.load(Ordering::Relaxed) {
            if let Some(page) = self.sorted_page(query).await? {
                return Ok(page);
            }
            if !self.is_unsorted.swap(true, Ordering::Relaxed) {
                tracing::info!(
                    "the bucket does not list keys in order, so each listing reads a whole folder"
                );
            }
        }
        let answer = query.request(None, None, token.map(Into::into)).await?;
        Ok(query.page_of(answer, MoreKeys::Anywhere))
    }

    /// `None` if the store does not sort, or lacks `start-after`.
    async fn sorted_page(&self, query: &Query<'_>) -> Result<Option<KeyPage>, StoreError> {
        let folder = query.prefix.split('/').next().unwrap_or_default();
        let is_trusted = self.sorted_folders.lock().iter().any(|it| it == folder || it == ALL_FOLDERS);
        if !is_trusted {
            // These keys may all precede `after`, so a short page saves their download.
            let answer = query.first_objects(None, query.after.map(|_| PROOF_KEYS)).await?;
            if !answer.is_sorted_from(None) {
                return Ok(None);
            }
            if answer.objects.len() >= PROOF_KEYS {
                let is_by_time = answer.objects.is_sorted_by_key(|it| it.last_modified);
                self.sorted_folders.lock().insert(if is_by_time { folder } else { ALL_FOLDERS }.into());
            }
            let page = query.page_of(answer, |_| MoreKeys::Later);
            if page.more == MoreKeys::None || !page.keys.is_empty() {
                return Ok(Some(page));
            }
        }
        let offset = query.after.map(|after| query.root.path(after));
        let offset = offset.as_ref().map(AsRef::as_ref);
        match query.first_objects(offset, None).await {
            Ok(answer) => {
                Ok(answer.is_sorted_from(offset).then(|| query.page_of(answer, |_| MoreKeys::Later)))
            }
            Err(error) if offset.is_some() && refuses_parameter(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Query<'_> {
    /// At least [`PROOF_KEYS`] objects, unless the listing ends earlier. Deleted versions can make pages short, or empty.
    async fn first_objects(
        &self,
        offset: Option<&str>,
        max_keys: Option<usize>,
    ) -> Result<Answer, StoreError> {
        let mut answer = self.request(offset, max_keys, None).await?;
        while answer.objects.len() < PROOF_KEYS && answer.token.is_some() {
            let next = self.request(offset, None, answer.token).await?;
            answer.objects.extend(next.objects);
            answer.token = next.token;
        }
        Ok(answer)
    }

    async fn request(
        &self,
        offset: Option<&str>,
        max_keys: Option<usize>,
        token: Option<String>,
    ) -> Result<Answer, StoreError> {
        let offset = offset.map(Into::into);
        let page_token = token.clone();
        let options =
            PaginatedListOptions { offset, max_keys, page_token, ..PaginatedListOptions::default() };
        let page =
            self.store.list_paginated(Some(&format!("{}/", self.root.path(self.prefix))), options).await?;
        let next = page.page_token.filter(|it| !it.is_empty());
        if next.is_some() && next == token {
            return Err(StoreError::Generic { store: "S3", source: "a listing repeats its page".into() });
        }
        Ok(Answer { objects: page.result.objects, token: next })
    }

    /// `more` gets the token, if the answer has one.
    fn page_of(&self, answer: Answer, more: fn(String) -> MoreKeys) -> KeyPage {
        let keys = answer.objects.iter().map(|it| self.root.key(&it.location));
        let keys = BTreeSet::from_iter(keys.filter(|key| Some(key.as_str()) > self.after));
        KeyPage { keys: keys.into_iter().collect(), more: answer.token.map_or(MoreKeys::None, more) }
    }
}

impl Answer {
    fn is_sorted_from(&self, offset: Option<&str>) -> bool {
        offset.into_iter().chain(self.objects.iter().map(|it| it.location.as_ref())).is_sorted()
    }
}

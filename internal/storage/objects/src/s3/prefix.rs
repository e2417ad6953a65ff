//! The calls that are the same for all stores: writing, reading, listing and deleting below a prefix.

use std::{collections::BTreeMap, future::ready, ops::Range, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::{
    Error as StoreError, GetOptions, GetResult, ObjectStore, PutOptions, PutPayload, path::Path,
};
use ottla_storage::{ObjectError, Revision};
use tokio::time::sleep;

use super::{
    S3Error,
    errors::{failed, is_beyond_end, is_missing, is_throttled, is_whole_object},
};
use crate::limits::{PAGE, REVISION_BYTES_MAX};

/// Google and R2 allow one change of an object each second. Brokers that start together all write the token and the mark.
const THROTTLED_PAUSE: Duration = Duration::from_millis(1100);
const THROTTLED_REPEATS: usize = 3;

/// The common beginning of all keys. Its methods are those of [`Objects`](ottla_storage::Objects).
#[derive(Debug)]
pub(super) struct Prefix(Path);

impl Prefix {
    /// Splits `BUCKET/PREFIX`.
    pub(super) fn split(location: &str) -> Result<(&str, Self), S3Error> {
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let is_plain =
            |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._/".contains(&byte));
        let prefix = Path::parse(prefix)
            .ok()
            .filter(|_| !bucket.is_empty() && is_plain(location))
            .ok_or(S3Error::Url)?;
        Ok((bucket, Self(prefix)))
    }

    pub(super) fn path(&self, key: &str) -> Path {
        self.0.parts().chain(Path::from(key).parts()).collect()
    }

    /// The reverse of [`path`](Self::path).
    pub(super) fn key(&self, path: &Path) -> String {
        path.as_ref().get(self.0.as_ref().len()..).unwrap_or_default().trim_start_matches('/').into()
    }

    pub(super) async fn put(
        &self,
        store: &dyn ObjectStore,
        key: &str,
        pieces: Vec<Bytes>,
        options: PutOptions,
    ) -> Result<(), StoreError> {
        let path = self.path(key);
        let payload = PutPayload::from_iter(pieces);
        for _ in 0..THROTTLED_REPEATS {
            match store.put_opts(&path, payload.clone(), options.clone()).await {
                Err(error) if is_throttled(&error) => sleep(THROTTLED_PAUSE).await,
                result => return result.map(drop),
            }
        }
        store.put_opts(&path, payload, options).await.map(drop)
    }

    pub(super) async fn get(
        &self,
        store: &dyn ObjectStore,
        key: &str,
        range: Range<u64>,
    ) -> Result<Bytes, ObjectError> {
        let len = (range.end - range.start) as usize;
        // HTTP has no empty range.
        if len == 0 {
            return Ok(Bytes::new());
        }
        let download = match self.open(store, key, Some(range.clone())).await {
            // A store may answer with the status 200 if the range covers the object. `object_store` takes that for an error.
            Err(error) if range.start == 0 && is_whole_object(&error) => self.open(store, key, None).await?,
            opened => opened?,
        };
        match download {
            Some(download) => receive(download, len).await,
            None => Ok(Bytes::new()),
        }
    }

    pub(super) async fn revision(
        &self,
        store: &dyn ObjectStore,
        key: &str,
    ) -> Result<Option<Revision>, ObjectError> {
        let download = match self.open(store, key, None).await {
            Ok(Some(download)) => download,
            Ok(None) | Err(ObjectError::Missing(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        let tag = download.meta.e_tag.clone();
        let version = download.meta.version.clone().filter(|it| it != "null");
        Ok(Some(Revision { bytes: receive(download, REVISION_BYTES_MAX).await?, tag, version }))
    }

    /// Only for a store that is known to sort.
    pub(super) async fn list(
        &self,
        store: &dyn ObjectStore,
        prefix: &str,
        after: Option<&str>,
    ) -> Result<Vec<String>, ObjectError> {
        let directory = self.path(prefix);
        let found = match after {
            Some(after) => store.list_with_offset(Some(&directory), &self.path(after)),
            None => store.list(Some(&directory)),
        };
        // A store may ignore the offset, as Azure's emulator does.
        let is_later = |key: &String| ready(Some(key.as_str()) > after);
        found
            .map_ok(|object| self.key(&object.location))
            .try_filter(is_later)
            .take(PAGE)
            .try_collect()
            .await
            .map_err(failed)
    }

    pub(super) async fn delete(&self, store: &dyn ObjectStore, keys: &[String]) -> Result<(), ObjectError> {
        let mut left = BTreeMap::from_iter(keys.iter().map(|key| (self.path(key), key)));
        let mut results =
            store.delete_stream(stream::iter(Vec::from_iter(left.keys().cloned().map(Ok))).boxed());
        let mut refusal = None;
        while let Some(result) = results.next().await {
            match result {
                Ok(path) => _ = left.remove(&path),
                Err(ref error @ StoreError::NotFound { ref path, .. }) if is_missing(error) => {
                    left.remove(&Path::from(path.as_str()));
                }
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        refusal.map_or(Ok(()), |error| {
            let keys = left.into_values().cloned().collect();
            Err(ObjectError::Undeleted { keys, why: failed(error).to_string().into() })
        })
    }

    /// Begins a download. `None` if the object ends before the range.
    async fn open(
        &self,
        store: &dyn ObjectStore,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<Option<GetResult>, ObjectError> {
        let has_range = range.is_some();
        match store.get_opts(&self.path(key), GetOptions::new().with_range(range)).await {
            Err(error) if is_missing(&error) => Err(ObjectError::Missing(key.into())),
            Err(error) if has_range && is_beyond_end(&error) => Ok(None),
            result => result.map(Some).map_err(failed),
        }
    }
}

/// Reads the beginning of a download, up to this length.
async fn receive(download: GetResult, len: usize) -> Result<Bytes, ObjectError> {
    let announced = download.range.end.saturating_sub(download.range.start);
    let mut bytes = Vec::with_capacity(announced.min(len as u64) as usize);
    let mut pieces = download.into_stream();
    while let Some(piece) = pieces.try_next().await.map_err(failed)? {
        let space = len - bytes.len();
        bytes.extend_from_slice(&piece[..space.min(piece.len())]);
        if piece.len() > space {
            break;
        }
    }
    Ok(bytes.into())
}

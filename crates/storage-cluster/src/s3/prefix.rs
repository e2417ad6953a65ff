//! The calls that are the same for all stores: reading, listing and deleting below a cluster's prefix.

use std::{future::ready, ops::Range};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::{Error as StoreError, GetOptions, GetResult, ObjectStore, path::Path};

use super::S3Error;
use crate::objects::{ObjectError, Revision};

/// The most keys that S3 lists or deletes in one request.
const PAGE: usize = 1000;
/// How much of a [`Revision`] is read.
const REVISION_BYTES_MAX: u64 = 1024;

/// The common beginning of a cluster's keys. Its methods are those of [`Objects`](crate::objects::Objects).
#[derive(Debug)]
pub(super) struct Prefix(Path);

impl Prefix {
    /// Splits `BUCKET/PREFIX`.
    pub(super) fn split(place: &str) -> Result<(&str, Self), S3Error> {
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let is_plain =
            |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._/".contains(&byte));
        let prefix =
            Path::parse(prefix).ok().filter(|_| !bucket.is_empty() && is_plain(place)).ok_or(S3Error::Url)?;
        Ok((bucket, Self(prefix)))
    }

    pub(super) fn path(&self, key: &str) -> Path {
        self.0.parts().chain(Path::from(key).parts()).collect()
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
        match self.open(store, key, range).await? {
            Some(download) => receive(download, len).await,
            None => Ok(Bytes::new()),
        }
    }

    pub(super) async fn revision(
        &self,
        store: &dyn ObjectStore,
        key: &str,
    ) -> Result<Option<Revision>, ObjectError> {
        let download = match self.open(store, key, 0..REVISION_BYTES_MAX).await {
            Ok(Some(download)) => download,
            Ok(None) => return Ok(Some(Revision::default())),
            Err(ObjectError::Missing(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        let (tag, version) =
            (download.meta.e_tag.clone(), download.meta.version.clone().filter(|it| it != "null"));
        Ok(Some(Revision { bytes: receive(download, REVISION_BYTES_MAX as usize).await?, tag, version }))
    }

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
        let key = |path: Path| {
            format!("{prefix}{}", &path.as_ref()[directory.as_ref().len().min(path.as_ref().len())..])
        };
        // A store may ignore the offset, as Azure's emulator does.
        let is_later = |key: &String| ready(Some(key.as_str()) > after);
        found
            .map_ok(|object| key(object.location))
            .try_filter(is_later)
            .take(PAGE)
            .try_collect()
            .await
            .map_err(failed)
    }

    pub(super) async fn delete(&self, store: &dyn ObjectStore, keys: &[String]) -> Result<(), ObjectError> {
        let paths = Vec::from_iter(keys.iter().map(|key| Ok(self.path(key))));
        let mut results = store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            if let Some(error) = result.err().filter(|error| !is_missing(error)) {
                return Err(failed(error));
            }
        }
        Ok(())
    }

    /// Begins a download. `None` if the object ends before the range.
    async fn open(
        &self,
        store: &dyn ObjectStore,
        key: &str,
        range: Range<u64>,
    ) -> Result<Option<GetResult>, ObjectError> {
        match store.get_opts(&self.path(key), GetOptions::new().with_range(Some(range))).await {
            Err(error) if is_missing(&error) => Err(ObjectError::Missing(key.into())),
            Err(error)
                if ["InvalidRange", "416 Range Not"].iter().any(|it| error.to_string().contains(it)) =>
            {
                Ok(None)
            }
            result => result.map(Some).map_err(failed),
        }
    }
}

/// Reads a download of at most this length.
async fn receive(download: GetResult, len: usize) -> Result<Bytes, ObjectError> {
    let (mut bytes, mut pieces) = (Vec::with_capacity(len), download.into_stream());
    while let Some(piece) = pieces.try_next().await.map_err(failed)? {
        if bytes.len() + piece.len() > len {
            return Err(ObjectError::Failed("the server has sent more than was asked for".into()));
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.into())
}

fn is_missing(error: &StoreError) -> bool {
    let lacks_bucket = |text: String| text.contains("NoSuchBucket") || text.contains("ContainerNotFound");
    matches!(error, StoreError::NotFound { source, .. } if !lacks_bucket(source.to_string()))
}

/// The error with its innermost cause, and without the XML of a response.
pub(super) fn failed(error: StoreError) -> ObjectError {
    let text = error.to_string();
    let between = |open: &str, close: &str| Some(text.split_once(open)?.1.split_once(close)?.0);
    let cause = std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source()).last();
    ObjectError::Failed(match between("<Code>", "</Code>").zip(between("<Message>", "</Message>")) {
        // Azure adds lines with the id and the time of the request.
        Some((code, message)) => format!("{code}: {}", message.lines().next().unwrap_or_default()).into(),
        None => cause.map_or(text.clone(), ToString::to_string).into(),
    })
}

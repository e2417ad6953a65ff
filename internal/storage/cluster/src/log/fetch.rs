//! Gets runs and directories from the cache, the bucket or the database, and checks them.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_records::{LogId, Offset};
use ottla_storage::ReadError;

use crate::{
    cache::{Block, Cache, Segment},
    content::{Placed, Spot},
    format::Directory,
    incarnation::Incarnation,
    meta::{Lost, SegmentQuery, SegmentRow},
    objects::{ObjectError, ObjectId},
    rope::Rope,
    shared::{Shared, StorageState},
};

/// A download takes at least this much, if its object has it. Other logs' runs lie beside the wanted one.
const DOWNLOAD_MIN: usize = 256 << 10;

impl StorageState {
    /// The spot of a run. If the object is unknown, a download takes nothing behind the run.
    pub(super) fn spot(&self, placed: Placed) -> Spot {
        let object_size = self.objects.get(&placed.object).map_or(0, |object| object.size);
        Spot { placed, object_size, is_in_segment: false }
    }
}

/// The reasons why bytes cannot be had.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum FetchError {
    /// The object is gone or damaged. If it is gone, a merge may have replaced it a moment ago.
    #[error("object {0} {1}")]
    Invalid(ObjectId, String),
    /// The bucket does not answer.
    #[error("{0}")]
    Bucket(Arc<str>),
    /// The object is gone, and compaction has changed its batches.
    #[error("the records were compacted while they were read")]
    Compacted,
    /// The database does not answer.
    #[error(transparent)]
    Lost(#[from] Lost),
}

impl FetchError {
    pub(crate) fn at(self, offset: Offset) -> ReadError {
        match self {
            Self::Invalid(..) => ReadError::Damaged { offset, detail: self.to_string().into() },
            Self::Bucket(why) => ReadError::Failed(why),
            Self::Compacted => ReadError::Failed(self.to_string().into()),
            Self::Lost(_) => ReadError::Moved,
        }
    }

    pub(crate) fn damaged(placed: &Placed) -> Self {
        Self::Invalid(placed.object, format!("has a damaged run at byte {}", placed.run.at))
    }
}

/// Discards a block whose download fails or is dropped. The cache counts and evicts only loaded blocks.
struct Unfinished<'a>(&'a Cache, Option<&'a Arc<Block>>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        self.1.inspect(|block| self.0.discard(block));
    }
}

impl Shared {
    /// Gets a part of an object, without the cache. The result has exactly this length.
    pub(crate) async fn download(
        &self,
        incarnation: &Incarnation,
        object: ObjectId,
        is_inline: bool,
        range: Range<usize>,
    ) -> Result<Bytes, FetchError> {
        let bytes = if is_inline {
            incarnation
                .meta
                .body(object)
                .await?
                .filter(|body| body.len() >= range.end)
                .map(|body| body.slice(range.clone()))
        } else {
            match self.bucket.get(object, range.clone()).await {
                Ok(bytes) => Some(bytes),
                Err(ObjectError::Missing(_)) => None,
                Err(ObjectError::Failed(why) | ObjectError::Undeleted { why, .. }) => {
                    return Err(FetchError::Bucket(why));
                }
            }
        };
        let bytes = bytes.filter(|bytes| bytes.len() == range.len());
        bytes.ok_or_else(|| FetchError::Invalid(object, "is missing or too short".into()))
    }

    /// Gets the directory that follows the batches of an object in the bucket.
    pub(crate) async fn download_directory(
        &self,
        incarnation: &Incarnation,
        object: ObjectId,
        size: u32,
        len: u32,
    ) -> Result<Directory, FetchError> {
        let _memory = self.bucket.reserve(len as usize).await;
        let bytes =
            self.download(incarnation, object, false, size as usize..size as usize + len as usize).await?;
        decode_directory(object, size, &bytes)
    }

    /// Gets a run through the cache.
    pub(crate) async fn fetch_run(
        &self,
        incarnation: &Incarnation,
        placed: &Placed,
    ) -> Result<Bytes, FetchError> {
        let spot = self.state.lock().spot(*placed);
        self.fetch_spot(incarnation, &spot, 0).await
    }

    /// The same. A download from a segment also takes up to `ahead` bytes that follow the run.
    pub(super) async fn fetch_spot(
        &self,
        incarnation: &Incarnation,
        spot: &Spot,
        ahead: usize,
    ) -> Result<Bytes, FetchError> {
        let (placed, Range { start, end }) = (&spot.placed, spot.placed.run.range());
        let size = end.max(spot.object_size as usize);
        let range = if placed.is_inline {
            0..size
        } else if spot.is_in_segment {
            start..size.min(end + ahead)
        } else {
            start..(start + DOWNLOAD_MIN).clamp(end, size)
        };
        let block = self.cache.block(placed, range);
        let mut unfinished = Unfinished(&self.cache, Some(&block));
        let mut memory = None;
        let load = async {
            memory = self.bucket.reserve(block.range.len()).await;
            self.untaken.pause().await;
            let bytes =
                self.download(incarnation, block.object, placed.is_inline, block.range.clone()).await?;
            self.cache.loaded(block.clone());
            Ok(Rope::from_iter([bytes]))
        };
        let loaded = block.bytes.get_or_try_init(|| load).await;
        let bytes =
            loaded.and_then(|_| block.shared_run(placed).ok_or_else(|| FetchError::damaged(placed)))?;
        unfinished.1 = None;
        Ok(bytes)
    }

    /// Gets the directory of a segment.
    pub(crate) async fn open_segment(
        &self,
        incarnation: &Incarnation,
        row: SegmentRow,
    ) -> Result<Segment, FetchError> {
        let directory = self.download_directory(incarnation, row.object, row.size, row.directory_len).await?;
        Ok(Segment { row, directory })
    }

    /// The first segment of a log that ends after this offset.
    pub(crate) async fn segment_after(
        &self,
        incarnation: &Incarnation,
        log: LogId,
        offset: Offset,
    ) -> Result<Option<Arc<Segment>>, FetchError> {
        if let Some(segment) = self.cache.segment(log, offset) {
            return Ok(Some(segment));
        }
        let generation = self.cache.generation();
        let Some(row) = incarnation.meta.segments(&[SegmentQuery::after(log, offset)], 1).await?.pop() else {
            return Ok(None);
        };
        let segment = Arc::new(self.open_segment(incarnation, row).await?);
        self.cache.add_segment(segment.clone(), generation);
        Ok(Some(segment))
    }
}

/// Reads the directory of an object whose batches have this size.
pub(crate) fn decode_directory(object: ObjectId, size: u32, bytes: &[u8]) -> Result<Directory, FetchError> {
    let invalid = |why| FetchError::Invalid(object, format!("has an unreadable directory: {why}"));
    match Directory::decode(bytes) {
        Ok(directory) if directory.size() == size => Ok(directory),
        Ok(_) => Err(invalid("it belongs to another object".into())),
        Err(error) => Err(invalid(error.to_string())),
    }
}

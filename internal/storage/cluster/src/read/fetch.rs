//! Gets runs and the directories of segments through the cache, and checks them.

use std::{slice, sync::Arc};

use bytes::Bytes;
use ottla_budget::Reservation;
use ottla_records::{LogId, Offset};
use ottla_storage::ReadRequest;
use tokio::time::Instant;

use super::Reader;
use crate::{
    bucket::{FetchError, decode_directory},
    cache::{Claim, Demand, Kind, Segment, Taken},
    format::Directory,
    incarnation::Incarnation,
    meta::{SegmentQuery, SegmentRow},
    rope::Rope,
    runs::Placed,
};

/// A second request costs more time than this many bytes.
const SMALL_SEGMENT_BYTES: usize = 64 << 10;

impl Reader {
    /// Gets a run through the cache.
    pub(crate) async fn fetch_run(
        self: &Arc<Self>,
        incarnation: &Incarnation,
        placed: &Placed,
    ) -> Result<Bytes, FetchError> {
        let (spot, range) = (self.state.read().logs.objects().spot(*placed), placed.run.range());
        let runs = slice::from_ref(&spot);
        let request = ReadRequest::new(placed.run.base, range.len());
        let demand = Demand {
            runs,
            needed: 1,
            request,
            is_announced: false,
            may_wait: false,
            is_followed_tail: false,
        };
        let claim = self.cache.claim(demand).pop().expect("a read that must return a batch gets a block");
        let bytes = self.fetch_claimed(incarnation, placed, &claim).await?;
        if claim.block.kind == Kind::Shared {
            self.note_read(&[Taken { block: claim.block.clone(), run_at: range.start, range }]);
        }
        Ok(bytes)
    }

    /// Gets a run from its block.
    pub(super) async fn fetch_claimed(
        &self,
        incarnation: &Incarnation,
        placed: &Placed,
        claim: &Claim,
    ) -> Result<Bytes, FetchError> {
        let _memory = self.load(incarnation, claim).await?;
        claim.block.shared_run(placed).ok_or_else(|| {
            self.cache.discard(&claim.block);
            FetchError::damaged(placed)
        })
    }

    /// Downloads a block, unless another reader does. The result is the memory of the download, if the cache had none for it.
    async fn load(
        &self,
        incarnation: &Incarnation,
        Claim { block, .. }: &Claim,
    ) -> Result<Option<Reservation>, FetchError> {
        let mut memory = None;
        let download = async {
            if !self.cache.has_memory_for(block) {
                memory = self.bucket.reserve(block.range.len()).await;
            }
            self.untaken.pause().await;
            let began = Instant::now();
            let is_inline = block.kind == Kind::Row;
            let bytes = self.bucket.download(incarnation, block.object, is_inline, block.range.clone()).await;
            match &bytes {
                Ok(_) => self.cache.note_loaded(block, began.elapsed()),
                Err(error) => {
                    self.cache.discard(block);
                    if matches!(error, FetchError::Bucket(_)) {
                        self.cache.note_failure(began.elapsed());
                    }
                }
            }
            bytes.map(|bytes| Rope::from_iter([bytes]))
        };
        block.bytes.get_or_try_init(|| download).await?;
        Ok(memory)
    }

    /// Tells the cache what a consumer has got, and starts the downloads that have waited for that memory.
    pub(super) fn note_read(self: &Arc<Self>, taken: &[Taken]) {
        self.load_in_background(self.cache.note_read(taken));
    }

    pub(super) fn load_in_background(self: &Arc<Self>, claims: Vec<Claim>) {
        for claim in claims.into_iter().filter(|it| it.is_new) {
            let reader = self.clone();
            self.tasks.spawn(async move {
                if let Some(incarnation) = reader.state.incarnation() {
                    // The read itself reports any error.
                    let _ = reader.load(&incarnation, &claim).await;
                }
            });
        }
    }

    /// Gets the directory of a segment.
    pub(crate) async fn open_segment(
        &self,
        incarnation: &Incarnation,
        row: SegmentRow,
    ) -> Result<Segment, FetchError> {
        self.suspects.check_directory(&row)?;
        let download = || self.download_directory(incarnation, row);
        let directory = self.cache.opening(row.object).get_or_init(download).await.clone();
        if let Err(FetchError::Invalid(..)) = directory {
            self.suspects.add(row.log, row.end.plus(-1));
        }
        Ok(Segment { row, directory: directory?, later: Default::default() })
    }

    /// The batches of a small segment come in the same download, and go into the cache.
    async fn download_directory(
        &self,
        incarnation: &Incarnation,
        row: SegmentRow,
    ) -> Result<Directory, FetchError> {
        let size = row.size as usize;
        let len = row.size as usize + row.directory_len as usize;
        if len > SMALL_SEGMENT_BYTES {
            return self
                .bucket
                .download_directory(incarnation, row.object, row.size, row.directory_len)
                .await;
        }
        let _memory = self.bucket.reserve(len).await;
        let bytes = self.bucket.download(incarnation, row.object, false, 0..len).await?;
        let directory = decode_directory(row.object, row.size, &bytes[size..])?;
        self.cache.add_small_segment(row.object, bytes.slice(..size));
        Ok(directory)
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
        // The read's announcement may have been quicker.
        if let Some(segment) = self.cache.segment(log, offset).filter(|it| it.row.object == row.object) {
            return Ok(Some(segment));
        }
        let segment = Arc::new(self.open_segment(incarnation, row).await?);
        self.cache.add_segment(segment.clone(), generation);
        Ok(Some(segment))
    }
}

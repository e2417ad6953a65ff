//! Limits the records that the storage's tasks have copied, and that their callers have not taken yet.
//!
//! Only the caller counts records against the memory budget. Without this limit, every consumer that waits for a download
//! would get its own copy at the same moment.

use std::time::Duration;

use ottla_storage::{Read, ReadError, ReadRequest};
use tokio::{sync::oneshot, time::timeout};

use super::{
    ClusterLog,
    read::{Purpose, READ_BYTES_MAX},
};

/// What a read counts at least. It copies whole runs, and its first batch may exceed the request.
const READ_BYTES_MIN: usize = 1 << 20;
/// An older result no longer counts, so that a caller who does not poll its read cannot stop the others.
const RESULT_AGE_MAX: Duration = Duration::from_secs(1);

impl ClusterLog {
    /// Reads in a task of the storage if the limit allows it. Otherwise that task only downloads, and the caller copies
    /// from the cache. So a read waits for other reads only if the cache has dropped its runs again.
    pub(super) async fn read_within_limit(&self, request: ReadRequest) -> Result<Read, ReadError> {
        let budget = &self.shared.reading;
        let bytes = request.max_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX).min(budget.total());
        let mut memory = budget.try_reserve(bytes);
        if let Some(memory) = &mut memory {
            memory.hand_over();
        } else {
            self.fill_cache(request).await?;
            if let Some(read) = self.read_cached(request)? {
                return Ok(read);
            }
        }
        let (log, (answer, result), (_receipt, taken)) =
            (self.clone(), oneshot::channel(), oneshot::channel::<()>());
        drop(self.shared.spawn(async move {
            let _memory = if memory.is_some() { memory } else { log.shared.reading.reserve(bytes).await };
            if !answer.is_closed() && answer.send(log.read_stored(request).await).is_ok() {
                let _ = timeout(RESULT_AGE_MAX, taken).await;
            }
        }));
        result.await.unwrap_or(Err(ReadError::Moved))
    }

    /// Begins to download the runs of a request, and copies nothing.
    pub(super) fn fill_cache(
        &self,
        request: ReadRequest,
    ) -> impl Future<Output = Result<(), ReadError>> + use<> {
        let log = self.clone();
        self.run(async move { log.read_one_place(request, Purpose::FillCache).await.map(drop) })
    }
}

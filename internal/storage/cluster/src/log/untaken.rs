//! Pauses downloads while callers have not taken the records that were read for them.
//!
//! Only the caller counts records against the memory budget, and the bucket can be faster than a busy network thread.

use std::{convert::Infallible, time::Duration};

use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

/// After this time, a result stops counting, and a paused download starts anyway. So a caller who does not poll its read
/// cannot stop the others.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The bytes that the untaken results keep in memory.
#[derive(Default)]
pub(crate) struct Untaken(watch::Sender<usize>);

impl Untaken {
    /// Counts a result from now until its caller drops the sender of `taken`. The returned future must run to its end.
    pub(super) fn count(
        &self,
        bytes: usize,
        taken: oneshot::Receiver<Infallible>,
    ) -> impl Future<Output = ()> + use<> {
        let total = self.0.clone();
        total.send_modify(|total| *total += bytes);
        async move {
            let _ = timeout(WAIT_MAX, taken).await;
            total.send_modify(|total| *total -= bytes);
        }
    }

    pub(super) async fn wait_until_at_most(&self, bytes: usize) {
        let _ = timeout(WAIT_MAX, self.0.subscribe().wait_for(|total| *total <= bytes)).await;
    }
}

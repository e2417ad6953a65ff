//! Waits for a future on a thread that may block.

use futures_lite::future::block_on;
use tokio::task::coop::unconstrained;

/// Blocks this thread until a future ends. The future must need no runtime. Unlike Tokio's functions, this also works inside one.
pub fn block_thread_on<T>(future: impl Future<Output = T>) -> T {
    // A task that has used up its share of Tokio's time would never see the result otherwise.
    block_on(unconstrained(future))
}

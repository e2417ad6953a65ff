//! The outcome of an append, for all tasks that have a part in its batch.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    ops::Range,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use ottla_records::Offset;

/// Tells whether a batch has become durable. A clone shares the outcome.
#[derive(Clone, Debug, Default)]
pub(crate) struct Commit(Rc<Outcome>);

#[derive(Debug, Default)]
struct Outcome {
    is_durable: Cell<Option<bool>>,
    offsets: RefCell<Option<Range<Offset>>>,
    waiting: RefCell<Vec<Waker>>,
}

impl Commit {
    /// Whether the batch is durable. `None` while it is pending.
    pub(crate) fn outcome(&self) -> Option<bool> {
        self.0.is_durable.get()
    }

    pub(crate) fn is(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    pub(crate) fn finish(&self, is_durable: bool) {
        self.0.is_durable.set(Some(is_durable));
        self.0.waiting.take().into_iter().for_each(Waker::wake);
    }

    /// Notes that the batch is durable at these offsets.
    pub(crate) fn finish_at(&self, offsets: Range<Offset>) {
        self.0.offsets.replace(Some(offsets));
        self.finish(true);
    }

    /// The offsets of a durable batch of the outbox.
    pub(crate) fn offsets(&self) -> Option<Range<Offset>> {
        self.0.offsets.borrow().clone()
    }

    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<bool> {
        if let Some(is_durable) = self.outcome() {
            return Poll::Ready(is_durable);
        }
        let mut waiting = self.0.waiting.borrow_mut();
        // Busy tasks poll again and again while a slow disk writes.
        if waiting.len() == waiting.capacity() {
            waiting.sort_unstable_by_key(Waker::data);
            waiting.dedup_by(|one, other| one.will_wake(other));
            let len = waiting.len();
            waiting.reserve(len);
        }
        waiting.push(context.waker().clone());
        Poll::Pending
    }

    /// Waits until none of these is pending.
    pub(crate) async fn all(commits: Vec<Self>) {
        for commit in commits {
            poll_fn(|context| commit.poll(context)).await;
        }
    }
}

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
pub(crate) struct Commit {
    shared: Rc<Outcome>,
    /// See [`Commit::or_disk_full`].
    accepts_full_disk: bool,
}

#[derive(Debug, Default)]
struct Outcome {
    is_durable: Cell<Option<bool>>,
    is_disk_full: Cell<bool>,
    offsets: RefCell<Option<Range<Offset>>>,
    waiting: RefCell<Vec<Waker>>,
}

impl Commit {
    /// Whether the batch is durable. `None` while it is pending.
    pub(crate) fn outcome(&self) -> Option<bool> {
        self.shared
            .is_durable
            .get()
            .map(|it| it || (self.accepts_full_disk && self.shared.is_disk_full.get()))
    }

    /// The same commit, for an answer that may also be sent if the disk is full. The journal saves the change later.
    pub(crate) fn or_disk_full(self) -> Self {
        Self { accepts_full_disk: true, ..self }
    }

    /// Notes that a batch of the journal has failed.
    pub(crate) fn fail(&self, is_disk_full: bool) {
        self.shared.is_disk_full.set(is_disk_full);
        self.finish(false);
    }

    pub(crate) fn is(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.shared, &other.shared) && self.accepts_full_disk == other.accepts_full_disk
    }

    pub(crate) fn finish(&self, is_durable: bool) {
        self.shared.is_durable.set(Some(is_durable));
        self.shared.waiting.take().into_iter().for_each(Waker::wake);
    }

    /// Notes that the batch is durable at these offsets.
    pub(crate) fn finish_at(&self, offsets: Range<Offset>) {
        self.shared.offsets.replace(Some(offsets));
        self.finish(true);
    }

    /// The offsets of a durable batch of the outbox.
    pub(crate) fn offsets(&self) -> Option<Range<Offset>> {
        self.shared.offsets.borrow().clone()
    }

    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<bool> {
        if let Some(is_durable) = self.outcome() {
            return Poll::Ready(is_durable);
        }
        let mut waiting = self.shared.waiting.borrow_mut();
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

//! Spares a busy task the polls of a future that waits for a rare event, such as a shutdown. Each poll of Tokio's channels
//! takes a lock.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

/// Polls a future once, and then only after it has used its waker.
pub fn when_woken<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut last: Option<Arc<NotingWaker>> = None;
    poll_fn(move |context| {
        let task = context.waker();
        if last.as_ref().is_some_and(|it| !it.is_woken.load(Ordering::Acquire) && it.task.will_wake(task)) {
            return Poll::Pending;
        }
        let waker =
            last.insert(Arc::new(NotingWaker { is_woken: AtomicBool::new(false), task: task.clone() }));
        future.as_mut().poll(&mut Context::from_waker(&waker.clone().into()))
    })
}

struct NotingWaker {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for NotingWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, pin::pin};

    use super::*;

    #[test]
    fn a_future_is_polled_again_only_after_a_wake_or_in_another_task() {
        let wakers = RefCell::new(Vec::new());
        let inner = pin!(poll_fn(|context| {
            wakers.borrow_mut().push(context.waker().clone());
            Poll::<()>::Pending
        }));
        let mut future = pin!(when_woken(inner));
        let mut count_polls = |task: &Waker| {
            assert!(future.as_mut().poll(&mut Context::from_waker(task)).is_pending());
            wakers.borrow().len()
        };
        let task = Arc::new(NotingWaker { is_woken: AtomicBool::new(false), task: Waker::noop().clone() });
        let waker = Waker::from(task.clone());
        assert_eq!([count_polls(&waker), count_polls(&waker)], [1, 1]);
        wakers.borrow()[0].wake_by_ref();
        assert!(task.is_woken.load(Ordering::Acquire));
        assert_eq!([count_polls(&waker), count_polls(&waker), count_polls(Waker::noop())], [2, 2, 3]);
    }
}

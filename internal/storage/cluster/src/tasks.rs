//! Starts the storage's tasks. A panic in one of them stops the broker, because the others could wait for it for ever.

use std::{
    panic::{AssertUnwindSafe, resume_unwind},
    sync::Arc,
};

use futures_util::FutureExt;
use ottla_storage::{FaultHandler, panic_message};
use tokio::{sync::oneshot, task::JoinHandle};

use crate::options::Spawn;

tokio::task_local! {
    static FAULTS: Option<FaultHandler>;
}

#[derive(Clone)]
pub(crate) struct Tasks {
    pub(crate) spawn: Spawn,
    /// Stops the broker.
    pub(crate) faults: FaultHandler,
}

impl Tasks {
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        (self.spawn)(Box::pin(report_panic(Some(Arc::clone(&self.faults)), Box::pin(work))));
    }

    /// Starts work that goes on if the result is dropped. `None` if the task was ended.
    pub(crate) fn run<T: Send + 'static, W: Future<Output = T> + Send + 'static>(
        &self,
        work: W,
    ) -> impl Future<Output = Option<T>> + Send + use<T, W> {
        let (sender, result) = oneshot::channel();
        self.spawn(async move { drop(sender.send(work.await)) });
        async { result.await.ok() }
    }
}

/// Prepares work that a task hands to another one. If the caller belongs to a broker, so does that work.
pub(crate) fn inherit<W: Future>(work: W) -> impl Future<Output = W::Output> {
    report_panic(FAULTS.try_with(Clone::clone).ok().flatten(), Box::pin(work))
}

/// Starts such work on this thread.
pub(crate) fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(inherit(work))
}

async fn report_panic<T>(faults: Option<FaultHandler>, work: impl Future<Output = T>) -> T {
    AssertUnwindSafe(FAULTS.scope(faults.clone(), work)).catch_unwind().await.unwrap_or_else(|panic| {
        faults.inspect(|it| it(&format!("a task of the storage has panicked: {}", panic_message(&*panic))));
        resume_unwind(panic)
    })
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_panic_is_reported_also_in_a_task_that_a_task_has_started() {
        let reasons = Arc::new(Mutex::new(Vec::new()));
        let noted = reasons.clone();
        let tasks = Tasks {
            spawn: Arc::new(|task| drop(tokio::spawn(task))),
            faults: Arc::new(move |why| noted.lock().push(why.to_owned())),
        };
        assert_eq!(tasks.run::<(), _>(async { panic!("first") }).await, None);
        assert_eq!(
            tasks.run(async { spawn::<()>(async { panic!("second") }).await.is_err() }).await,
            Some(true)
        );
        let expected = ["first", "second"].map(|it| format!("a task of the storage has panicked: {it}"));
        assert_eq!(*reasons.lock(), expected);
    }
}

//! Spawns Tokio's tasks. The work and its result are boxed, so all tasks share one instance of Tokio's code.

use std::{
    any::Any,
    future::poll_fn,
    marker::PhantomData,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use tokio::{runtime::Handle, task::JoinError};

/// Works like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    JoinHandle(Task::spawn(None, Box::pin(future)), PhantomData)
}

/// Works like [`Handle::spawn`].
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    JoinHandle(Task::spawn(Some(runtime), Box::pin(future)), PhantomData)
}

/// Works like [`tokio::task::spawn_local`].
pub fn spawn_local<T: Send + 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    JoinHandle(Task::spawn_local(Box::pin(future)), PhantomData)
}

/// Works like [`tokio::task::spawn_blocking`].
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    JoinHandle(Task::spawn_blocking(Box::new(|| Box::new(work()))), PhantomData)
}

/// Blocks this thread until a future ends. The future must need no runtime. Unlike Tokio's functions, this also works inside one.
pub fn block_thread_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    // A task that has used up its share of Tokio's time would never see the result otherwise.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// Works like [`tokio::task::JoinHandle`]: it gives the result of a task, and the task continues if it is dropped.
#[derive(Debug)]
pub struct JoinHandle<T>(Task, PhantomData<fn() -> T>);

impl<T> JoinHandle<T> {
    /// Cancels the task.
    pub fn abort(&self) {
        self.0.0.abort();
    }

    /// A handle that can only cancel the task.
    pub fn abort_handle(&self) -> tokio::task::AbortHandle {
        self.0.0.abort_handle()
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.0.0.is_finished()
    }
}

impl<T: 'static> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let output = std::task::ready!(self.get_mut().0.poll(context))?;
        let Ok(output) = output.downcast() else { unreachable!("a handle has the type of its task") };
        Poll::Ready(Ok(*output))
    }
}

type AnyOutput = Box<dyn Any + Send>;

/// A future with any output. An `async` block could box the output too, but would take twice the future's memory.
trait AnyFuture {
    fn poll_any(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<AnyOutput>;
}

impl<F: Future<Output: Send + 'static>> AnyFuture for F {
    fn poll_any(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<AnyOutput> {
        Poll::Ready(Box::new(std::task::ready!(self.poll(context))))
    }
}

/// Its functions are not generic, so this crate compiles them.
#[derive(Debug)]
struct Task(tokio::task::JoinHandle<AnyOutput>);

impl Task {
    fn spawn(runtime: Option<&Handle>, mut future: Pin<Box<dyn AnyFuture + Send>>) -> Self {
        let future = poll_fn(move |context| future.as_mut().poll_any(context));
        Self(match runtime {
            Some(runtime) => runtime.spawn(future),
            None => tokio::spawn(future),
        })
    }

    fn spawn_local(mut future: Pin<Box<dyn AnyFuture>>) -> Self {
        Self(tokio::task::spawn_local(poll_fn(move |context| future.as_mut().poll_any(context))))
    }

    fn spawn_blocking(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> Self {
        Self(tokio::task::spawn_blocking(work))
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<AnyOutput, JoinError>> {
        Pin::new(&mut self.0).poll(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn each_kind_of_task_returns_its_result() {
        assert_eq!(spawn(async { "text" }).await.unwrap(), "text");
        assert_eq!(spawn_on(&Handle::current(), async { 1 }).await.unwrap(), 1);
        assert_eq!(spawn_blocking(|| vec![2]).await.unwrap(), [2]);
        let local = async { spawn_local(async { Box::new(3) as AnyOutput }).await.unwrap() };
        assert_eq!(tokio::task::LocalSet::new().run_until(local).await.downcast_ref(), Some(&3));
    }

    #[tokio::test]
    async fn a_task_that_panics_or_is_cancelled_reports_it_and_drops_its_values() {
        let panic = spawn::<()>(async { panic!("broken") }).await.unwrap_err().into_panic();
        assert_eq!(panic.downcast_ref(), Some(&"broken"));

        let value = Arc::new(());
        let held = value.clone();
        let task = spawn(async move { (pending::<()>().await, held) });
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
        assert_eq!(Arc::strong_count(&value), 1);
    }
}

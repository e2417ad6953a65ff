//! Where the client's tasks run: on the client's own thread, which a blocked caller cannot delay, or on a
//! runtime of the caller.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
    time::{Instant, Sleep, sleep_until},
};

use crate::error::{Error, ErrorKind};

/// The tokio runtime that the client's tasks run on.
#[derive(Clone)]
pub(crate) struct Runtime {
    handle: Handle,
    /// The client's own thread ends when the last clone of this sender is dropped.
    _thread: Option<Arc<oneshot::Sender<()>>>,
}

impl Runtime {
    /// Starts a runtime on a new thread.
    ///
    /// # Errors
    /// The system refused to start a thread.
    pub(crate) fn own() -> Result<Self, Error> {
        let failed = |error| {
            Error::because(ErrorKind::Retriable, "the system refused to start a thread for the client", error)
        };
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let handle = runtime.handle().clone();
        let (alive, gone) = oneshot::channel::<()>();
        let run = move || {
            let _ = runtime.block_on(gone);
            // Do not wait for blocking threads: one may be resolving a host name, which can take arbitrarily
            // long.
            runtime.shutdown_background();
        };
        thread::Builder::new().name("ottla-client".into()).spawn(run).map_err(failed)?;
        Ok(Self { handle, _thread: Some(Arc::new(alive)) })
    }

    /// The caller's runtime.
    pub(crate) fn on(handle: Handle) -> Self {
        Self { handle, _thread: None }
    }

    /// A timer of this runtime. It can be awaited anywhere.
    pub(crate) fn sleep_until(&self, deadline: Instant) -> Sleep {
        let _inside = self.handle.enter();
        sleep_until(deadline)
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }
}

/// Runs a future of this crate and blocks the current thread until it is done. It works for every
/// asynchronous function here, on any thread, because the client does its work on its own thread.
///
/// ```no_run
/// use ottla_client::{Kafka, Record, block_on};
///
/// let kafka = Kafka::builder(["localhost:9092"]).build()?;
/// let producer = kafka.producer().build()?;
/// let written = block_on(producer.send(Record::new("orders").value("one tea")))?;
/// println!("offset {:?}", written.offset);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Do not call it on a thread of the runtime that the client runs on
/// ([`on_current_runtime`](crate::KafkaBuilder::on_current_runtime)). It would block the thread that has to
/// do the work.
pub fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    // In a tokio task, channels and timers stop after some operations until the task yields. This one cannot.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(ready) => return ready,
            Poll::Pending => thread::park(),
        }
    }
}

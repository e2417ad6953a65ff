//! One task that runs the background work of all producers and consumers, each as a future (its driver). So a
//! client has one task per connection and two more: this one and the one for metadata.

use std::pin::Pin;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::{runtime::Handle, sync::mpsc};

use crate::error::{Error, ErrorKind};

/// The background work of one producer or consumer, until it closes.
type Driver = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Sends new drivers to the task.
#[derive(Debug)]
pub(crate) struct Drivers {
    newcomers: mpsc::UnboundedSender<Driver>,
}

impl Drivers {
    /// Starts the task. It ends when all drivers have finished and this handle is dropped.
    pub(crate) fn start(runtime: &Handle) -> Self {
        let (newcomers, taken) = mpsc::unbounded_channel();
        runtime.spawn(drive(taken));
        Self { newcomers }
    }

    /// Runs another driver. The driver is dropped if the runtime ends.
    ///
    /// # Errors
    /// `Closed`: the runtime has ended.
    pub(crate) fn add(&self, driver: impl Future<Output = ()> + Send + 'static) -> Result<(), Error> {
        let closed = |_| Error::new(ErrorKind::Closed, "the runtime that the client ran on has ended");
        self.newcomers.send(Box::pin(driver)).map_err(closed)
    }
}

async fn drive(mut newcomers: mpsc::UnboundedReceiver<Driver>) {
    let mut drivers = FuturesUnordered::new();
    loop {
        tokio::select! {
            newcomer = newcomers.recv() => match newcomer {
                Some(driver) => drivers.push(driver),
                None => break,
            },
            Some(()) = drivers.next() => {}
        }
    }
    while drivers.next().await.is_some() {}
}

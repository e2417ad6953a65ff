//! The producer and the consumers for synchronous code. [`block_on`] calls any other asynchronous function.
//!
//! ```no_run
//! use ottla_client::{Kafka, Record};
//!
//! let kafka = Kafka::builder(["localhost:9092"]).build()?;
//! let producer = kafka.producer().build()?.into_blocking();
//! producer.send(Record::new("orders").value("one tea"))?;
//!
//! let mut member = kafka.consumer().group_id("billing").subscribe(["orders"])?.into_blocking();
//! let record = member.recv()?;
//! member.ack(&record);
//! member.close()?;
//! # Ok::<(), ottla_client::Error>(())
//! ```
//!
//! Each type dereferences to its asynchronous counterpart, which has the methods that never wait.
//!
//! # Inside a runtime
//!
//! The calls also work in a task of any runtime, because the client has its own thread. The other tasks of the
//! calling thread wait meanwhile. Never block a thread that does the client's work: in an
//! [`on_failure`](crate::producer::ProducerBuilder::on_failure) callback, or on the runtime that you chose with
//! [`on_current_runtime`](crate::KafkaBuilder::on_current_runtime). Such a call may never return.

mod consumer;
mod group_consumer;
mod producer;

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

pub use self::{consumer::Consumer, group_consumer::GroupConsumer, producer::Producer};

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

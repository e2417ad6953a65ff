//! The client under test: `ottla-client`, or another one for a comparison.

use std::{pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_client::{Kafka, producer::Record};

use crate::{error::Result, ledger::Outcome, load::TOPIC};

pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The outcome of an accepted record.
pub type Delivery = Pending<'static, Outcome>;

pub type Connecting = Pending<'static, Result<Arc<dyn Producer>>>;

/// An idempotent producer for [`TOPIC`].
pub trait Producer: Send + Sync {
    /// Offers a record. Returns `None` if the client does not accept it.
    fn offer(&self, partition: i32, value: Bytes) -> Pending<'_, Option<Delivery>>;
}

/// A client to compare `ottla-client` with. Its offers must end by themselves, because they are never cancelled.
pub struct OtherClient {
    /// The value of `--client`.
    pub name: &'static str,
    /// Takes the bootstrap addresses, separated by commas, and the delivery timeout.
    pub connect: fn(String, Duration) -> Connecting,
}

#[derive(Clone)]
pub(crate) enum Client {
    Ottla(Kafka),
    Other(Arc<dyn Producer>),
}

pub(crate) struct OttlaProducer {
    pub producer: ottla_client::producer::Producer,
    pub waits_for_space: bool,
}

impl Producer for OttlaProducer {
    fn offer(&self, partition: i32, value: Bytes) -> Pending<'_, Option<Delivery>> {
        Box::pin(async move {
            let record = Record::new(TOPIC).partition(partition).value(value);
            let delivery = match self.waits_for_space {
                true => self.producer.enqueue(record).await.ok()?,
                false => self.producer.try_send(record).ok()?,
            };
            Some(Box::pin(async move {
                match delivery.await {
                    Ok(written) => Outcome::Delivered(written.offset),
                    Err(failed) => Outcome::of(failed.error()),
                }
            }) as Delivery)
        })
    }
}

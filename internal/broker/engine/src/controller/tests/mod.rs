mod alter_topics;
mod closed_topics;
mod create_all;
mod memory;
mod route_owners;
mod security;
mod settings;
mod topics;

use std::sync::Arc;

use ottla_storage::{ManualClock, SeededRandom, Storage};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};

use crate::{Broker, StartError, TopicRequest, settings::BrokerSettings};

/// Each restart gets other random numbers.
async fn start(storage: MemoryStorage, settings: &[(&str, &str)]) -> Result<Broker, StartError> {
    let mut given = BrokerSettings::default();
    for (name, value) in settings {
        given.apply(name, value).unwrap();
    }
    let random = SeededRandom::new(storage.leader_epoch().0.try_into().unwrap());
    Broker::start(Arc::new(storage), given, Arc::new(ManualClock::default()), Arc::new(random)).await
}

async fn broker(settings: &[(&str, &str)]) -> Arc<Broker> {
    start(MemoryStorage::new(MemoryOptions::default()), settings).await.unwrap().into()
}

async fn restart(broker: &Broker, settings: &[(&str, &str)]) -> Arc<Broker> {
    start(MemoryStorage::of(broker.storage()).restart(), settings).await.unwrap().into()
}

fn request(name: &str, partitions: i32) -> TopicRequest {
    TopicRequest { name: name.into(), partitions: Some(partitions), ..TopicRequest::default() }
}

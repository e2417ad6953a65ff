//! Serves a continuous backup to the commands: one topic to `ottla storage undelete`, and all to `ottla storage drill`.

use std::{net::SocketAddr, sync::Arc};

use ottla_server::{Directory, Error};
use ottla_storage::TopicRow;
use ottla_storage_bucket::{
    Bucket, OpenError,
    restore::{OpenDrill, OpenTopic, ReadTopic, RestoreOptions, Restored, open_drill, open_topic},
};

use crate::private_server::{Preparation, PrivateServer};

/// Dropping it stops the server.
pub struct TopicServer {
    /// The topic as it was.
    pub topic: TopicRow,
    pub restored: Restored,
    private: PrivateServer,
}

/// Dropping it stops the server.
pub struct DrillServer {
    pub topics: Vec<ReadTopic>,
    /// See [`OpenDrill::newer`].
    pub newer: Option<String>,
    pub restored: Restored,
    private: PrivateServer,
}

impl TopicServer {
    /// Returns `None` if the moment has no topic of this name. `faults` gets the reason if the storage cannot go on.
    pub fn start(
        directory: &Directory,
        bucket: &Bucket,
        restore: &RestoreOptions,
        name: &str,
        faults: Arc<dyn Fn(&str) + Send + Sync>,
    ) -> Result<Option<Self>, Error> {
        let prepared = Preparation::new(directory, bucket, faults)?;
        let Preparation { environment, dir, options, bucket, .. } = &prepared;
        let opened = open_topic(environment.clone(), dir, options, bucket, restore, name)
            .map_err(OpenError::Restore)?;
        let Some(OpenTopic { storage, row, restored }) = opened else { return Ok(None) };
        Ok(Some(Self { topic: row, restored, private: prepared.serve(storage)? }))
    }

    pub fn address(&self) -> SocketAddr {
        self.private.server.address()
    }

    /// The client properties that log in.
    pub fn login(&self) -> [(&'static str, &str); 4] {
        self.private.login()
    }

    /// The size of each partition, including the segments in the bucket.
    pub fn partition_bytes(&self) -> Vec<u64> {
        let topics = self.private.server.broker().topics();
        topics.with_id(self.topic.id).iter().flat_map(|it| &it.partitions).map(|log| log.size()).collect()
    }
}

impl DrillServer {
    /// Reads every record, and then starts the server. `faults` gets the reason if the storage cannot go on.
    pub fn start(
        directory: &Directory,
        bucket: &Bucket,
        restore: &RestoreOptions,
        faults: Arc<dyn Fn(&str) + Send + Sync>,
    ) -> Result<Self, Error> {
        let prepared = Preparation::new(directory, bucket, faults)?;
        let Preparation { environment, dir, options, bucket, .. } = &prepared;
        let OpenDrill { storage, restored, newer, topics } =
            open_drill(environment.clone(), dir, options, bucket, restore).map_err(OpenError::Restore)?;
        Ok(Self { topics, newer, restored, private: prepared.serve(storage)? })
    }

    /// The text of a file of client properties, with the address and the login.
    pub fn client_properties(&self) -> String {
        let login = self.private.login().map(|(name, value)| format!("{name}={value}\n"));
        format!("bootstrap.servers={}\n{}", self.private.server.address(), login.concat())
    }
}

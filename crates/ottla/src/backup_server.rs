//! Serves a continuous backup to the commands: one topic to `ottla storage undelete`, and all to `ottla storage drill`.

use std::{fs, process::ExitCode, sync::Arc};

use ottla_cli::{Exit, Failure, interrupt::Interrupt, terminal};
use ottla_records::TimestampMs;
use ottla_server::{Directory, Error};
use ottla_storage::TopicRow;
use ottla_storage_bucket::{
    Bucket, OpenError,
    cuts::Target,
    restore::{
        OpenDrill, OpenTopic, ReadTopic, RestoreError, RestoreOptions, Restored, open_drill, open_topic,
    },
};
use tokio::task::spawn_blocking;

use crate::{
    private_server::{Preparation, PrivateServer},
    progress,
    serve::raise_file_limit,
    storage,
};

/// The two kinds have different exit codes.
pub enum CommandError {
    Client(Failure),
    Storage(Error),
}

/// The temporary directory of a command's servers, and the signal that ends the command.
pub struct Scratch {
    pub interrupt: Interrupt,
    pub directory: Arc<Directory>,
}

/// Dropping it stops the server.
pub struct TopicServer {
    /// The topic as it was.
    pub topic: TopicRow,
    /// Its view, if it is ordered.
    pub view: Option<TopicRow>,
    pub restored: Restored,
    pub private: PrivateServer,
}

/// Dropping it stops the server.
pub struct DrillServer {
    pub topics: Vec<ReadTopic>,
    /// See [`OpenDrill::newer`].
    pub newer: Option<String>,
    pub restored: Restored,
    private: PrivateServer,
}

impl Scratch {
    pub fn create() -> Result<Self, CommandError> {
        raise_file_limit();
        let directory = Arc::new(Directory::create()?);
        let path = directory.path().to_owned();
        let interrupt = Interrupt::listen_with(Box::new(move || drop(fs::remove_dir_all(path))))?;
        Ok(Self { interrupt, directory })
    }

    /// Downloads the state on another thread, which an interruption cancels.
    pub async fn start<T: Send + 'static>(
        &self,
        bucket: &Bucket,
        at: Option<TimestampMs>,
        start: impl FnOnce(Preparation, &RestoreOptions) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, CommandError> {
        let directory = self.directory.clone();
        let reader = bucket.clone();
        let mut starting = spawn_blocking(move || {
            let target = at.map_or(Target::Newest, Target::At);
            let options = RestoreOptions { target, warn: Some(terminal::note), ..Default::default() };
            progress::show_steps(&options.progress, || {
                Preparation::new(&directory, &reader).and_then(|prepared| start(prepared, &options))
            })
        });
        tokio::select! {
            started = &mut starting => Ok(started.map_err(Failure::other)??),
            () = self.interrupt.arrived() => {
                bucket.cancel();
                drop(starting.await);
                Err(interrupted().into())
            }
        }
    }
}

pub fn interrupted() -> Failure {
    Failure::new(Exit::Interrupted, "interrupted")
}

impl TopicServer {
    /// Returns `None` if the moment has no topic of this name.
    pub fn start(prepared: Preparation, restore: &RestoreOptions, name: &str) -> Result<Option<Self>, Error> {
        let Preparation { environment, dir, options, bucket, .. } = &prepared;
        let opened = open_topic(environment.clone(), dir, options, bucket, restore, name)
            .map_err(OpenError::Restore)?;
        let Some(OpenTopic { storage, row, view, restored }) = opened else { return Ok(None) };
        Ok(Some(Self { topic: row, view, restored, private: prepared.serve(storage)? }))
    }

    /// The size of each partition, including the segments in the bucket.
    pub fn partition_bytes(&self, topic: &TopicRow) -> Vec<u64> {
        let topics = self.private.server.broker().topics();
        topics.with_id(topic.id).iter().flat_map(|it| &it.partitions).map(|log| log.size()).collect()
    }

    /// The offset after the last record of each partition.
    pub fn partition_ends(&self) -> Vec<i64> {
        let topics = self.private.server.broker().topics();
        topics
            .with_id(self.topic.id)
            .iter()
            .flat_map(|it| &it.partitions)
            .map(|log| log.bounds().high_watermark.0)
            .collect()
    }
}

impl DrillServer {
    /// Reads every record, and then starts the server.
    pub fn start(prepared: Preparation, restore: &RestoreOptions) -> Result<Self, Error> {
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

impl CommandError {
    pub fn report(self) -> ExitCode {
        match self {
            Self::Client(failure) => ExitCode::from(failure.report() as u8),
            Self::Storage(error) => storage::report(error),
        }
    }
}

impl From<Failure> for CommandError {
    fn from(failure: Failure) -> Self {
        Self::Client(failure)
    }
}

impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        Self::Storage(error)
    }
}

impl From<RestoreError> for CommandError {
    fn from(error: RestoreError) -> Self {
        Self::Storage(OpenError::Restore(error).into())
    }
}

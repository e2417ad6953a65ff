//! Opens the storage that the configuration names: a data directory or a cluster.

use std::{fs, net::SocketAddr, num::NonZeroUsize, sync::Arc};

use ottla_engine::settings::Durability;
use ottla_network::runtime::RuntimeThread;
use ottla_storage::{Clock, Node, Random, Storage};
use ottla_storage_bucket::{Bucket, Copier, moved};
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk};
use ottla_storage_sim::SimHost;

use crate::{Error, Secured, bucket, cluster, config::Config, monitor::MonitorHost, restored};

/// The maximum number of segment files to keep open, even if the system allows more.
const OPEN_FILES_MAX: usize = 16_384;
const OPEN_FILES_MIN: usize = 4;
/// One segment file stays open for this much spare memory. It pins about 3 KiB of inodes, which the kernel calls reclaimable.
const SPARE_BYTES_PER_FILE: usize = 24 << 10;
/// File descriptors for the write-ahead log, checkpoints, compaction, the database and listeners.
pub(crate) const OTHER_FILES: usize = 64;
/// File descriptors for the connections to the bucket and the database.
const CLUSTER_FILES: usize = 256;
/// File descriptors for the connections to a single broker's bucket.
const BUCKET_FILES: usize = 64;

/// Where the broker keeps its data.
#[derive(Debug)]
pub enum Kept {
    /// In the data directory.
    OnDisk {
        /// Whether writes bypass the page cache.
        is_direct: bool,
        /// How many batches the start has read from the write-ahead log.
        replayed: u64,
    },
    InCluster {
        /// The address of its database.
        database: String,
    },
    /// In a storage that the program has given.
    Given,
}

/// The storage that a server is about to open.
pub(crate) enum Wanted {
    Directory { bucket: Option<Bucket>, authenticates: bool },
    Cluster(Node),
    ClusterInMemory(Node, SimHost),
    Given(Box<dyn Storage>),
}

pub(crate) struct Opened {
    pub storage: Box<dyn Storage>,
    pub kept: Kept,
    /// How many file descriptors the storage may use.
    pub files: usize,
    /// Runs the tasks of a cluster's storage, so it must live until that is closed.
    pub thread: Option<RuntimeThread>,
    pub copier: Option<Arc<Copier>>,
}

impl Wanted {
    /// Checks the configuration, before the server creates anything.
    pub(crate) fn of(
        config: &Config,
        listeners: &[(SocketAddr, Secured)],
        authenticates: bool,
        host: Option<SimHost>,
    ) -> Result<Self, Error> {
        Ok(if let Some(host) = host {
            Self::ClusterInMemory(cluster::node(config, listeners)?, host)
        } else if cluster::is_configured(config)? {
            Self::Cluster(cluster::node(config, listeners)?)
        } else {
            Self::Directory { bucket: bucket::connect(config)?, authenticates }
        })
    }

    /// `files` is the process's limit of open files. `faults` gets the reason if the storage cannot go on.
    /// `monitor` learns why the start waits.
    pub(crate) async fn open(
        self,
        config: &mut Config,
        files: usize,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        faults: Arc<dyn Fn(&str) + Send + Sync>,
        monitor: &MonitorHost,
    ) -> Result<Opened, Error> {
        Ok(match self {
            Self::Given(storage) => {
                Opened { storage, kept: Kept::Given, files: 0, thread: None, copier: None }
            }
            Self::Cluster(node) => {
                let thread = RuntimeThread::start("cluster").map_err(Error::System)?;
                let (storage, database) =
                    cluster::open(config, node, thread.handle().clone(), clock, random, faults).await?;
                let kept = Kept::InCluster { database };
                let files = CLUSTER_FILES.min(files / 2);
                Opened { storage: Box::new(storage), kept, files, thread: Some(thread), copier: None }
            }
            Self::ClusterInMemory(node, host) => {
                let storage = cluster::open_in_memory(config, node, &host, clock, random, faults).await?;
                let kept = Kept::InCluster { database: "memory".into() };
                Opened { storage: Box::new(storage), kept, files: 0, thread: None, copier: None }
            }
            Self::Directory { bucket, authenticates } => {
                moved::refuse_directory(&config.data)?;
                restored::adopt_snapshot(config, &*clock)?;
                let unusable =
                    |error| Error::Data { dir: config.data.clone(), error }.in_directory(&config.data);
                let disk = fs::create_dir_all(&config.data)
                    .and_then(|()| RealDisk::probe(&config.data))
                    .map_err(unusable)?;
                let is_direct = disk.is_direct();
                let options = options(config, files);
                let files = options.max_open_files.get()
                    + bucket.as_ref().map_or(0, |_| BUCKET_FILES.min(files / 16));
                let disk = Arc::new(disk);
                let environment = Environment { disk: disk.clone(), clock, random, faults };
                let opened = match bucket {
                    Some(bucket) => {
                        bucket::open(config, bucket, authenticates, environment, &options, monitor)
                            .await
                            .map(|(storage, copier)| (storage, Some(copier)))
                    }
                    None => LocalStorage::open(environment, &config.data, &options)
                        .map(|storage| (storage, None))
                        .map_err(Error::Open),
                };
                let (storage, copier) = opened.map_err(|error| error.in_directory(&config.data))?;
                if let Some(conditions) = storage.conditions() {
                    bucket::report_risks(config, &*disk, &conditions);
                }
                let kept = Kept::OnDisk { is_direct, replayed: storage.logs().replayed() };
                Opened { storage: Box::new(storage), kept, files, thread: None, copier }
            }
        })
    }
}

/// The options of the store for this memory budget and this limit of open files.
fn options(config: &Config, files: usize) -> Options {
    let open_files = segment_files(files).min(config.page_cache_bytes() / SPARE_BYTES_PER_FILE);
    let settings = &config.settings;
    let plan = settings.memory;
    Options {
        arena_bytes: plan.arena,
        page_cache_bytes: config.page_cache_bytes(),
        producer_bytes: plan.producers,
        cleaner_bytes: plan.cleaner,
        bypass_bytes: settings.wal_bypass_bytes,
        is_buffered: settings.durability == Durability::Os,
        wal_max: settings.wal_max,
        retention_interval: settings.retention_check_interval,
        retention_disk_percent: settings.retention_disk_percent,
        scrub_interval: settings.scrub_interval,
        producer_expiration: settings.producer_id_expiration,
        max_open_files: NonZeroUsize::new(open_files).unwrap_or(NonZeroUsize::MIN),
        readers: settings.disk_threads.readers,
        writers: settings.disk_threads.writers,
        cleaners: settings.disk_threads.cleaners,
        max_batch: plan.large_frames,
        workers: settings.memory.workers,
        ..Options::default()
    }
}

/// How many segment files stay open under this limit. They never close for another file, so they must leave enough.
fn segment_files(files: usize) -> usize {
    (files / 2).min(files.saturating_sub(OTHER_FILES)).clamp(OPEN_FILES_MIN, OPEN_FILES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_leave_descriptors_for_the_other_files() {
        assert_eq!([64, 80, 128, 1024, usize::MAX].map(segment_files), [4, 16, 64, 512, 16_384]);
    }
}

//! A broker that serves restored data to the command that has started it.
//!
//! It reads no configuration file and no variables. So it has no bucket to write to, no alerts, no heartbeat, no HTTP, no MQTT, no
//! certificates and no identity provider. It listens on a free port of the loopback interface, and advertises that. A random
//! password keeps the other users of the machine out.

use std::{fs, path::PathBuf, sync::Arc};

use ottla_cli::terminal;
use ottla_engine::{ADMIN, ADMIN_PASSWORD};
use ottla_server::{
    Directory, Error, Parts, Server,
    config::{self, Config, Flags},
};
use ottla_storage::{Random, SystemClock, SystemRandom};
use ottla_storage_bucket::Bucket;
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk};

/// Nothing may expire or appear while the data is read.
const SETTINGS: [&str; 4] = [
    "log.retention.paused=true",
    "offsets.retention.minutes=5256000",
    "auto.create.topics.enable=false",
    "num.network.threads=1",
];

/// The arguments of the restore that opens the storage.
pub struct Preparation {
    pub environment: Environment,
    pub dir: PathBuf,
    pub options: Options,
    pub bucket: Bucket,
    config: Config,
    password: String,
}

/// Dropping it stops the server.
pub struct PrivateServer {
    pub server: Server,
    password: String,
    bucket: Bucket,
}

impl Preparation {
    pub fn new(directory: &Directory, bucket: &Bucket) -> Result<Self, Error> {
        let random = SystemRandom::open().map_err(Error::System)?;
        let dir = directory.data();
        let password = format!("{:016x}{:016x}", random.next_u64(), random.next_u64());
        let config = config::load_embedded(&Flags {
            listen: vec!["SASL_PLAINTEXT://127.0.0.1:0".into()],
            set: SETTINGS
                .map(String::from)
                .into_iter()
                .chain([format!("{ADMIN_PASSWORD}={password}")])
                .collect(),
            ..Flags::default()
        })?;
        // An earlier server may have used the directory. If its files stay, the next call fails.
        let _ = fs::remove_dir_all(&dir);
        let disk = fs::create_dir(&dir).and_then(|()| RealDisk::probe(&dir));
        let disk = Arc::new(disk.map_err(|error| Error::TemporaryDirectory { parent: dir.clone(), error })?);
        let faults = Arc::new(|fault: &str| terminal::note(&format!("problem: {fault}")));
        let environment =
            Environment { disk, clock: Arc::new(SystemClock::new()), random: Arc::new(random), faults };
        let plan = config.settings.memory;
        let options = Options {
            arena_bytes: plan.arena,
            producer_bytes: plan.producers,
            cleaner_bytes: plan.cleaner,
            max_batch: plan.large_frames,
            workers: plan.workers,
            is_buffered: true,
            ..Options::default()
        };
        Ok(Self { environment, dir, options, bucket: bucket.child(), config, password })
    }

    pub fn serve(self, storage: LocalStorage) -> Result<PrivateServer, Error> {
        let parts = Parts { storage: Some(Box::new(storage)), ..Parts::default() };
        let server = Server::start_blocking(self.config, parts)?;
        Ok(PrivateServer { server, password: self.password, bucket: self.bucket })
    }
}

impl PrivateServer {
    /// The client properties that log in.
    pub fn login(&self) -> [(&'static str, &str); 4] {
        [
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "SCRAM-SHA-256"),
            ("sasl.username", ADMIN),
            ("sasl.password", &self.password),
        ]
    }
}

impl Drop for PrivateServer {
    fn drop(&mut self) {
        // The server's stop waits for its reads.
        self.bucket.cancel();
    }
}

//! The servers of a cluster, and its brokers. Each broker reaches each server through a proxy of its own.

use std::{
    env,
    fs::{self, File},
    net::SocketAddr,
    path::PathBuf,
    process::{Command, Output, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    thread,
};

use ottla_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use ottla_testing::Proxy;
use ottla_testing_internal::{
    Process, Signal, TestClient, eventually, listening_addresses,
    servers::{PostgresServer, S3Server},
};
use tempfile::TempDir;

pub struct Broker {
    pub id: i32,
    /// It keeps its port when it starts again.
    pub address: SocketAddr,
    pub to_postgres: Proxy,
    pub to_s3: Proxy,
    /// Another binary for its next start.
    pub binary: Option<PathBuf>,
    process: Option<Process>,
    output: PathBuf,
}

pub struct Deployment {
    pub brokers: Vec<Broker>,
    pub postgres: PostgresServer,
    pub s3: S3Server,
    pub database: String,
    pub bucket: String,
    /// More arguments for each broker that starts.
    pub arguments: &'static [&'static str],
    pub http_listen: &'static str,
    memory: &'static str,
    _logs: TempDir,
    /// The tests measure pauses, so they take turns.
    _alone: MutexGuard<'static, ()>,
}

impl Deployment {
    /// Starts the servers, and this many brokers at the same time. Their little memory makes segments small.
    pub fn start(brokers: i32) -> Self {
        Self::start_with(brokers, "64MiB")
    }

    pub fn start_with(brokers: i32, memory: &'static str) -> Self {
        let mut deployment = Self::prepare(brokers, memory);
        deployment.start_missing();
        deployment
    }

    /// Starts only the servers. [`start_missing`](Self::start_missing) starts the brokers.
    pub fn prepare(brokers: i32, memory: &'static str) -> Self {
        static TURNS: Mutex<()> = Mutex::new(());
        let _alone = TURNS.lock().unwrap_or_else(PoisonError::into_inner);
        let postgres = PostgresServer::start();
        let s3 = S3Server::start();
        let logs = tempfile::tempdir().unwrap();
        let broker = |id| Broker {
            id,
            address: ([127, 0, 0, 1], 0).into(),
            to_postgres: Proxy::to(postgres.address()),
            to_s3: Proxy::to(s3.address()),
            binary: None,
            process: None,
            output: logs.path().join(format!("broker-{id}")),
        };
        let brokers = (1..=brokers).map(broker).collect();
        let database = postgres.create_database();
        let bucket = s3.new_url();
        Self {
            brokers,
            postgres,
            s3,
            database,
            bucket,
            arguments: &[],
            http_listen: "off",
            memory,
            _logs: logs,
            _alone,
        }
    }

    /// Starts the brokers that do not run, and waits until all know each other.
    pub fn start_missing(&mut self) {
        for broker in self.brokers.iter_mut().filter(|broker| broker.process.is_none()) {
            let url = PostgresServer::url_at(&[broker.to_postgres.address()], &self.database);
            let output = File::create(&broker.output).unwrap();
            let mut command =
                ottla_at(broker.binary.clone(), &["serve", "--cluster", &url, "--bucket", &self.bucket]);
            command.args(["--memory", self.memory]).args(self.arguments);
            command.args(["--node-id", &broker.id.to_string(), "--zone", &format!("zone-{}", broker.id)]);
            command.args([
                "--listen",
                &broker.address.to_string(),
                "--set",
                &format!("http.listen={}", self.http_listen),
            ]);
            command.args([
                "--set",
                "cluster.deletion.delay.ms=5000",
                "--set",
                "group.initial.rebalance.delay.ms=0",
            ]);
            command.envs(S3Server::variables_at(broker.to_s3.address()));
            broker.process =
                Some(Process::spawn(command.stdout(output.try_clone().unwrap()).stderr(output)).unwrap());
        }
        for broker in &mut self.brokers {
            assert!(
                eventually(|| {
                    assert_eq!(broker.process.as_mut().unwrap().status(), None, "a broker has ended");
                    listening_addresses(&broker.output())
                        .first()
                        .map(|address| broker.address = *address)
                        .is_some()
                }),
                "a broker listens"
            );
        }
        self.await_balance();
    }

    /// Waits until every broker has its share of the shards.
    pub fn await_balance(&self) {
        let share = 1024 / self.brokers.len();
        let query = format!(
            "SELECT count(*) FROM (SELECT FROM ottla.shard GROUP BY owner HAVING count(owner) >= {share}) even"
        );
        assert!(
            eventually(|| self.sql(&query).trim() == self.brokers.len().to_string()),
            "the shards are even"
        );
    }

    pub fn sql(&self, sql: &str) -> String {
        self.postgres.sql(&self.database, sql)
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.brokers.iter().map(|broker| broker.address).collect()
    }

    /// Runs `ottla` with these arguments, and with the cluster's database and bucket.
    pub fn run_on_storage(&self, arguments: &[&str]) -> Output {
        let mut command = ottla(arguments);
        command.args(["--cluster", &self.postgres.url(&self.database), "--bucket", &self.bucket]);
        command.envs(self.s3.variables()).output().unwrap()
    }

    /// Runs a command of `ottla` against one broker, and returns its output.
    pub fn ask(&self, broker: usize, command: &str) -> String {
        let mut command = ottla(&Vec::from_iter(command.split(' ')));
        let output = command.args(["-b", &self.brokers[broker].address.to_string()]).output().unwrap();
        assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn check_storage(&self) {
        let output = self.run_on_storage(&["cluster", "check", "--records"]);
        assert!(String::from_utf8_lossy(&output.stdout).ends_with("All records are intact.\n"), "{output:?}");
    }
}

/// The binary, without the credentials of the machine.
pub fn ottla(arguments: &[&str]) -> Command {
    ottla_at(None, arguments)
}

fn ottla_at(binary: Option<PathBuf>, arguments: &[&str]) -> Command {
    let binary = binary.or(env::var_os("OTTLA_BINARY").map(PathBuf::from));
    let mut command = Command::new(binary.unwrap_or(env!("CARGO_BIN_EXE_ottla").into()));
    command.args(arguments).env_clear().stdin(Stdio::null());
    command
}

impl Broker {
    pub fn pid(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }

    pub fn signal(&self, signal: Signal) {
        self.process.as_ref().unwrap().signal(signal).unwrap();
    }

    /// Sends a signal that ends the broker, and returns its exit code.
    pub fn end(&mut self, signal: Signal) -> Option<i32> {
        self.process.take().unwrap().end(signal).unwrap().code()
    }

    pub fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap_or_default()
    }

    pub fn metadata(&self) -> MetadataResponse {
        TestClient::connect(self.address).call(12, &MetadataRequest { topics: None, ..Default::default() })
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.process = None;
        if thread::panicking() {
            eprintln!("broker {}:\n{}", self.id, self.output());
        }
    }
}

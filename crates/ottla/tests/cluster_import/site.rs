//! A cluster's database and bucket, and the commands that use them.

use std::{
    process::{Command, Output},
    sync::LazyLock,
};

use ottla_client::Kafka;
use ottla_testing_internal::{
    eventually,
    servers::{PostgresServer, S3Server},
};
use ureq::Agent;

use crate::http::web::Web;
use crate::serve::process::{Ottla, command, dir};

/// The arguments with which a broker keeps ACLs.
pub const AUTHORIZER: &[&str] = &[
    "--set",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "--set",
    "allow.everyone.if.no.acl.found=true",
];

static S3: LazyLock<S3Server> = LazyLock::new(S3Server::start);

pub struct Site {
    pub postgres: PostgresServer,
    database: String,
    bucket: String,
}

impl Site {
    pub fn new() -> Self {
        let postgres = PostgresServer::start();
        Self { database: postgres.create_database(), postgres, bucket: S3.new_url() }
    }

    pub fn sql(&self, sql: &str) -> String {
        self.postgres.sql(&self.database, sql).trim().into()
    }

    /// Runs a command to its end, checks its exit code, and returns all its output.
    pub fn run(&self, args: &[&str], code: i32) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        let dir = dir();
        let Output { status, stdout, stderr } =
            self.aim(command.args(args).current_dir(&dir)).output().unwrap();
        let text = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert_eq!(status.code(), Some(code), "{text}");
        text
    }

    /// Starts brokers, and waits until each serves its share.
    pub fn start<const N: usize>(&self) -> [Web; N] {
        self.start_with(AUTHORIZER)
    }

    /// Like [`start`](Self::start), with these arguments.
    pub fn start_with<const N: usize>(&self, more: &[&str]) -> [Web; N] {
        let brokers = std::array::from_fn(|index| {
            self.start_one(&[more, &["--node-id", &(index + 1).to_string()]].concat())
        });
        assert!(eventually(|| brokers
            .iter()
            .all(|web| metric(web, "ottla_cluster_shards") == Some(1024 / N as i64))));
        brokers
    }

    /// Starts one more broker, with these arguments.
    pub fn start_one(&self, more: &[&str]) -> Web {
        let dir = dir();
        let args = ["--listen", "127.0.0.1:0", "--set", "http.listen=127.0.0.1:0"];
        let broker = Ottla::spawn(
            dir.path(),
            self.aim(command(dir.path(), &args).args(more)).env("OTTLA_LOG", "info,ottla_audit=info"),
        );
        let url = broker.line("console").unwrap().split(' ').next().unwrap().to_owned();
        let agent = Agent::config_builder().http_status_as_error(false).proxy(None).build().into();
        Web { broker, dir, url, headers: Vec::new(), agent }
    }

    /// Waits until Postgres has noticed the end of all brokers and imports.
    pub fn await_no_connections(&self) {
        assert!(eventually(|| self.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == "0"));
    }

    /// Adds the database and the bucket to a command.
    pub fn aim<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let url = self.postgres.url(&self.database);
        command.args(["--cluster", &url, "--bucket", &self.bucket]).env_clear();
        command.envs(S3.variables()).env("PGPASSWORD", PostgresServer::PASSWORD)
    }
}

pub fn connect(broker: &Ottla) -> Kafka {
    Kafka::builder([broker.addresses[0].to_string()]).build().unwrap()
}

/// The value of a series, which is named with its labels.
pub fn metric(web: &Web, series: &str) -> Option<i64> {
    let text = web.request("GET", "/metrics", &[], &[]).body_mut().read_to_string().unwrap();
    text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

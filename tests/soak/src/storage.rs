//! The place of the brokers' data.

use std::{cell::RefCell, process::Command};

use anyhow::{Context, Result, bail, ensure};
use ottla_testing_internal::servers::{PostgresServer, S3Server};

use crate::{Options, disk::Disk};

/// If a cluster deletes nothing, the load soon exceeds this size of database and bucket.
const CLUSTER_MIB_MAX: u64 = 4096;

/// The storage of one broker or of a cluster.
pub enum Storage {
    Disk(Disk),
    Servers(Box<Servers>),
}

/// The servers of a cluster.
pub struct Servers {
    pub postgres: RefCell<PostgresServer>,
    pub s3: RefCell<S3Server>,
    database: String,
    bucket: String,
}

impl Storage {
    /// An empty storage.
    pub fn new(options: &Options) -> Result<Self> {
        if !options.cluster {
            return Ok(Self::Disk(Disk::mount()?));
        }
        let postgres = PostgresServer::start();
        let s3 = S3Server::start();
        let database = postgres.create_database();
        let bucket = s3.new_url();
        Ok(Self::Servers(Box::new(Servers { postgres: postgres.into(), s3: s3.into(), database, bucket })))
    }

    pub fn disk(&self) -> Result<&Disk> {
        let Self::Disk(disk) = self else { bail!("a cluster has no disk") };
        Ok(disk)
    }

    pub fn servers(&self) -> Result<&Servers> {
        let Self::Servers(servers) = self else { bail!("only a cluster has servers") };
        Ok(servers)
    }

    /// Lets `ottla` verify all stored records. The brokers must be stopped.
    pub fn check(&self, options: &Options) -> Result<()> {
        let mut command = Command::new(&options.ottla);
        command.env_clear();
        let command = match self {
            Self::Disk(disk) => command.args(["storage", "check"]).arg(disk.data()),
            Self::Servers(servers) => servers.add_to(command.args(["cluster", "check", "--records"])),
        };
        let result = command.output()?;
        let output = String::from_utf8([result.stdout, result.stderr].concat())?;
        // The exit code does not show a damaged index.
        let verdict = if options.cluster { "All records are intact" } else { "all is well" };
        ensure!(result.status.success() && output.contains(verdict), "the storage is damaged: {output}");
        Ok(())
    }
}

impl Servers {
    /// Adds the flags and variables with which `ottla` reaches the servers.
    pub fn add_to<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.args(["--cluster", &self.postgres.borrow().url(&self.database), "--bucket", &self.bucket]);
        command.envs(self.s3.borrow().variables())
    }

    /// Describes the size of the data. Fails if it is too large.
    pub fn check_size(&self) -> Result<String> {
        let query = "SELECT pg_database_size(current_database()) >> 20";
        let database: u64 = self.postgres.borrow().sql(&self.database, query).parse()?;
        // The exit code only says whether a file has vanished meanwhile.
        let output = Command::new("du").arg("-sm").arg(self.s3.borrow().bucket_directory()).output()?.stdout;
        let bucket: u64 = str::from_utf8(&output)?.split_once('\t').context("du failed")?.0.parse()?;
        let sizes = format!("{database} MiB in the database, {bucket} MiB in the bucket");
        ensure!(database + bucket <= CLUSTER_MIB_MAX, "the cluster keeps too much: {sizes}");
        Ok(sizes)
    }
}

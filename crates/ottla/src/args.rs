//! The command line: its commands and flags. The meaning of the settings is defined in
//! [`config`](crate::config).

use std::{
    any::TypeId,
    env,
    path::{Path, PathBuf},
};

use clap::{
    FromArgMatches, Parser, Subcommand,
    builder::{PathBufValueParser, TypedValueParser},
};
use ottla_cli::{Format, home, position::Position, terminal::Consent};
use ottla_records::TimestampMs;
use ottla_server::config::Flags;

/// Event streaming that speaks the Kafka protocol, in one small binary.
#[derive(Debug, Parser)]
#[command(name = "ottla", version, propagate_version = true)]
#[command(mut_subcommand("cluster", add_commands))]
pub struct Args {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands of `ottla`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write a configuration. With --secure, also certificates, an administrator and a profile.
    Init(crate::init::Flags),
    /// Run the broker.
    Serve(ServeArgs),
    /// Check that the broker on this machine answers. Exits with 0 or 1, and needs no credentials.
    Health(HealthArgs),
    /// The commands for any Kafka cluster.
    #[command(flatten)]
    Client(ottla_cli::Command),
    /// Let old clients use a cluster of Kafka 4.
    Gateway(ottla_cli::Single<crate::gateway::Flags>),
    /// Inspect, check, back up or repair a data directory, or convert it from or to Apache Kafka's.
    #[command(subcommand)]
    Storage(Storage),
    /// Look inside a running broker.
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Print the completions for a shell.
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the man pages of all commands.
    Man {
        /// The directory for the pages, such as /usr/local/share/man/man1
        dir: PathBuf,
    },
}

/// The flags of `ottla serve`. They override the environment and the configuration file.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ServeArgs {
    /// Configuration file, in TOML, or a server.properties of Apache Kafka
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Data directory [default: ottla-data]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Address to listen on. Can be repeated. SASL_SSL://HOST:PORT has TLS and passwords. Port 0 selects a free port
    /// [default: port 9092 on 127.0.0.1, and on ::1 if the host has IPv6]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Vec<String>,
    /// Address that clients are told to connect to [default: the address they connected to]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Also take MQTT clients, at this address. SASL_SSL://HOST:PORT has TLS and passwords [default: 127.0.0.1:1883]
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = NO_ADDRESS)]
    pub mqtt: Vec<String>,
    /// Also serve the schema registry at this address, besides /registry of the console [default: 127.0.0.1:8081]
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = NO_ADDRESS)]
    pub registry: Option<String>,
    /// Memory budget, at least 32MiB [default: 256MiB]
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<String>,
    /// Join a cluster, whose database this is: postgres://USER:PASSWORD@HOST/DATABASE. The broker then needs no disk
    #[arg(long, value_name = "URL", conflicts_with = "data")]
    pub cluster: Option<String>,
    /// Keep a continuous backup in s3://BUCKET/PREFIX, gs://…, az://… or file:///FOLDER. With --cluster: the bucket for the
    /// records, which the database keeps otherwise
    #[arg(long, value_name = "URL")]
    pub bucket: Option<String>,
    #[command(flatten)]
    pub key: BucketKey,
    /// If the data directory is empty, restore it from the bucket. Any other broker that uses the bucket then stops
    #[arg(long)]
    pub restore: bool,
    /// With --restore: go back to a time such as 2026-03-01T12:00:00Z, or by an age such as 15m [default: the newest restore point]
    #[arg(long, value_name = "TIME", requires = "restore", value_parser = moment)]
    pub at: Option<TimestampMs>,
    /// If the data directory is empty, wait until the bucket's broker has died, and replace it. An outage of the bucket then stops writes
    #[arg(long)]
    pub failover: bool,
    /// The data directory is a snapshot or a copy: take the precautions of a restore. Use it for one start only
    #[arg(long)]
    pub from_snapshot: bool,
    /// Id of this broker. Each broker of a cluster needs its own [default: 0]
    #[arg(long, value_name = "ID")]
    pub node_id: Option<String>,
    /// Zone of this broker, which clients see as its rack
    #[arg(long, value_name = "NAME")]
    pub zone: Option<String>,
    /// Broker setting with Kafka's name, such as num.partitions=3. Can be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    pub set: Vec<String>,
    /// Serve secured data although no listener requires authentication. The data stays secured for later starts
    #[arg(long)]
    pub insecure: bool,
    /// Print every setting, its value and where it was given, and exit
    #[arg(long)]
    pub show_config: bool,
    /// Run a broker for a test: on free ports, with data that is deleted at the end. Prints its addresses as a line of JSON, and
    /// ends when a pipe on standard input closes
    #[arg(long, conflicts_with_all = NOT_TEMPORARY)]
    pub temporary: bool,
    /// With --temporary: run a cluster of this many brokers, with its data in memory [default: 1]
    #[arg(long, value_name = "COUNT", requires = "temporary", conflicts_with_all = NOT_TEMPORARY)]
    pub brokers: Option<usize>,
    /// With --temporary: add HTTP routes that kill brokers, fail requests, fill the disk and force rebalances
    #[arg(long, requires = "temporary", conflicts_with_all = NOT_TEMPORARY)]
    pub faults: bool,
}

/// The flags that do not go with `--temporary`. Those that require it name them too, because clap drops a requirement that conflicts.
const NOT_TEMPORARY: [&str; 9] =
    ["data", "cluster", "bucket", "bucket_key", "restore", "at", "failover", "from_snapshot", "show_config"];
/// The value of `--mqtt` without an address. No argument can contain it.
const NO_ADDRESS: &str = "\0";

impl ServeArgs {
    /// The flags, if the command line is a valid `ottla serve`. This saves the milliseconds that describing all commands takes.
    /// Errors and help come from [`Args`].
    pub fn of_process() -> Option<Self> {
        let mut words = env::args_os().skip(1).peekable();
        words.peek().filter(|command| *command == "serve")?;
        let command = with_home_paths(<Self as clap::Args>::augment_args(clap::Command::new("serve")));
        Self::from_arg_matches(&command.try_get_matches_from(words).ok()?).ok()
    }
}

impl From<ServeArgs> for Flags {
    fn from(args: ServeArgs) -> Self {
        let ServeArgs {
            config,
            data,
            listen,
            advertise,
            mqtt,
            registry,
            memory,
            cluster,
            bucket,
            key,
            node_id,
            zone,
            mut set,
            restore,
            at,
            failover,
            from_snapshot,
            insecure,
            temporary,
            ..
        } = args;
        set.extend(insecure.then(|| "secured.data=open".into()));
        set.extend(from_snapshot.then(|| "restore.from.snapshot=true".into()));
        set.extend(failover.then(|| "bucket.failover=true".into()));
        set.extend(restore.then(|| "bucket.restore=true".into()));
        set.extend(at.map(|time| format!("bucket.restore.at={}", time.0)));
        let (mqtt_default, registry_default) =
            if temporary { ("127.0.0.1:0", "auto") } else { ("127.0.0.1:1883", "127.0.0.1:8081") };
        let mqtt =
            mqtt.into_iter().map(|it| if it == NO_ADDRESS { mqtt_default.into() } else { it }).collect();
        let registry = registry.map(|it| if it == NO_ADDRESS { registry_default.into() } else { it });
        let bucket_key = key.bucket_key;
        Self {
            config,
            data,
            listen,
            advertise,
            mqtt,
            registry,
            memory,
            cluster,
            bucket,
            bucket_key,
            node_id,
            zone,
            set,
        }
    }
}

/// The flag of all commands that take a bucket.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct BucketKey {
    /// The file with the keys that encrypt the bucket. `ottla storage new-key` makes one
    #[arg(long, value_name = "FILE")]
    pub bucket_key: Option<PathBuf>,
}

/// The flags of `ottla health`: those of `ottla serve` that decide where the broker listens.
#[derive(Clone, Debug, clap::Args)]
pub struct HealthArgs {
    /// The broker's configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Address that the broker listens on, as for serve [default: from the variables and the file]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Vec<String>,
    /// Broker setting, as for serve
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

impl From<HealthArgs> for Flags {
    fn from(HealthArgs { config, listen, set }: HealthArgs) -> Self {
        Self { config, listen, set, ..Self::default() }
    }
}

/// The flags that name a cluster, as for `ottla serve`.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterLocation {
    /// The cluster's database: postgres://USER:PASSWORD@HOST/DATABASE [default: from the variables and the file]
    #[arg(long, value_name = "URL")]
    cluster: Option<String>,
    /// The cluster's bucket, if it has one: s3://BUCKET/PREFIX, gs://… or az://…
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    #[command(flatten)]
    key: BucketKey,
    /// A broker's configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Broker setting, as for serve
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

impl From<ClusterLocation> for Flags {
    fn from(ClusterLocation { cluster, bucket, key, config, set }: ClusterLocation) -> Self {
        Self { cluster, bucket, bucket_key: key.bucket_key, config, set, ..Self::default() }
    }
}

/// The subcommands of `ottla debug`.
#[derive(Clone, Debug, Subcommand)]
pub enum DebugCommand {
    /// Show what the broker uses its memory for.
    Memory(MemoryArgs),
}

/// The flags of `ottla debug memory`.
#[derive(Clone, Debug, clap::Args)]
pub struct MemoryArgs {
    /// Address of the broker's console [default: http.listen, from the variables and the file]
    #[arg(long, conflicts_with_all = ["config", "set"])]
    pub url: Option<String>,
    /// The broker's configuration file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Broker setting, as for serve
    #[arg(long, value_name = "NAME=VALUE")]
    pub set: Vec<String>,
    /// A file of client properties, of which sasl.username, sasl.password and ssl.ca.location count
    #[arg(long, short = 'F', value_name = "FILE")]
    pub properties: Option<PathBuf>,
    /// One of these properties. Can be repeated
    #[arg(short = 'X', value_name = "NAME=VALUE")]
    pub property: Vec<String>,
}

/// The subcommands of `ottla storage`.
#[derive(Debug, Subcommand)]
pub enum Storage {
    #[command(flatten)]
    Files(StorageCommand),
    /// Test a continuous backup: restore it into a temporary broker, read every record, and report what it has.
    ///
    /// The drill only reads the bucket, and uses no address, alert or heartbeat of the running broker. It exits with 6 if the
    /// backup is damaged.
    Drill(DrillArgs),
    /// Copy a deleted topic from a continuous backup into the running broker, or list the deleted topics.
    Undelete(ottla_cli::Single<UndeleteArgs>),
}

/// The flags of `ottla storage drill`.
#[derive(Debug, clap::Args)]
pub struct DrillArgs {
    /// The bucket of the continuous backup. It stays as it is
    #[arg(value_name = "URL")]
    pub bucket: PathBuf,
    #[command(flatten)]
    pub key: BucketKey,
    /// Go back to a time such as 2026-03-01T12:00:00Z, or by an age such as 15m [default: the newest restore point]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub at: Option<TimestampMs>,
    /// After the report, serve the data on a free port of this machine until Ctrl-C. Only this user gets the password
    #[arg(long)]
    pub serve: bool,
    /// The form of the report
    #[arg(long, short, value_name = "FORMAT", default_value = "table")]
    pub output: Format,
}

/// The flags of `ottla storage undelete`.
#[derive(Debug, clap::Args)]
pub struct UndeleteArgs {
    /// The bucket of the continuous backup. It stays as it is
    #[arg(value_name = "URL")]
    pub bucket: PathBuf,
    /// The topic to bring back. Without it, the command lists the deleted topics
    pub topic: Option<String>,
    #[command(flatten)]
    pub key: BucketKey,
    /// Give the topic another name
    #[arg(long = "as", value_name = "NAME", requires = "topic")]
    pub new_name: Option<String>,
    /// Take the topic as it was at a time such as 2026-03-01T12:00:00Z, or an age such as 15m [default: before its last deletion]
    #[arg(long, value_name = "TIME", requires = "topic", value_parser = moment)]
    pub at: Option<TimestampMs>,
    /// Bring the records back even if the topic's view or schedule cannot come with them
    #[arg(long, requires = "topic")]
    pub accept_loss: bool,
}

/// The subcommands of `ottla storage` that need no broker. Only `repair` and `import` change a data directory.
#[derive(Clone, Debug, Subcommand)]
pub enum StorageCommand {
    /// Show the contents of a file, or of every file in a directory. A broker may be running.
    Dump {
        /// A segment, index, checkpoint, write-ahead log or state.db, or a directory that contains such files
        #[arg(value_name = "FILE|DIR")]
        path: PathBuf,
    },
    /// Copy a data directory as it is at one moment. A broker may be running, and can start from the copy.
    Backup {
        /// A directory for the copy, missing or empty
        #[arg(value_name = "DIR")]
        target: PathBuf,
        /// The data directory to copy
        #[arg(long, value_name = "DIR", default_value = "ottla-data")]
        data: PathBuf,
    },
    /// Make a new data directory from a backup, a copy or a snapshot, and check it.
    Restore {
        /// The backup, or the bucket of a continuous backup. It stays as it is
        #[arg(value_name = "DIR|URL")]
        source: PathBuf,
        #[command(flatten)]
        key: BucketKey,
        /// With a bucket: go back to a time such as 2026-03-01T12:00:00Z, or by an age such as 15m [default: the newest restore point]
        #[arg(long, value_name = "TIME", value_parser = moment)]
        at: Option<TimestampMs>,
        /// The new data directory, missing or empty
        #[arg(long, value_name = "DIR", default_value = "ottla-data")]
        data: PathBuf,
    },
    /// Check all files of a data directory and report any damage. No broker may be using it.
    ///
    /// With the URL of a bucket instead, check the continuous backup there. Its broker may be running.
    Check {
        #[command(flatten)]
        dir: DataDir,
        #[command(flatten)]
        key: BucketKey,
    },
    /// Make a damaged data directory usable again. Lists the records that will be lost, and asks first.
    Repair {
        #[command(flatten)]
        dir: DataDir,
        /// Repair without asking
        #[arg(long)]
        yes: bool,
    },
    /// Delete topics of a stopped broker, for example if it lacks the memory to start with them.
    DeleteTopics {
        /// The topics. `ottla storage dump DIR/state.db` lists them
        #[arg(value_name = "TOPIC", required = true)]
        topics: Vec<String>,
        /// The data directory
        #[arg(long, value_name = "DIR", default_value = "ottla-data")]
        data: PathBuf,
        /// Delete them. Without this flag, the command only lists them
        #[arg(long)]
        yes: bool,
    },
    /// Make a key that encrypts a bucket. Keep it apart from the backup, which is lost without it.
    NewKey {
        /// The new key file. It must not exist
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Make a stopped broker's data directory forget its bucket. The bucket stays as it is.
    LeaveBucket {
        #[command(flatten)]
        dir: DataDir,
        /// Give up the records that are only in the bucket
        #[arg(long)]
        lose_remote: bool,
    },
    /// Let a moved or copied data directory continue with the bucket of its original.
    KeepBucket {
        #[command(flatten)]
        dir: DataDir,
    },
    /// Let a stopped broker take its bucket back at the next start. Any other broker that uses the bucket then stops.
    TakeBucket {
        #[command(flatten)]
        dir: DataDir,
        #[command(flatten)]
        consent: Consent,
    },
    /// Copy topics, settings and committed offsets from the files of a stopped Apache Kafka.
    Import {
        /// Kafka's directories: log.dirs and metadata.log.dir of every broker
        #[arg(value_name = "KAFKA_DIR", required = true)]
        sources: Vec<PathBuf>,
        #[command(flatten)]
        shared: TransferArgs,
        /// For a cluster with ZooKeeper: the ids of all its brokers. Write ID:N for a broker with N directories in log.dirs
        #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = broker_with_directories)]
        brokers: Vec<(i32, usize)>,
        /// Import what is left if records are damaged or missing, or if share groups would stay behind
        #[arg(long)]
        accept_loss: bool,
    },
    /// Write topics, settings and committed offsets as a directory from which Apache Kafka starts.
    Export {
        /// A directory for Kafka's files, missing or empty
        #[arg(value_name = "KAFKA_DIR")]
        target: PathBuf,
        #[command(flatten)]
        shared: TransferArgs,
        /// Kafka's node.id
        #[arg(long, value_name = "ID", default_value_t = 1, value_parser = clap::value_parser!(i32).range(0..))]
        node_id: i32,
        /// Export even if scheduled records or dead letters still wait for their delivery
        #[arg(long)]
        accept_loss: bool,
    },
}

fn broker_with_directories(text: &str) -> Result<(i32, usize), &'static str> {
    let (id, count) = text.split_once(':').unwrap_or((text, "1"));
    let count = count.parse().ok().filter(|count| *count > 0);
    id.parse().ok().zip(count).ok_or("write ID or ID:N, such as 1 or 1:2")
}

/// The flags of both `ottla storage import` and `export`.
#[derive(Clone, Debug, clap::Args)]
pub struct TransferArgs {
    /// Ottla's data directory. No broker may be using it
    #[arg(long, value_name = "DIR", default_value = "ottla-data")]
    pub data: PathBuf,
    /// Copy only this topic and its committed offsets. Can be repeated [default: all topics, users and ACLs]
    #[arg(long, value_name = "NAME")]
    pub topic: Vec<String>,
}

/// A data directory, with or without the flag that other commands have.
#[derive(Clone, Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct DataDir {
    /// The data directory
    #[arg(value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The same, as for other commands
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

impl DataDir {
    pub fn path(&self) -> &Path {
        self.dir.as_deref().or(self.data.as_deref()).unwrap_or(Path::new(""))
    }
}

fn moment(text: &str) -> Result<TimestampMs, &'static str> {
    match text.parse() {
        Ok(Position::Time(time)) => Ok(TimestampMs(time)),
        _ => {
            Err("write a time such as 2026-03-01T12:00:00Z, which is local without Z, or an age such as 15m")
        }
    }
}

/// Lets every path of a command and of its subcommands start with `~`.
pub fn with_home_paths(command: clap::Command) -> clap::Command {
    let expanding = |arg: clap::Arg| match arg.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
        true => arg.value_parser(PathBufValueParser::new().map(home::expand)),
        false => arg,
    };
    command.mut_args(expanding).mut_subcommands(with_home_paths)
}

/// The subcommands of `ottla cluster` that use the database and the bucket. The others work with any Kafka cluster.
#[derive(Clone, Debug, Subcommand)]
pub enum ClusterCommand {
    /// Check that every record that the database names is stored. Brokers may be running.
    Check {
        #[command(flatten)]
        location: ClusterLocation,
        /// Also download all records and check their CRCs
        #[arg(long)]
        records: bool,
    },
    /// Give up missing or damaged records, so that consumers can pass them. Lists them, and asks first. Brokers may be running.
    Repair {
        #[command(flatten)]
        location: ClusterLocation,
        /// Also download all records and check their CRCs
        #[arg(long)]
        records: bool,
        /// Instead, free the objects that the database does not name, for example after a restore. Brokers may be running
        #[arg(long, conflicts_with = "records")]
        stranded: bool,
        /// Repair without asking
        #[arg(long)]
        yes: bool,
    },
    /// Move a single broker into an empty cluster. Run it beside the broker, and again when that has stopped.
    ///
    /// Each run checks the move. With the broker's --config, a dry run prints the cluster's configuration. Beside a running broker,
    /// it then copies from the continuous backup, and exits with 4. The last run copies the rest.
    Import {
        /// The data directory
        dir: PathBuf,
        #[command(flatten)]
        location: ClusterLocation,
        /// End after the check. Exits with 4 if that finds a problem
        #[arg(long)]
        dry_run: bool,
    },
    /// Move the records of a cluster from its database into a bucket. Run it while the brokers run, and again when they have stopped.
    Move {
        #[command(flatten)]
        location: ClusterLocation,
    },
}

/// Adds the [`ClusterCommand`]s to those of the command line's crate.
pub fn add_commands(cluster: clap::Command) -> clap::Command {
    let own = ClusterCommand::augment_subcommands(clap::Command::new("cluster"));
    own.get_subcommands()
        .fold(cluster, |cluster, command| cluster.subcommand(command.clone().display_order(100)))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, error::ErrorKind};

    use super::*;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from(line.split(' '))
    }

    #[test]
    fn the_command_definition_is_valid() {
        Args::command().debug_assert();
    }

    #[test]
    fn serve_accepts_all_its_flags() {
        let line = "ottla serve --config o.toml --data d --listen a:1 --listen=[::1]:2 --advertise b:3 \
                    --memory 64MiB --set a.b=c --set d=e=f --show-config";
        let Ok(Args { command: Command::Serve(serve) }) = parse(line) else { panic!("{line}") };
        assert_eq!(serve.config, Some("o.toml".into()));
        assert_eq!(serve.data, Some("d".into()));
        assert_eq!(serve.listen, ["a:1", "[::1]:2"]);
        assert_eq!(serve.advertise.as_deref(), Some("b:3"));
        assert_eq!(serve.memory.as_deref(), Some("64MiB"));
        assert_eq!(serve.set, ["a.b=c", "d=e=f"]);
        assert!(serve.show_config);
    }

    #[test]
    fn storage_commands_take_one_path() {
        let dump = parse("ottla storage dump logs/1").unwrap().command;
        assert!(
            matches!(&dump, Command::Storage(Storage::Files(StorageCommand::Dump { path })) if path.ends_with("logs/1")),
            "{dump:?}",
        );
        for line in ["ottla storage check ottla-data", "ottla storage check --data ottla-data"] {
            let check = parse(line).unwrap().command;
            let Command::Storage(Storage::Files(StorageCommand::Check { dir, .. })) = check else {
                panic!("{line}")
            };
            assert_eq!(dir.path(), "ottla-data", "{line}");
        }
    }

    #[test]
    fn a_repair_asks_unless_told_otherwise() {
        for (line, expected) in
            [("ottla storage repair ottla-data", false), ("ottla storage repair --yes ottla-data", true)]
        {
            let repair = parse(line).unwrap().command;
            let Command::Storage(Storage::Files(StorageCommand::Repair { dir, yes })) = repair else {
                panic!("{line}")
            };
            assert_eq!((dir.path(), yes), (Path::new("ottla-data"), expected));
        }
    }

    #[test]
    fn invalid_arguments_exit_with_2_and_help_with_0() {
        for (line, kind, exit_code) in [
            ("ottla", ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand, 2),
            ("ottla serv", ErrorKind::InvalidSubcommand, 2),
            ("ottla serve --lisen a:1", ErrorKind::UnknownArgument, 2),
            ("ottla serve --memory", ErrorKind::InvalidValue, 2),
            ("ottla serve --at 15m", ErrorKind::MissingRequiredArgument, 2),
            ("ottla serve --restore --at 15", ErrorKind::ValueValidation, 2),
            ("ottla serve --temporary --restore", ErrorKind::ArgumentConflict, 2),
            ("ottla serve --faults", ErrorKind::MissingRequiredArgument, 2),
            ("ottla serve --brokers 3", ErrorKind::MissingRequiredArgument, 2),
            ("ottla serve --temporary --data d", ErrorKind::ArgumentConflict, 2),
            ("ottla serve --faults --data d", ErrorKind::ArgumentConflict, 2),
            ("ottla storage check", ErrorKind::MissingRequiredArgument, 2),
            ("ottla storage backup", ErrorKind::MissingRequiredArgument, 2),
            ("ottla --version", ErrorKind::DisplayVersion, 0),
            ("ottla serve --help", ErrorKind::DisplayHelp, 0),
        ] {
            let error = parse(line).unwrap_err();
            assert_eq!((error.kind(), error.exit_code()), (kind, exit_code), "{line}");
        }
    }
}

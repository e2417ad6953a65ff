//! `ottla kafka-image`: the commands behind the entry scripts of the image `ottla-kafka`. People do not call them.

use std::{
    env,
    net::{Ipv4Addr, Ipv6Addr, TcpListener},
    process::{self, ExitCode},
    sync::Arc,
};

use clap::Parser;
use ottla_image::{Container, Entry, Findings, Meeting, Start};
use ottla_server::exit;

use crate::{
    glibc,
    output::{FlushAtExit, STDERR, STDOUT},
    serve, service,
};

const ZOOKEEPER_PORT: u16 = 2181;
const REDPANDA_READY: &str =
    "For tools that wait for Redpanda's log: Started Kafka API server. Successfully started Redpanda!";

#[derive(Debug, Parser)]
#[command(name = "ottla kafka-image")]
pub enum Command {
    /// Start the broker from the container's variables and files.
    Launch,
    /// Start it with the arguments of kafka-server-start.sh.
    ServerStart { arguments: Vec<String> },
    /// Start it with the flags of `redpanda start`.
    Redpanda { flags: Vec<String> },
    /// Print the setting that `rpk cluster config set` changes for a property, or fail.
    RedpandaSetting { property: String },
    /// Stand in for ZooKeeper, so that brokers notice each other.
    Zookeeper,
    /// Store users before the broker starts.
    AddScram {
        /// The broker's server.properties
        #[arg(long)]
        config: Option<String>,
        /// The user of credentials that name none
        #[arg(long)]
        name: Option<String>,
        credentials: Vec<String>,
    },
}

impl Command {
    pub fn of_process() -> Option<Self> {
        (env::args_os().nth(1)? == "kafka-image").then(|| Self::parse_from(env::args_os().skip(1)))
    }

    pub fn run(&self) -> ExitCode {
        match self {
            Self::Launch => start(Entry::Launch),
            Self::ServerStart { arguments } => start(Entry::ServerStart(arguments)),
            Self::Redpanda { flags } => start(Entry::Redpanda(flags)),
            Self::RedpandaSetting { property } => {
                let Some(setting) = ottla_image::live_redpanda_setting(property) else {
                    return ExitCode::FAILURE;
                };
                println!("{setting}");
                ExitCode::SUCCESS
            }
            Self::Zookeeper => stand_in_for_zookeeper(),
            Self::AddScram { config, name, credentials } => {
                let entry =
                    if config.is_some() { Entry::ServerStart(config.as_slice()) } else { Entry::Launch };
                let added = ottla_image::add_scram_users(
                    &Container::of_process(),
                    entry,
                    credentials,
                    name.as_deref(),
                );
                added
                    .inspect_err(|error| eprintln!("ottla: {error}"))
                    .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
            }
        }
    }
}

fn start(entry: Entry<'_>) -> ExitCode {
    glibc::release_large_buffers();
    service::ignore_hangup();
    let mut findings = Findings::default();
    let Some(Start { config, ports, peers }) =
        ottla_image::prepare(&Container::of_process(), entry, &mut findings)
    else {
        findings.refusals.iter().for_each(|reason| STDERR.say(&format!("ottla: {reason}")));
        return ExitCode::from(exit::USAGE);
    };
    warn(&findings.warnings);
    service::ignore_children();
    let peers = peers.map(Arc::new);
    if let Some(peers) = &peers {
        peers.watch(report);
        peers.decide();
    }
    let held = peers.clone();
    let before_serving = move || held.iter().for_each(|it| it.before_serving());
    serve::serve(config, before_serving, |broker| {
        peers.iter().for_each(|it| it.serves(broker));
        warn(&ports.open());
        if let Entry::Redpanda(_) = entry {
            // Redpanda logs to the standard error, and some tools read only one of the streams.
            STDERR.say(REDPANDA_READY);
            STDOUT.say(REDPANDA_READY);
        }
    })
}

fn report(meeting: Meeting) {
    match meeting {
        Meeting::Warning(warning) => warn(&[warning]),
        // An orderly stop would still acknowledge the pending records.
        Meeting::Refusal(reason) => {
            STDERR.say(&format!("ottla: this new broker stops, because {reason}"));
            drop(FlushAtExit);
            process::exit(exit::USAGE.into());
        }
    }
}

fn stand_in_for_zookeeper() -> ExitCode {
    let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, ZOOKEEPER_PORT))
        .or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, ZOOKEEPER_PORT)));
    match listener {
        Ok(listener) => ottla_image::serve_as_zookeeper(&listener),
        Err(error) => STDERR.say(&format!("ottla: cannot open port {ZOOKEEPER_PORT}: {error}")),
    }
    ExitCode::FAILURE
}

fn warn(warnings: &[String]) {
    // No condition: these are doubts about the configuration, and no work has failed.
    warnings.iter().for_each(|warning| STDERR.say(&format!("ottla: warning: {warning}")));
}

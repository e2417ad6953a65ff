//! The command line of a run.

use std::{path::PathBuf, time::Duration};

use clap::{Parser, ValueEnum};

use crate::{error::Result, roles::Role};

/// The name of `ottla-client` for `--client`.
pub const OTTLA: &str = "ottla";

/// Tests ottla-client during an outage: sends records to twelve partitions, makes the brokers unavailable for
/// a while, and compares the logs with the outcomes that the client reported. The exit code is 1 if a limit
/// is exceeded.
#[derive(Debug, Parser)]
#[command(name = "ottla-outage", args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(flatten)]
    pub options: Options,
    /// Roles in which the program starts itself.
    #[command(subcommand)]
    pub role: Option<Role>,
}

/// The settings of a run.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The client to test. The program in bench/outage has others; they require `--brokers cluster`
    #[arg(long, default_value = OTTLA, value_name = "NAME")]
    pub client: String,
    /// Give up a record for which ottla-client has no space, instead of waiting
    #[arg(long)]
    pub no_wait: bool,
    /// How the brokers fail
    #[arg(long, value_enum, default_value = "kill")]
    pub how: Fault,
    /// Which brokers to use
    #[arg(long, value_enum, default_value = "ottla")]
    pub brokers: BrokerKind,
    /// The path of an `ottla` binary to run as the broker, instead of the one built into this program
    #[arg(long, value_name = "PATH")]
    pub ottla: Option<PathBuf>,
    /// How long the brokers are unavailable, in seconds
    #[arg(long, value_parser = seconds, default_value = "600", value_name = "SECONDS")]
    pub dead: Duration,
    /// How long records are sent in total. Of the time beyond `dead`, one third is before the outage and the
    /// rest after it [default: 60 more than `dead`]
    #[arg(long, value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Option<Duration>,
    /// How much each broker accepts, in records of 10 KiB per second
    #[arg(long, default_value_t = 800, value_parser = clap::value_parser!(u32).range(12..))]
    pub rate: u32,
    /// The client's memory_budget in MiB
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(2..=4096), value_name = "MIB")]
    pub budget: u32,
    /// The client's request_timeout and connect_timeout, in seconds
    #[arg(long, value_parser = seconds, default_value = "30", value_name = "SECONDS")]
    pub request_timeout: Duration,
    /// The client's delivery_timeout and max_wait, in seconds
    #[arg(long, value_parser = seconds, default_value = "60", value_name = "SECONDS")]
    pub delivery_timeout: Duration,
    /// Where to write the measurements of each second, as one JSON object per line
    #[arg(long, value_name = "PATH")]
    pub samples: Option<PathBuf>,
}

/// How the brokers fail.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Fault {
    /// All brokers get SIGKILL, and are restarted
    Kill,
    /// All brokers get SIGSTOP, and later SIGCONT
    Stop,
    /// The network drops all data in both directions
    Swallow,
    /// One of three brokers is killed, and only half of the accepted rate is sent; requires `--brokers cluster`
    KillOne,
}

/// The brokers of a run.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum BrokerKind {
    /// A single Ottla broker, which stores records on disk
    Ottla,
    /// A fake cluster of three brokers, which keeps records in memory
    Cluster,
}

impl BrokerKind {
    /// The number of brokers.
    pub fn count(self) -> u32 {
        match self {
            Self::Ottla => 1,
            Self::Cluster => 3,
        }
    }
}

impl Options {
    /// How long records are sent before the outage.
    pub fn warm_up(&self) -> Duration {
        self.healthy() / 3
    }

    /// How long records are sent after the outage.
    pub fn after(&self) -> Duration {
        self.healthy() - self.warm_up()
    }

    fn healthy(&self) -> Duration {
        self.seconds.map_or(Duration::from_secs(60), |all| all.saturating_sub(self.dead))
    }

    /// How many records are offered per second: twice as many as the brokers accept. If only one broker is
    /// killed, half as many, to see whether the others keep working.
    pub fn offered(&self) -> u32 {
        let taken = self.rate * self.brokers.count();
        if self.how == Fault::KillOne { taken / 2 } else { taken * 2 }
    }

    /// Checks that the options make sense together.
    pub fn check(&self) -> Result<()> {
        if self.how == Fault::KillOne && self.brokers != BrokerKind::Cluster {
            return Err(
                "--how kill-one needs --brokers cluster, because there is only one Ottla broker".into()
            );
        }
        if self.client != OTTLA && self.brokers != BrokerKind::Cluster {
            return Err(format!("--client {} needs --brokers cluster", self.client).into());
        }
        if self.how == Fault::Stop && self.dead <= self.request_timeout {
            return Err("--how stop needs --dead to be longer than --request-timeout".into());
        }
        if self.dead < Duration::from_secs(2) || self.healthy() < Duration::from_secs(3) {
            return Err("--dead must be at least 2, and --seconds at least 3 more than --dead".into());
        }
        Ok(())
    }
}

fn seconds(text: &str) -> std::result::Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|error| format!("{error}"))?;
    Duration::try_from_secs_f64(seconds).map_err(|error| format!("{error}"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn parse(line: &str) -> Options {
        Args::try_parse_from(line.split(' ')).unwrap().options
    }

    #[test]
    fn the_command_line_is_valid() {
        Args::command().debug_assert();
    }

    #[test]
    fn a_run_has_three_parts() {
        let options = parse("outage --dead 30 --seconds 60");
        assert_eq!((options.warm_up(), options.after()), (Duration::from_secs(10), Duration::from_secs(20)));
        assert_eq!((parse("outage").warm_up(), options.offered()), (Duration::from_secs(20), 1600));
        options.check().unwrap();
    }

    #[test]
    fn contradictory_options_are_refused() {
        for line in [
            "--client other",
            "--how kill-one",
            "--how stop --dead 29",
            "--dead 1.5",
            "--dead 10 --seconds 12",
        ] {
            parse(&format!("outage {line}")).check().unwrap_err();
        }
        let options = parse("outage --how kill-one --brokers cluster --rate 100");
        options.check().unwrap();
        assert_eq!(options.offered(), 150);
    }
}

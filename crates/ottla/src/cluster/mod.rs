//! The commands of `ottla cluster` that use the database and the bucket.

mod check;
mod doctor;
mod import;
mod moving;
mod repair;
mod stranded;

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches};
use ottla_server::{
    Error as ServeError,
    cluster::{BUCKET, DATABASE, bucket, database, is_configured},
    config::{self, Config, Machine},
};

pub use self::doctor::examine;
use crate::{
    args::{ClusterCommand, ClusterLocation},
    fail,
};

/// The [`ClusterCommand`] of a command line, if it has one.
pub fn find_command(matches: &ArgMatches) -> Option<ClusterCommand> {
    ClusterCommand::from_arg_matches(matches.subcommand_matches("cluster")?).ok()
}

/// Runs a command.
pub fn run(command: ClusterCommand) -> ExitCode {
    let done = match command {
        ClusterCommand::Check { location, records } => {
            load(location).and_then(|config| check::run(&config, records))
        }
        ClusterCommand::Repair { location, stranded: true, yes, .. } => {
            load(location).and_then(|config| stranded::run(&config, yes))
        }
        ClusterCommand::Repair { location, records, yes, .. } => {
            load(location).and_then(|config| repair::run(&config, records, yes))
        }
        ClusterCommand::Import { dir, location, dry_run } => import::run(&location.into(), &dir, dry_run),
        ClusterCommand::Move { location } => load(location).and_then(|config| moving::run(&config)),
    };
    done.unwrap_or_else(|error| report(&error))
}

/// Prints the error of a command.
pub fn report(error: &ServeError) -> ExitCode {
    fail(error.exit_code(), error)
}

fn load(location: ClusterLocation) -> Result<Config, ServeError> {
    let config = config::load(&location.into(), &Machine)?;
    expect_cluster(&config)?;
    Ok(config)
}

fn expect_cluster(config: &Config) -> Result<(), ServeError> {
    if !is_configured(config)? {
        return Err(config
            .fault("", DATABASE, "name the cluster with --cluster URL, and --bucket URL if it has one")
            .into());
    }
    Ok(())
}

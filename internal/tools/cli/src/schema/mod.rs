//! `ottla schema`: the subjects, versions and settings of the broker's schema registry.

mod add;
mod delete;
mod file;
mod import;
mod settings;
mod show;

use ottla_cli_shared::registry::BrokerRegistry;
use ottla_text::amounts::counted;

use crate::{context::Context, failure::Result};

/// The subcommands of `ottla schema`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the subjects, or the versions of one
    List(show::ListFlags),
    /// Print a schema
    #[command(alias = "describe", alias = "get")]
    Show(show::Flags),
    /// Register a file as the next version of a subject
    #[command(alias = "register", alias = "create")]
    Add(add::AddFlags),
    /// Test whether a file is compatible with a subject, and change nothing
    Check(add::Flags),
    /// Delete a subject, or one of its versions
    Delete(delete::Flags),
    /// Show or set the level of compatibility and the mode, for a subject or the whole registry
    Config(settings::Flags),
    /// Copy another registry, with the same ids and versions
    Import(import::Flags),
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    let registry = &BrokerRegistry::new(context.admin().await?);
    match command {
        Command::List(flags) => show::list(&flags, registry, context),
        Command::Show(flags) => show::run(&flags, registry, context),
        Command::Add(flags) => add::run(&flags, registry, context),
        Command::Check(flags) => add::check(&flags, registry, context),
        Command::Delete(flags) => delete::run(&flags, registry, context),
        Command::Config(flags) => settings::run(&flags, registry, context),
        Command::Import(flags) => import::run(&flags, registry, context).await,
    }
}

/// An empty name, as from an unset variable, must not select the whole registry.
fn subject(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("a subject cannot be empty") } else { Ok(text.into()) }
}

fn version(text: &str) -> Result<String, &'static str> {
    let is_valid = text == "latest" || text.parse().is_ok_and(|it: i32| it > 0);
    if is_valid { Ok(text.into()) } else { Err("write a number from 1, or latest") }
}

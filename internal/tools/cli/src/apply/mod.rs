//! `ottla apply`: makes a cluster match a file.
//!
//! `file` reads the file with `document`, `plan` compares it with the cluster, and the resulting `step`s make the changes.
//! `export` writes such a file. The command stores no state, so another run completes an interrupted one.

mod document;
mod export;
mod file;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod plan;
mod settings;
mod step;

use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use ottla_client::Admin;

use self::{plan::Planner, step::Step};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    table::{Format, Table},
    terminal::{self, Consent, note},
};

const STEPS_IN_FLIGHT_MAX: usize = 16;

/// The flags of `ottla apply`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// A TOML file with topics, queues, users, ACLs and quotas
    #[arg(required_unless_present = "export")]
    file: Option<PathBuf>,
    /// Check the file and show the changes, but make none
    #[arg(long)]
    dry_run: bool,
    /// Print the file that describes the cluster
    #[arg(long, conflicts_with_all = ["file", "dry_run", "remove_acls", "set_passwords", "output"])]
    export: bool,
    /// Remove all ACLs that are not in the file
    #[arg(long)]
    remove_acls: bool,
    /// Set the passwords of existing users without trying them first
    #[arg(long)]
    set_passwords: bool,
    #[command(flatten)]
    consent: Consent,
}

/// Runs the command.
pub async fn run(flags: Flags, context: &Context) -> Result {
    let Some(path) = &flags.file else { return export::run(context).await };
    let Flags { dry_run, remove_acls, set_passwords, .. } = flags;
    let stop_if_failed = || match context.exit() {
        Exit::Success => Ok(()),
        exit => Err(Failure::new(exit, "nothing was changed")),
    };
    let (setup, mistakes) = file::read(path, !dry_run)?;
    mistakes.into_iter().for_each(|it| context.fail(it));
    stop_if_failed()?;
    if remove_acls && setup.acls.is_none() {
        return Err(Failure::usage(format!(
            "{} has no ACLs, so --remove-acls would remove all",
            path.display()
        ))
        .hint("If you want that, write `acls = []` at the top of the file."));
    }
    let admin = &context.admin().await?;
    let steps = Planner { admin, context, path, remove_acls, set_passwords }.plan(&setup).await?;
    validate(&steps, path, dry_run, admin, context).await?;
    stop_if_failed()?;

    let changes = Vec::from_iter(steps.iter().flat_map(|it| &it.changes));
    let table = Table::of(step::COLUMNS, changes.iter().map(|it| it.row()));
    match context.format {
        Format::Table => terminal::print(&String::from_iter(changes.iter().map(|it| it.line())))?,
        _ => context.print(&table)?,
    }
    let count = changes.len();
    if count == 0 {
        note("There is nothing to change.");
    } else if dry_run {
        note(&format!("Changes to make: {count}. This was a dry run."));
    } else {
        if changes.iter().any(|it| it.risk.is_some()) {
            flags.consent.ask("The changes marked with ! need your consent. Make all changes?")?;
        }
        execute(&steps, path, admin, context).await?;
        note(&format!("Changes made: {count}."));
    }
    Ok(())
}

/// Lets the brokers check the steps, and reports each refusal.
async fn validate(steps: &[Step], path: &Path, is_dry: bool, admin: &Admin, context: &Context) -> Result {
    let mut is_complete = true;
    for steps in steps.chunks(STEPS_IN_FLIGHT_MAX) {
        for result in join_all(steps.iter().map(|it| it.validate(admin, path))).await {
            match result {
                Ok(()) => {}
                Err(failure) if failure.exit == Exit::Unreachable => return Err(failure),
                Err(failure) if failure.exit == Exit::Denied && is_dry => is_complete = false,
                Err(failure) => context.fail(failure),
            }
        }
    }
    if !is_complete {
        note("warning: you may not make all of these changes, so the brokers have not checked all values.");
    }
    Ok(())
}

/// Stops at a failure, because later steps can depend on earlier ones.
async fn execute(steps: &[Step], path: &Path, admin: &Admin, context: &Context) -> Result {
    let stages = steps.chunk_by(|one, other| one.stage == other.stage);
    for steps in stages.flat_map(|it| it.chunks(STEPS_IN_FLIGHT_MAX)) {
        let results = join_all(steps.iter().map(|it| it.execute(admin, path))).await;
        results.into_iter().filter_map(Result::err).for_each(|it| context.fail(it));
        if context.exit() != Exit::Success {
            return Err(Failure::other("not all changes were made")
                .hint("Fix the cause, and run the command again. It makes the remaining changes."));
        }
    }
    Ok(())
}

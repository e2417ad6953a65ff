//! `ottla apply`: makes a cluster match a file.
//!
//! `file` reads the `sources` with `document`, `plan` compares them with the cluster, and the resulting `step`s make the
//! changes. `export` writes such a file. The command stores no state, so another run completes an interrupted one.

mod document;
mod export;
mod file;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod plan;
mod settings;
mod sources;
mod step;

use std::path::PathBuf;

use futures_util::future::join_all;
use ottla_client::Admin;
use ottla_health::retention::WAIT_FOR_GROUPS;

use self::{
    plan::Planner,
    sources::Sources,
    step::{Request, Stage, Step},
};
use crate::{
    backup_checks::warn_of_revocations,
    context::Context,
    deletion_plan,
    failure::{Exit, Failure, Result},
    retention,
    table::{Format, Table},
    terminal::{self, Consent, note},
};

const STEPS_IN_FLIGHT_MAX: usize = 16;

/// The flags of `ottla apply`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// TOML files with topics, queues, users, ACLs and quotas. They count as one
    #[arg(value_name = "FILE", required_unless_present = "export")]
    files: Vec<PathBuf>,
    /// Check the files and show the changes, but make none
    #[arg(long)]
    dry_run: bool,
    /// Like --dry-run, but exit with 6 if there is anything to change
    #[arg(long)]
    check: bool,
    /// Print the file that describes the cluster
    #[arg(long, conflicts_with_all = ["files", "dry_run", "check", "remove_acls", "set_passwords", "rotate", "output"])]
    export: bool,
    /// Remove all ACLs that are not in the file
    #[arg(long)]
    remove_acls: bool,
    /// Set the passwords of existing users without trying them first
    #[arg(long)]
    set_passwords: bool,
    /// Keep the connections that have logged in with an old password
    #[arg(long)]
    rotate: bool,
    #[command(flatten)]
    consent: Consent,
}

/// Runs the command.
pub async fn run(flags: Flags, context: &Context) -> Result {
    if flags.files.is_empty() {
        return export::run(flags.consent, context).await;
    }
    let Flags { remove_acls, set_passwords, rotate, .. } = flags;
    let sources = &Sources::read(&flags.files)?;
    let is_dry = flags.dry_run || flags.check;
    let stop_if_failed = || match context.exit() {
        Exit::Success => Ok(()),
        exit => Err(Failure::new(exit, "nothing was changed")),
    };
    let (setup, mistakes) = file::read(sources, !is_dry)?;
    mistakes.into_iter().for_each(|it| context.fail(it));
    stop_if_failed()?;
    if remove_acls && setup.acls.is_none() {
        let subject = match &flags.files[..] {
            [path] => format!("{} has", path.display()),
            _ => "the files have".into(),
        };
        return Err(Failure::usage(format!("{subject} no ACLs, so --remove-acls would remove all"))
            .hint("If you want that, write `acls = []` at the top of the file."));
    }
    let admin = &context.admin().await?;
    let steps =
        Planner { admin, context, sources, remove_acls, set_passwords, rotate, is_dry }.plan(setup).await?;
    validate(&steps, sources, is_dry, admin, context).await?;
    stop_if_failed()?;

    let changes = Vec::from_iter(steps.iter().flat_map(|it| &it.changes));
    let table = Table::of(step::COLUMNS, changes.iter().map(|it| it.row()));
    match context.format {
        Format::Table => terminal::print(&String::from_iter(changes.iter().map(|it| it.line())))?,
        _ => context.print(&table)?,
    }
    let altered = steps.iter().filter(|it| matches!(it.request, Request::Configure(_)));
    let altered = Vec::from_iter(altered.filter_map(Step::topic_settings));
    let look = async || retention::plan_of_topics(admin, &altered).await;
    let losses = look().await;
    deletion_plan::show(&losses);
    let count = changes.len();
    if count == 0 {
        note("There is nothing to change.");
    } else if flags.check {
        return Err(Failure::new(
            Exit::NeedsAttention,
            format!("the cluster differs; changes to make: {count}"),
        ));
    } else if is_dry {
        note(&format!("Changes to make: {count}. This was a dry run."));
    } else {
        let is_risky = changes.iter().any(|it| it.risk.is_some());
        let grows = steps.iter().any(|it| it.stage == Stage::Partitions);
        if is_risky || !losses.is_empty() || grows {
            let growth = if grows { "New partitions cannot be removed, and keys will move. " } else { "" };
            let risks = if is_risky { "The changes marked with ! need your consent. " } else { "" };
            let question = format!("{growth}{risks}Make all changes?");
            deletion_plan::confirm(losses, &question, flags.consent, look).await?;
        }
        let executed = execute(&steps, sources, admin, context).await;
        if steps.iter().any(|it| it.stage >= Stage::AddDenials) {
            warn_of_revocations(admin).await;
        }
        executed?;
        for (topic, settings) in steps.iter().filter_map(Step::topic_settings) {
            if let Some(Some(groups)) = settings.get(WAIT_FOR_GROUPS) {
                retention::warn_of_missing_groups(admin, topic, groups).await;
            }
        }
        note(&format!("Changes made: {count}."));
    }
    Ok(())
}

/// Lets the brokers check the steps, and reports each refusal.
async fn validate(
    steps: &[Step],
    sources: &Sources,
    is_dry: bool,
    admin: &Admin,
    context: &Context,
) -> Result {
    let mut is_complete = true;
    for steps in steps.chunks(STEPS_IN_FLIGHT_MAX) {
        for result in join_all(steps.iter().map(|it| it.validate(admin, sources))).await {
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
async fn execute(steps: &[Step], sources: &Sources, admin: &Admin, context: &Context) -> Result {
    let stages = steps.chunk_by(|one, other| one.stage == other.stage);
    for steps in stages.flat_map(|it| it.chunks(STEPS_IN_FLIGHT_MAX)) {
        let results = join_all(steps.iter().map(|it| it.execute(admin, sources))).await;
        results.into_iter().filter_map(Result::err).for_each(|it| context.fail(it));
        if context.exit() != Exit::Success {
            return Err(Failure::other("not all changes were made")
                .hint("Fix the cause, and run the command again. It makes the remaining changes."));
        }
    }
    Ok(())
}

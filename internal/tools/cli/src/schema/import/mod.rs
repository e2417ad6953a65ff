//! `ottla schema import`: `rest` or `topic` reads the `contents` of another registry, `plan` compares them with the broker's, and
//! `write` makes the changes. An import never removes a schema, and never gives an id or a version another one.

mod contents;
mod plan;
mod rest;
mod topic;
mod write;

use std::path::PathBuf;

use ottla_cli_shared::registry::BrokerRegistry;

use self::plan::Plan;
use super::{counted, settings};
use crate::{
    context::{Context, Options},
    failure::{Failure, Result},
    table::{Table, row},
    terminal::{self, Consent},
};

const HELP: &str = "\
For a URL, the properties schema.registry.basic.auth.user.info=USER:PASSWORD and schema.registry.ssl.ca.location=FILE give \
the user and the certificate authorities. Put them in the source's profile or file, or else use -X.";
const SHOWN_CONFLICTS_MAX: usize = 50;

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub struct Flags {
    /// The other registry, such as http://registry:8081
    #[arg(required_unless_present = "topic", conflicts_with_all = ["topic", "from"])]
    url: Option<String>,
    /// Read the topic in which the other registry keeps its data [default: _schemas]
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "_schemas")]
    topic: Option<String>,
    /// Brokers of the cluster that has this topic [default: this cluster]
    #[arg(long, value_name = "HOST:PORT")]
    from: Option<String>,
    /// A profile for the source
    #[arg(long, value_name = "NAME")]
    from_profile: Option<String>,
    /// A file of client properties for the source
    #[arg(long, value_name = "FILE")]
    from_properties: Option<PathBuf>,
    /// Leave out the subjects of other contexts than the default one
    #[arg(long)]
    skip_contexts: bool,
    /// Find conflicts and count the changes, but make none
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
}

pub async fn run(flags: &Flags, registry: &BrokerRegistry, context: &Context) -> Result {
    // A cluster without a registry fails before the source is read.
    settings::own_mode(registry, "")?;
    terminal::take_over_progress();
    let other = flags.source(context)?;
    let source = other.as_ref().unwrap_or(context);
    let contents = match (&flags.url, &flags.topic) {
        (Some(url), _) => rest::read(url, source)?,
        (None, name) => topic::read(name.as_deref().unwrap_or_default(), source).await?,
    };
    if let Some(first) = contents.in_other_contexts.first() {
        let subjects = counted(contents.in_other_contexts.len(), "subject");
        let found = format!("{subjects} in other contexts, such as {first}");
        if !flags.skip_contexts {
            return Err(Failure::other(format!("nothing was changed, because the source has {found}"))
                .hint("Ottla has only the default context. --skip-contexts imports that one alone."));
        }
        terminal::note(&format!("Leaving out {found}."));
    }
    let plan = Plan::new(&contents, registry)?;
    if !plan.conflicts.is_empty() {
        plan.conflicts.iter().take(SHOWN_CONFLICTS_MAX).for_each(|it| terminal::note(it));
        let conflicts = counted(plan.conflicts.len(), "conflict");
        return Err(Failure::other(format!("nothing was changed, because of {conflicts}"))
            .hint("Delete those versions permanently, here or in the source, if no record needs them."));
    }
    if !flags.dry_run {
        if plan.only_here > 0 {
            flags.consent.ask(&format!(
                "This registry keeps {} that the source lacks, but takes the source's levels and modes. Import?",
                counted(plan.only_here, "version")
            ))?;
        }
        write::run(&plan, &contents, registry, context)?;
    }
    let subjects = contents.subjects().len();
    let unchanged = contents.versions.len() - plan.changes.len();
    let added = plan.changes.len() - plan.updated;
    let configs = contents.configs.len();
    let modes = contents.modes.len();
    let columns =
        &["subjects", "added", "updated", "unchanged", "only_here", "levels", "modes", "highest_id"];
    let row =
        row![subjects, added, plan.updated, unchanged, plan.only_here, configs, modes, contents.highest_id];
    context.print_changes(&Table::of(columns, [row]), |_| {
        format!(
            "{} {}, {} and {}. Versions: {added} new, {} soft-deleted or restored, {unchanged} unchanged. New ids are above {}.",
            if flags.dry_run { "Would import" } else { "Imported" },
            counted(subjects, "subject"),
            counted(configs, "level"),
            counted(modes, "mode"),
            plan.updated,
            contents.highest_id
        )
    })
}

impl Flags {
    /// The settings of the source, if it has its own.
    fn source(&self, context: &Context) -> Result<Option<Context>> {
        let from = self.from.clone();
        let profile = self.from_profile.clone();
        let file = self.from_properties.clone();
        let is_other = from.is_some() || profile.is_some() || file.is_some();
        let timeout = context.has_own_timeout().then(|| context.timeout());
        is_other
            .then(|| Context::new(&Options::one_of_two(from, profile, file, timeout, context.format)))
            .transpose()
    }
}

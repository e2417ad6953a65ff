//! `ottla config`: the settings of topics, brokers and groups.

use ottla_client::{
    Admin,
    admin::{ConfigChanges, ConfigEntry, ConfigResource, ConfigSource},
};
use ottla_health::retention::WAIT_FOR_GROUPS;

use crate::{
    cluster,
    context::{Context, Pair, setting, setting_name},
    failure::{Exit, Failure, Result},
    lookup, retention,
    table::{Table, row},
    terminal::{self, Consent},
};

/// The columns of a table of changed settings. A setting without a value has returned to its default.
pub const CHANGE_COLUMNS: &[&str] = &["setting", "value"];
/// Stands for a password or a key.
const HIDDEN: &str = "(hidden)";
/// Ottla ends the description of a setting with this if it only stores the value.
const NO_EFFECT: &str = " It has no effect in Ottla.";
const YES: &str = "Do not ask on a terminal, even if the change deletes records";

/// The subcommands of `ottla config`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show settings, and where their values come from
    Get {
        #[command(flatten)]
        owner: Owner,
        /// The settings [default: those that somebody has set]
        #[arg(value_name = "NAME", value_parser = setting_name)]
        names: Vec<String>,
        /// Include the settings that have their default value
        #[arg(long, short, conflicts_with = "names")]
        all: bool,
    },
    /// Change settings. All others stay as they are
    #[command(mut_arg("yes", |it| it.help(YES)))]
    Set {
        #[command(flatten)]
        owner: Owner,
        /// The settings with their new values. Times and sizes may have units, as in retention.ms=7d
        #[arg(value_name = "NAME=VALUE", required = true, value_parser = setting)]
        settings: Vec<Pair>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Return settings to their defaults
    #[command(mut_arg("yes", |it| it.help(YES)))]
    Unset {
        #[command(flatten)]
        owner: Owner,
        /// The settings
        #[arg(value_name = "NAME", required = true, value_parser = setting_name)]
        names: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// The object that has the settings.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct Owner {
    /// The settings of this topic
    #[arg(long, short)]
    topic: Option<String>,
    /// The settings of this broker
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// The defaults of all brokers
    #[arg(long)]
    all_brokers: bool,
    /// The settings of this consumer group
    #[arg(long, short)]
    group: Option<String>,
}

impl Owner {
    async fn find(self, admin: &Admin) -> Result<ConfigResource> {
        Ok(match self {
            Self { topic: Some(name), .. } => ConfigResource::Topic(lookup::topic(admin, &name).await?.name),
            Self { broker: Some(id), .. } => {
                ConfigResource::Broker(cluster::brokers(admin, Some(id)).await?[0])
            }
            Self { group: Some(id), .. } => ConfigResource::Group(id),
            _ => ConfigResource::AllBrokers,
        })
    }
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let (owner, set, unset, consent) = match command {
        Command::Get { owner, names, all } => {
            return get(admin, owner.find(admin).await?, &names, all, context).await;
        }
        Command::Set { owner, settings, consent } => (owner, settings, Vec::new(), consent),
        Command::Unset { owner, names, consent } => (owner, Vec::new(), names, consent),
    };
    let resource = owner.find(admin).await?;
    retention::confirm(admin, &resource, (&set, &unset), consent).await?;
    print_changes(&change(admin, resource, &set, &unset).await?, &unset, context)
}

/// Makes all changes or none, and returns them.
pub async fn change(
    admin: &Admin,
    resource: ConfigResource,
    set: &[Pair],
    unset: &[String],
) -> Result<Table> {
    // A user may have the permission to change settings without the one to read them.
    let names = set.iter().map(|(name, _)| name).chain(unset);
    let known = entries(admin, resource.clone(), &Vec::from_iter(names.cloned())).await.unwrap_or_default();
    let entry = |name: &str| known.iter().find(|it| it.name == name);
    // Only an ordered topic lists its view.
    let is_stranger = |name: &str| entry(name).is_none() && name != lookup::ORDER_VIEW;
    // Brokers accept the removal of any name, so a typing error would go unnoticed.
    if let Some(name) = unset.iter().find(|name| !known.is_empty() && is_stranger(name)) {
        return Err(unknown(name, &known));
    }
    let changes = set
        .iter()
        .fold(ConfigChanges::of(resource.clone()), |changes, (name, value)| changes.set(name, value));
    let changes = unset.iter().fold(changes, ConfigChanges::delete);
    if let Err(error) = admin.alter_configs([changes]).await?.remove(0).1 {
        let is_invalid = error.code_name() == Some("INVALID_CONFIG") && !known.is_empty();
        let stranger = set.iter().find(|(name, _)| is_invalid && is_stranger(name));
        return Err(stranger.map_or_else(|| error.into(), |(name, _)| unknown(name, &known)));
    }
    warn_of_no_effect(admin, resource, set).await;
    let set = set.iter().map(|(name, value)| {
        let looks_secret = ["password", "secret", "jaas.config", ".key"].iter().any(|it| name.ends_with(it));
        let is_secret = looks_secret || entry(name).is_some_and(|it| it.is_sensitive);
        row![name, if is_secret { HIDDEN } else { value }]
    });
    Ok(Table::of(CHANGE_COLUMNS, set.chain(unset.iter().map(|name| row![name, None::<String>]))))
}

/// Names the settings that the broker has stored, but does not apply, and the awaited groups that have no offsets.
pub async fn warn_of_no_effect(admin: &Admin, resource: ConfigResource, set: &[Pair]) {
    let names = Vec::from_iter(set.iter().map(|(name, _)| name.as_str()));
    if names.is_empty() {
        return;
    }
    if let (ConfigResource::Topic(topic), Some((_, groups))) =
        (&resource, set.iter().rfind(|(name, _)| name == WAIT_FOR_GROUPS))
    {
        retention::warn_of_missing_groups(admin, topic, groups).await;
    }
    for (name, text) in admin.config_documentation(resource, &names).await.unwrap_or_default() {
        if text.ends_with(NO_EFFECT) && names.contains(&name.as_str()) {
            terminal::note(&format!("warning: {name} has no effect in Ottla. The broker only stores it."));
        }
    }
}

/// Prints the result of [`change`].
pub fn print_changes(changes: &Table, unset: &[String], context: &Context) -> Result {
    context.print_changes(changes, |row| match unset.contains(&row[0]) {
        true => format!("Unset {}.", row[0]),
        false => format!("Set {} to {}.", row[0], row[1]),
    })
}

async fn get(
    admin: &Admin,
    resource: ConfigResource,
    names: &[String],
    all: bool,
    context: &Context,
) -> Result {
    let known = entries(admin, resource, names).await?;
    let chosen: Vec<_> = if names.is_empty() {
        known.iter().filter(|it| all || !it.is_default()).collect()
    } else {
        let find =
            |name: &String| known.iter().find(|it| it.name == *name).ok_or_else(|| unknown(name, &known));
        names.iter().map(find).collect::<Result<_>>()?
    };
    let rows = chosen.into_iter().map(|it| {
        row![&it.name, if it.is_sensitive { Some(HIDDEN) } else { it.value.as_deref() }, source(it.source)]
    });
    context.print_or(
        &Table::of(&["setting", "value", "source"], rows),
        "All settings have their default values.",
    )
}

/// All listed settings, and those of `names` that a broker describes only on request, as Ottla does with its newer ones.
async fn entries(admin: &Admin, resource: ConfigResource, names: &[String]) -> Result<Vec<ConfigEntry>> {
    let mut entries = admin.describe_configs([resource.clone()]).await?.remove(0).1?.entries;
    let unlisted = Vec::from_iter(
        names.iter().map(String::as_str).filter(|name| entries.iter().all(|it| it.name != *name)),
    );
    if !unlisted.is_empty() {
        let named = admin.describe_named_configs([resource], &unlisted).await?.remove(0).1?.entries;
        entries.extend(named.into_iter().filter(|it| unlisted.contains(&it.name.as_str())));
    }
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(entries)
}

fn unknown(name: &str, known: &[ConfigEntry]) -> Failure {
    let hint = lookup::suggestion(name, known.iter().map(|it| &it.name));
    Failure::new(Exit::NotFound, format!("there is no setting {name} here"))
        .hint(hint.unwrap_or_else(|| "With --all, `ottla config get` lists every setting.".into()))
}

fn source(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::DynamicTopicConfig => "topic",
        ConfigSource::DynamicGroupConfig => "group",
        ConfigSource::DynamicBrokerConfig => "broker",
        ConfigSource::DynamicDefaultBrokerConfig => "all-brokers",
        ConfigSource::StaticBrokerConfig => "broker-start",
        ConfigSource::DefaultConfig => "default",
        _ => "unknown",
    }
}

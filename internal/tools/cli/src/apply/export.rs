//! `ottla apply --export`. The text is sorted and has no times or ids, so equal clusters give equal files.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cli_shared::acl_warnings::MIRROR_NOTES;
use ottla_client::{
    Admin, Error, ErrorKind,
    admin::{
        AclFilter, AclOperation, AclPattern, AclPermission, AclResourceType, ConfigDescription,
        ConfigResource, QuotaEntity, QuotaName,
    },
};

use super::settings::{self, DESCRIPTIONS_MAX, Settings, Wanted, value, with_unit};
use crate::{
    acl,
    context::Context,
    failure::{Exit, Failure, Result},
    lookup::{self, LETTER_GROUP, ORDER_TOPIC},
    profile_file::{toml_key, toml_string},
    queue::create::{LETTERS_TOPIC, is_of_group},
    terminal::{self, Consent, escaped_json, note},
};

/// The defaults that queues give their topics.
type TopicDefaults = BTreeMap<String, Wanted>;

/// Prints all that the user may read. If a part is missing, the file and the exit code say so.
pub async fn run(consent: Consent, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let mut defaults = TopicDefaults::new();
    let queues = queues(admin, &mut defaults, context).await;
    let topics = topics(admin, defaults, context).await;
    let parts =
        [topics, queues, users(admin).await, acls(admin, consent, context).await, quotas(admin).await];
    let mut sections = Vec::from_iter(parts.into_iter().filter_map(|it| context.check(it)).flatten());
    if context.exit() != Exit::Success {
        sections.insert(
            0,
            "# This export is incomplete, because the command could not read or express everything.\n".into(),
        );
    }
    terminal::print(&escaped_json(&sections.join("\n")))
}

async fn topics(admin: &Admin, mut defaults: TopicDefaults, context: &Context) -> Result<Vec<String>> {
    let brokers = admin.describe_cluster().await?.brokers.len();
    let mut topics = admin.list_topics().await?;
    let mut sections = Vec::new();
    topics.retain(|it| !it.is_internal && !settings::is_of_brokers(&it.name));
    for topics in topics.chunks(DESCRIPTIONS_MAX) {
        let described = admin.describe_topics(topics.iter().map(|it| &it.name)).await?;
        let configs = admin.describe_configs(topics.iter().map(|it| ConfigResource::topic(&it.name))).await?;
        for ((name, topic), (_, config)) in described.into_iter().zip(configs) {
            let Some((topic, config)) = context.check(topic.and_then(|it| Ok((it, config?)))) else {
                continue;
            };
            // The broker creates such a dead-letter topic itself, and would not use one from the file.
            if value(&config, LETTER_GROUP).is_some() && !defaults.contains_key(&name) {
                continue;
            }
            let mut text = format!("[topics.{}]\n", toml_key(&name));
            if let Some(ordered) = value(&config, ORDER_TOPIC) {
                let ordered = admin.describe_configs([ConfigResource::topic(ordered)]).await?.remove(0).1;
                let own = context.check(ordered).map(|it| of_view(&config, &it)).filter(|it| !it.is_empty());
                sections.extend(own.map(|it| text + &lines(&it)));
                continue;
            }
            text += &format!("partitions = {}\n", topic.partitions.len());
            let replicas = topic.partitions.iter().map(|it| it.replicas.len()).min().unwrap_or(0);
            if replicas > 1 || (replicas == 1 && brokers > 1) {
                text += &format!("replicas = {replicas}\n");
            }
            sections.push(text + &lines(&defaults.remove(&name).unwrap_or_default().to_export(&config)));
        }
    }
    Ok(sections)
}

/// The settings that a new view would not get from its topic.
fn of_view(view: &ConfigDescription, topic: &ConfigDescription) -> Settings {
    let mut own = settings::own(view);
    for name in ["retention.ms", "retention.bytes"] {
        own.extend(value(view, name).map(|it| (name.to_owned(), it.to_owned())));
    }
    // A new view multiplies a size limit by the number of partitions.
    own.retain(|name, it| {
        value(topic, name) != Some(it.as_str()) || (name == "retention.bytes" && it != "-1")
    });
    own.remove(ORDER_TOPIC);
    own
}

async fn queues(admin: &Admin, defaults: &mut TopicDefaults, context: &Context) -> Result<Vec<String>> {
    let list = admin.list_groups().await?;
    let mut sections = Vec::new();
    list.failures.into_iter().for_each(|(_, error)| context.fail(error.into()));
    for name in
        BTreeSet::from_iter(list.groups.into_iter().filter(|it| it.protocol_type == "share").map(|it| it.id))
    {
        let config = admin.describe_configs([ConfigResource::group(&name)]).await?.remove(0).1;
        let Some(config) = context.check(config) else { continue };
        let Some(topics) = context.check(lookup::queue_topics(admin, &name).await) else { continue };
        let own = settings::own(&config);
        let letters = own.get(LETTERS_TOPIC).filter(|it| !it.is_empty() && !topics.contains(it));
        let Some(letters) = letters.filter(|_| own.contains_key(lookup::WORK_QUEUE) && !topics.is_empty())
        else {
            note(&format!("The file omits the share group {name}, because it is not a complete queue."));
            continue;
        };
        defaults.entry(letters.clone()).or_default().hold_dead_letters();
        topics.iter().for_each(|it| defaults.entry(it.clone()).or_default().hold_jobs());
        let mut given = Wanted::of_queue(&name).to_export(&config);
        given.retain(|key, _| is_of_group(key));
        sections.push(format!(
            "[queues.{}]\ntopic = {}\n{}",
            toml_key(&name),
            strings(&topics),
            lines(&given)
        ));
    }
    Ok(sections)
}

async fn users(admin: &Admin) -> Result<Vec<String>> {
    let mut variables = BTreeSet::new();
    let mut sections = Vec::new();
    for user in if_supported(admin.list_users().await)? {
        let stem = user.name.to_ascii_uppercase().replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        let mut variable = format!("PASSWORD_{stem}");
        let mut number = 1;
        while !variables.insert(variable.clone()) {
            number += 1;
            variable = format!("PASSWORD_{stem}_{number}");
        }
        sections.push(format!("[users.{}]\npassword.env = \"{variable}\"\n", toml_key(&user.name)));
    }
    Ok(sections)
}

async fn acls(admin: &Admin, consent: Consent, context: &Context) -> Result<Vec<String>> {
    let mut sections = BTreeMap::<_, BTreeSet<AclOperation>>::new();
    let all = if_supported(admin.describe_acls(AclFilter::all()).await)?;
    for stored in all.into_iter().filter(|it| it.principal != MIRROR_NOTES) {
        let Some(acl) = acl::as_added(&stored) else {
            let what = format!("the file cannot express this ACL, and omits it: {}", acl::in_words(&stored));
            // A cluster that gets the file could allow more than this one.
            if stored.permission == AclPermission::Deny && !consent.is_given() {
                context.fail(Failure::new(Exit::NeedsAttention, what).hint("To accept that, add --yes."));
            } else {
                note(&format!("warning: {what}."));
            }
            continue;
        };
        let mut text =
            match acl.principal.strip_prefix("User:").filter(|it| !it.is_empty() && !it.starts_with("User:"))
            {
                Some(user) => format!("[[acls]]\nuser = {}\n", toml_string(user)),
                None => format!("[[acls]]\nprincipal = {}\n", toml_string(&acl.principal)),
            };
        text += &match acl.resource_type {
            AclResourceType::Cluster => "cluster = true\n".to_owned(),
            kind => format!("{} = {}\n", acl::resource_name(kind), toml_string(&acl.name)),
        };
        text.extend((acl.pattern == AclPattern::Prefixed).then_some("prefixed = true\n"));
        text.extend((acl.host != "*").then(|| format!("host = {}\n", toml_string(&acl.host))));
        text.extend((acl.permission == AclPermission::Deny).then_some("deny = true\n"));
        sections.entry(text).or_default().insert(acl.operation);
    }
    let names = |all: BTreeSet<_>| Vec::from_iter(all.into_iter().filter_map(acl::operation_name));
    Ok(sections
        .into_iter()
        .map(|(text, all)| format!("{text}operation = {}\n", strings(&names(all))))
        .collect())
}

async fn quotas(admin: &Admin) -> Result<Vec<String>> {
    let sections = if_supported(admin.describe_quotas(QuotaEntity::new()).await)?.into_iter().map(|quota| {
        let clients = String::from_iter(quota.entity.names.iter().map(|(kind, name)| match name {
            QuotaName::Default => format!("{} = true\n", toml_key(&format!("default-{kind}"))),
            QuotaName::Named(name) => format!("{} = {}\n", toml_key(kind), toml_string(name)),
        }));
        let values = quota.values.into_iter().map(|(key, value)| (key, value.to_string()));
        format!("[[quotas]]\n{clients}{}", lines(&values.collect()))
    });
    Ok(sections.collect())
}

/// A cluster without a feature has none of its objects.
fn if_supported<T>(listed: Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    match listed {
        Err(error) if error.code_name() == Some("SECURITY_DISABLED") => Ok(Vec::new()),
        Err(error) if error.kind() == ErrorKind::UnsupportedVersion => {
            note(&format!("warning: the file omits a part that the brokers cannot list: {error}"));
            Ok(Vec::new())
        }
        listed => listed,
    }
}

fn lines(settings: &Settings) -> String {
    String::from_iter(settings.iter().map(|(name, value)| {
        // Without quotes, a.b.c would need a.b to be a table.
        let collides = name.match_indices('.').any(|(end, _)| settings.contains_key(&name[..end]));
        let key = if collides {
            toml_string(name)
        } else {
            Vec::from_iter(name.split('.').map(toml_key)).join(".")
        };
        let value = with_unit(name, value);
        let is_bare = value.parse::<bool>().is_ok()
            || value.parse::<i64>().is_ok_and(|it| it.to_string() == value)
            || (value.contains('.') && value.parse::<f64>().is_ok_and(|it| it.to_string() == value));
        format!("{key} = {}\n", if is_bare { value } else { toml_string(&value) })
    }))
}

/// One string, or an array.
fn strings(values: &[impl AsRef<str>]) -> String {
    let text = Vec::from_iter(values.iter().map(|it| toml_string(it.as_ref()))).join(", ");
    if values.len() == 1 { text } else { format!("[{text}]") }
}

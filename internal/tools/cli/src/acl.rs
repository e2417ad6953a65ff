//! `ottla acl`: permissions.

use std::{collections::BTreeSet, net::IpAddr};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use ottla_cli_shared::acl_warnings::{OLD_BROKERS, describe, flaw, is_for_network, never_matches};
use ottla_client::{
    Admin,
    admin::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResourceType, ConfigResource},
};
use ottla_security::Flaw;

use crate::{
    backup_checks::warn_of_revocations,
    context::Context,
    failure::{Exit, Failure, Result},
    operator,
    table::{Table, row},
    terminal::note,
    terminal::{self, Consent},
};

pub const OPERATIONS: [(&str, AclOperation); 14] = [
    ("all", AclOperation::All),
    ("read", AclOperation::Read),
    ("write", AclOperation::Write),
    ("create", AclOperation::Create),
    ("delete", AclOperation::Delete),
    ("alter", AclOperation::Alter),
    ("describe", AclOperation::Describe),
    ("cluster-action", AclOperation::ClusterAction),
    ("describe-configs", AclOperation::DescribeConfigs),
    ("alter-configs", AclOperation::AlterConfigs),
    ("idempotent-write", AclOperation::IdempotentWrite),
    ("create-tokens", AclOperation::CreateTokens),
    ("describe-tokens", AclOperation::DescribeTokens),
    ("two-phase-commit", AclOperation::TwoPhaseCommit),
];

/// The subcommands of `ottla acl`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Allow or deny operations
    Add(Flags),
    /// List permissions. With a resource, lists all that apply to it, through prefixes and * too
    List(Flags),
    /// Remove permissions. Shows them first. Without --deny, it removes only those that allow
    Remove {
        #[command(flatten)]
        flags: Flags,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Describes new permissions, or selects existing ones.
#[derive(Debug, Default, clap::Args)]
pub struct Flags {
    /// A user's name, or * for all. Can be repeated
    #[arg(long, short, value_name = "NAME")]
    pub(crate) user: Vec<String>,
    /// A principal with its type, such as Group:admins. Can be repeated
    #[arg(long, value_name = "TYPE:NAME")]
    pub(crate) principal: Vec<String>,
    /// A topic, or * for all. Can be repeated
    #[arg(long, short)]
    pub(crate) topic: Vec<String>,
    /// A consumer group, or * for all. Can be repeated
    #[arg(long, short)]
    pub(crate) group: Vec<String>,
    /// A transactional id, or * for all. Can be repeated
    #[arg(long, value_name = "ID")]
    pub(crate) transactional_id: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    pub(crate) cluster: bool,
    /// Treat the names of resources as prefixes
    #[arg(long)]
    pub(crate) prefixed: bool,
    /// Operations, separated by commas
    #[arg(long, value_delimiter = ',', ignore_case = true, value_parser = operation_parser())]
    pub(crate) operation: Vec<AclOperation>,
    /// Write, describe and create the topics, and use the transactional ids
    #[arg(long)]
    pub(crate) producer: bool,
    /// Read and describe the topics, and join the groups
    #[arg(long)]
    pub(crate) consumer: bool,
    /// Deny instead of allow
    #[arg(long)]
    pub(crate) deny: bool,
    /// Only for clients with this IP address, or in a network such as 10.0.0.0/8. Without it, list and remove cover the permissions of every host
    #[arg(long, value_name = "IP")]
    pub(crate) host: Option<String>,
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    match command {
        Command::Add(flags) => {
            let acls = flags.new_acls()?;
            let admin = &context.admin().await?;
            let exempt = exempt_from(&acls, admin).await;
            acls.iter().try_for_each(|acl| check_applies(acl, &exempt))?;
            let revokes = acls.iter().any(|it| it.permission == AclPermission::Deny);
            let created = admin.create_acls(acls).await?.into_iter();
            if revokes {
                warn_of_revocations(admin).await;
            }
            let created = created.filter_map(|(acl, it)| context.check(it).map(|()| acl)).collect();
            context.print(&table(&created))?;
            warn_of_flaws(&created);
            Ok(())
        }
        Command::List(flags) => {
            let acls = flags.select(&context.admin().await?, AclPattern::Match, None).await?;
            context.print_or(&table(&acls), "No permission matches.").map(|()| warn_of_flaws(&acls))
        }
        Command::Remove { flags, consent } => remove(&flags, consent, context).await,
    }
}

/// The permissions that let a user produce to these topics, and consume them in these groups.
pub(crate) fn for_program(user: &str, topic: Vec<String>, group: Vec<String>) -> Result<BTreeSet<Acl>> {
    if let Some(name) = topic.iter().chain(&group).find(|it| it.ends_with('*') && *it != "*") {
        return Err(Failure::usage(format!(
            "{name} is not a pattern: * stands for all names only on its own"
        ))
        .hint("For a prefix, use `ottla acl add --prefixed`."));
    }
    let principal = vec![format!("User:{user}")];
    Flags { principal, topic, group, producer: true, consumer: true, ..Flags::default() }.new_acls()
}

/// Fails if a permission must not be added, because it would match no request.
pub(crate) fn check_new(acl: &Acl) -> Result {
    check_flaw(acl, acl.permission == AclPermission::Deny)
}

fn check_flaw(acl: &Acl, is_new_deny: bool) -> Result {
    refuse_for(acl, flaw(acl).filter(|it| it.is_refused(is_new_deny)))
}

/// The super users, if there is a Deny among these permissions.
pub(crate) async fn exempt_from<'a>(acls: impl IntoIterator<Item = &'a Acl>, admin: &Admin) -> Vec<String> {
    let has_deny = acls.into_iter().any(|it| it.permission == AclPermission::Deny);
    // The user may be allowed to change permissions, but not to read settings.
    if has_deny { super_users(admin).await.unwrap_or_default() } else { Vec::new() }
}

/// Fails if a new permission is a Deny for one of the super users in `exempt`.
pub(crate) fn check_applies(acl: &Acl, exempt: &[String]) -> Result {
    let is_exempt = acl.permission == AclPermission::Deny && exempt.contains(&acl.principal);
    refuse_for(acl, is_exempt.then_some(Flaw::SuperUser))
}

fn refuse_for(acl: &Acl, flaw: Option<Flaw>) -> Result {
    match flaw {
        Some(flaw) => Err(Failure::usage(format!("{} would match no request: {flaw}", describe(acl)))),
        None => Ok(()),
    }
}

/// A stored permission as `add` would write it. `None` if `add` cannot express it.
pub(crate) fn as_added(acl: &Acl) -> Option<Acl> {
    operation_name(acl.operation)?;
    let names = |kind| Vec::from_iter((acl.resource_type == kind).then(|| acl.name.to_string()));
    let flags = Flags {
        principal: vec![acl.principal.clone()],
        topic: names(AclResourceType::Topic),
        group: names(AclResourceType::Group),
        transactional_id: names(AclResourceType::TransactionalId),
        cluster: acl.resource_type == AclResourceType::Cluster,
        prefixed: acl.pattern == AclPattern::Prefixed,
        operation: vec![acl.operation],
        deny: acl.permission == AclPermission::Deny,
        host: Some(acl.host.clone()),
        ..Flags::default()
    };
    flags.named_acls().ok()?.take(&acl.clone().host(kafkas_host(&acl.host)))
}

/// For example, "User:shop: allow read on topic orders".
pub(crate) fn in_words(acl: &Acl) -> String {
    let Acl { principal, name, host, .. } = acl;
    let permission = if acl.permission == AclPermission::Allow { "allow" } else { "deny" };
    let operation = operation_name(acl.operation).unwrap_or("unknown");
    let kind = resource_name(acl.resource_type);
    let prefix = if acl.pattern == AclPattern::Prefixed { "prefix " } else { "" };
    let from = if host == "*" { String::new() } else { format!(" from {host}") };
    format!("{principal}: {permission} {operation} on {kind} {prefix}{name}{from}")
}

pub(crate) fn operation(given: &str) -> Result<AclOperation> {
    let found = OPERATIONS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(given));
    found.map(|(_, operation)| operation).ok_or_else(|| {
        Failure::usage(format!("there is no operation {given}"))
            .hint(format!("The operations are {}.", OPERATIONS.map(|(name, _)| name).join(", ")))
    })
}

pub fn operation_name(operation: AclOperation) -> Option<&'static str> {
    OPERATIONS.into_iter().find(|(_, it)| *it == operation).map(|(name, _)| name)
}

pub fn resource_name(kind: AclResourceType) -> &'static str {
    match kind {
        AclResourceType::Topic => "topic",
        AclResourceType::Group => "group",
        AclResourceType::Cluster => "cluster",
        AclResourceType::TransactionalId => "transactional-id",
        AclResourceType::DelegationToken => "delegation-token",
        AclResourceType::User => "user",
        _ => "unknown",
    }
}

/// The operations that a producer or a consumer needs on one type of resource, as in `kafka-acls.sh`.
pub fn role_operations(kind: AclResourceType, is_producer: bool, is_consumer: bool) -> Vec<AclOperation> {
    use AclOperation::{Create, Describe, Read, Write};
    let (producer, consumer): (&[_], &[_]) = match kind {
        AclResourceType::Topic => (&[Write, Describe, Create], &[Read, Describe]),
        AclResourceType::Group => (&[], &[Read]),
        AclResourceType::TransactionalId => (&[Write, Describe], &[]),
        _ => (&[], &[]),
    };
    producer.iter().filter(|_| is_producer).chain(consumer.iter().filter(|_| is_consumer)).copied().collect()
}

async fn remove(flags: &Flags, consent: Consent, context: &Context) -> Result {
    if flags.principals().is_empty() && flags.resources().is_empty() {
        return Err(Failure::usage("name a user or a resource, for example with --user or --topic"));
    }
    let admin = &context.admin().await?;
    let acls = flags.select(admin, AclPattern::Literal, Some(AclPermission::Allow)).await?;
    if acls.is_empty() {
        return Err(Failure::new(Exit::NotFound, "no permission matches")
            .hint("`ottla acl list` lists them. Prefixes need --prefixed, and denials --deny."));
    }
    context.print(&table(&acls))?;
    consent.ask("Remove these permissions?")?;
    let deleted = admin.delete_acls(acls.into_iter().map(AclFilter::from)).await?;
    let count: usize = deleted.into_iter().filter_map(|(_, it)| context.check(it)).map(|it| it.len()).sum();
    terminal::note(&format!("Permissions removed: {count}."));
    warn_of_revocations(admin).await;
    Ok(())
}

impl Flags {
    fn principals(&self) -> Vec<String> {
        let users = self.user.iter().map(|it| format!("User:{}", it.strip_prefix("User:").unwrap_or(it)));
        users.chain(self.principal.iter().cloned()).collect()
    }

    fn resources(&self) -> Vec<(AclResourceType, &str)> {
        use AclResourceType::{Cluster, Group, Topic, TransactionalId};
        let named = [(Topic, &self.topic), (Group, &self.group), (TransactionalId, &self.transactional_id)];
        let named = named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, &**name)));
        named.chain(self.cluster.then_some((Cluster, "kafka-cluster"))).collect()
    }

    /// The operations for one type of resource.
    fn operations(&self, kind: AclResourceType) -> Vec<AclOperation> {
        [role_operations(kind, self.producer, self.consumer), self.operation.clone()].concat()
    }

    fn is_prefix(&self, kind: AclResourceType) -> bool {
        self.prefixed && kind != AclResourceType::Cluster
    }

    pub(crate) fn new_acls(&self) -> Result<BTreeSet<Acl>> {
        let acls = self.named_acls()?;
        acls.iter().try_for_each(check_new)?;
        Ok(acls)
    }

    /// Also includes the Denies that [`check_new`] refuses, because Kafka's tools may have stored them.
    pub(crate) fn named_acls(&self) -> Result<BTreeSet<Acl>> {
        let missing = |what: &str| {
            Failure::usage(format!("name {what}"))
                .hint("An example: ottla acl add --user shop --consumer --topic orders --group billing")
        };
        let principals = self.principals();
        let resources = self.resources();
        if principals.is_empty() || resources.is_empty() {
            return Err(missing("a user and a resource"));
        }
        let host = kafkas_host(self.host.as_deref().unwrap_or("*"));
        if let Some(flaw) = Flaw::of_host(&host) {
            return Err(
                Failure::usage(format!("{host:?} is invalid: {flaw}")).hint("Brokers do not look up names.")
            );
        }
        let mut acls = BTreeSet::new();
        for (kind, name) in resources {
            if name.ends_with('*') && (name != "*" || self.prefixed) {
                return Err(Failure::usage(format!(
                    "{name} is not a pattern: * stands for all names only on its own"
                ))
                .hint("For a prefix, leave out the * and add --prefixed."));
            }
            let operations = self.operations(kind);
            if operations.is_empty() {
                return Err(missing(&format!("the operations for {name}")));
            }
            for (principal, operation) in
                principals.iter().flat_map(|it| operations.iter().map(move |op| (it, *op)))
            {
                let acl = if self.deny { Acl::deny } else { Acl::allow }(principal, operation, kind, name);
                let acl = acl.host(host.as_str());
                let acl = if self.is_prefix(kind) { acl.prefixed() } else { acl };
                check_flaw(&acl, false)?;
                acls.insert(acl);
            }
        }
        Ok(acls)
    }

    /// The existing permissions that match. `pattern` and `permission` apply unless a flag replaces them.
    async fn select(
        &self,
        admin: &Admin,
        pattern: AclPattern,
        permission: Option<AclPermission>,
    ) -> Result<BTreeSet<Acl>> {
        let any_resource = AclFilter {
            permission: self.deny.then_some(AclPermission::Deny).or(permission),
            pattern: self.prefixed.then_some(AclPattern::Prefixed),
            ..AclFilter::all()
        };
        let mut filters = Vec::from_iter(self.resources().into_iter().map(|(kind, name)| AclFilter {
            resource_type: Some(kind),
            name: Some(name.into()),
            pattern: Some(if self.is_prefix(kind) { AclPattern::Prefixed } else { pattern }),
            ..any_resource.clone()
        }));
        if filters.is_empty() {
            filters.push(any_resource);
        }
        let mut acls = BTreeSet::new();
        for filter in filters {
            acls.extend(admin.describe_acls(filter).await?);
        }
        let principals = self.principals();
        let any_operation = self.operation.is_empty() && !self.producer && !self.consumer;
        acls.retain(|acl| {
            (principals.is_empty() || principals.contains(&acl.principal))
                && self.host.as_ref().is_none_or(|host| kafkas_host(host) == kafkas_host(&acl.host))
                && (any_operation || self.operations(acl.resource_type).contains(&acl.operation))
        });
        Ok(acls)
    }
}

/// The principals that are super users on any broker.
pub(crate) async fn super_users(admin: &Admin) -> Result<Vec<String>> {
    let lists = values_of_brokers(admin, "super.users").await?;
    Ok(lists.iter().flat_map(|list| list.split(';')).map(|it| it.trim().into()).collect())
}

/// The value of a setting on each broker. It is empty if the broker shows none.
pub(crate) async fn values_of_brokers(admin: &Admin, name: &str) -> Result<Vec<String>> {
    let mut values = Vec::new();
    for broker in operator::brokers(admin).await? {
        let settings = admin.describe_configs([ConfigResource::Broker(broker)]).await?.remove(0).1?;
        values.push(settings.get(name).and_then(|it| it.value.as_deref()).unwrap_or_default().into());
    }
    Ok(values)
}

fn operation_parser() -> impl TypedValueParser<Value = AclOperation> {
    PossibleValuesParser::new(OPERATIONS.map(|(name, _)| name))
        .map(|given| operation(&given).unwrap_or(AclOperation::Unknown))
}

/// Apache Kafka compares hosts as text, and writes IPv6 addresses with all eight groups.
fn kafkas_host(text: &str) -> String {
    match text.parse() {
        Ok(IpAddr::V6(address)) => address.segments().map(|it| format!("{it:x}")).join(":"),
        _ => text.into(),
    }
}

pub fn warn_of_flaws(acls: &BTreeSet<Acl>) {
    for warning in BTreeSet::from_iter(acls.iter().filter_map(never_matches)) {
        note(&format!("Warning: {warning}."));
    }
    if acls.iter().any(is_for_network) {
        note(&format!("Note: {OLD_BROKERS}. After an upgrade, `ottla doctor` names those to add again."));
    }
}

fn table(acls: &BTreeSet<Acl>) -> Table {
    let rows = acls.iter().map(|acl| {
        let permission = if acl.permission == AclPermission::Allow { "allow" } else { "deny" };
        let operation = operation_name(acl.operation);
        let kind = resource_name(acl.resource_type);
        let is_prefix = acl.pattern == AclPattern::Prefixed;
        row![&acl.principal, permission, operation, kind, &*acl.name, is_prefix, &acl.host]
    });
    Table::of(&["principal", "permission", "operation", "resource", "name", "prefixed", "host"], rows)
}

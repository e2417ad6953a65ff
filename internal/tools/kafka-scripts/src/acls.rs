//! `kafka-acls`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufRead, Read},
};

use ottla_cli::acl::{OPERATIONS, operation_name, resource_name, role_operations, warn_of_flaws};
use ottla_cli_shared::{context::Context, terminal};
use ottla_client::{
    Admin,
    admin::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResourceType},
};

use crate::{
    args::Args,
    error::{Result, illegal_argument, usage},
    output::say,
    script::Script,
};

pub const SCRIPT: Script = Script {
    name: "kafka-acls",
    class: "AclCommand",
    flags: "--list --add --remove --topic= --group= --cluster? --transactional-id= --delegation-token= \
        --user-principal= --resource-pattern-type= --operation= --producer --consumer --idempotent --principal= \
        --allow-principal= --allow-host= --deny-principal= --deny-host= --force --authorizer= --authorizer-properties=",
    error_prefix: Some("Error while executing ACL command: "),
    run: |args, context| Box::pin(run(args, context)),
};

const PATTERNS: [(&str, Option<AclPattern>); 4] = [
    ("LITERAL", Some(AclPattern::Literal)),
    ("PREFIXED", Some(AclPattern::Prefixed)),
    ("MATCH", Some(AclPattern::Match)),
    ("ANY", None),
];

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct Resource<'a> {
    kind: AclResourceType,
    name: &'a str,
    /// `None` for any.
    pattern: Option<AclPattern>,
}

async fn run(args: &Args, context: &Context) -> Result {
    let action = args.one_of("list add remove")?;
    if !args.has("producer") {
        args.refuse_with("consumer", "cluster transactional-id")?;
    }
    let resources = resources(args)?;
    if action == "list" {
        args.refuse_with("list", "producer consumer allow-principal allow-host deny-principal deny-host")?;
        return list(&context.admin().await?, &resources, args).await;
    }
    check_change(&resources, args)?;
    let changes: Vec<_> = resources.iter().map(|it| Ok((*it, acls(*it, args)?))).collect::<Result<_>>()?;
    let admin = &context.admin().await?;
    for (resource, acls) in changes {
        match action {
            "add" => add(admin, resource, acls).await?,
            _ => remove(admin, resource, acls, args).await?,
        }
    }
    Ok(())
}

fn check_change(resources: &BTreeSet<Resource<'_>>, args: &Args) -> Result {
    args.refuse_with("principal", "add remove")?;
    for role in ["producer", "consumer"] {
        args.refuse_with(role, "operation deny-principal deny-host")?;
    }
    for (flags, needed) in [("producer consumer", "topic"), ("consumer", "group"), ("idempotent", "producer")]
    {
        if args.has(flags) {
            args.required(needed)?;
        }
    }
    if resources.is_empty() {
        return Err(usage("Name a resource, for example with --topic, --group or --cluster"));
    }
    // Without a principal, Kafka's script would ignore these flags, and remove all ACLs of the resource.
    if args.has("add operation producer consumer allow-host deny-host")
        && !args.has("allow-principal deny-principal")
    {
        return Err(usage("Name a principal with --allow-principal or --deny-principal"));
    }
    if args.has("add") && resources.iter().any(|it| matches!(it.pattern, None | Some(AclPattern::Match))) {
        return Err(usage("With --add, --resource-pattern-type must be literal or prefixed"));
    }
    Ok(())
}

async fn list(admin: &Admin, resources: &BTreeSet<Resource<'_>>, args: &Args) -> Result {
    let mut acls = BTreeSet::new();
    for filter in resources.iter().map(|it| it.filter()).chain(resources.is_empty().then(AclFilter::all)) {
        acls.extend(admin.describe_acls(filter).await?);
    }
    if !args.has("principal") {
        return print_current(&mut acls.iter());
    }
    for principal in principals(args, "principal")? {
        say!("ACLs for principal `{principal}`")?;
        print_current(&mut acls.iter().filter(|it| it.principal == principal))?;
    }
    Ok(())
}

fn print_current(acls: &mut dyn Iterator<Item = &Acl>) -> Result {
    let mut by_resource = BTreeMap::<_, BTreeSet<Acl>>::new();
    for acl in acls {
        let resource = Resource { kind: acl.resource_type, name: &acl.name, pattern: Some(acl.pattern) };
        by_resource.entry(resource).or_default().insert(acl.clone());
    }
    for (resource, acls) in by_resource {
        say!("Current ACLs for resource `{}`:", resource.text())?;
        print_entries("", &acls)?;
        say!()?;
    }
    Ok(())
}

async fn add(admin: &Admin, resource: Resource<'_>, mut acls: BTreeSet<Acl>) -> Result {
    for present in admin.describe_acls(resource.filter()).await? {
        if acls.remove(&present) {
            say!("Acl (pattern={}, entry={}) already exists.", resource.text(), entry(&present))?;
        }
    }
    if !acls.is_empty() {
        say!("Adding ACLs for resource `{}`: ", resource.text())?;
        print_entries(" ", &acls)?;
        say!()?;
        admin.create_acls(acls.clone()).await?.into_iter().try_for_each(|(_, it)| it)?;
        warn_of_flaws(&acls);
    }
    Ok(())
}

async fn remove(admin: &Admin, resource: Resource<'_>, acls: BTreeSet<Acl>, args: &Args) -> Result {
    let filters = match args.has("allow-principal deny-principal") {
        true => {
            Vec::from_iter(acls.iter().map(|it| AclFilter { pattern: resource.pattern, ..it.clone().into() }))
        }
        false => vec![resource.filter()],
    };
    if !filters.is_empty() && (args.has("force") || is_confirmed(resource, &acls)?) {
        admin.delete_acls(filters).await?.into_iter().try_for_each(|(_, it)| it.map(drop))?;
    }
    Ok(())
}

fn is_confirmed(resource: Resource<'_>, acls: &BTreeSet<Acl>) -> Result<bool> {
    terminal::take_over_progress();
    if acls.is_empty() {
        say!("Are you sure you want to delete all ACLs for resource filter `{}`? (y/n)", resource.text())?;
    } else {
        say!("Are you sure you want to remove ACLs: ")?;
        print_entries(" ", acls)?;
        say!(" from resource filter `{}`? (y/n)", resource.text())?;
    }
    let mut answer = String::new();
    match io::stdin().lock().take(100).read_line(&mut answer) {
        Ok(1..) => Ok(answer.trim().eq_ignore_ascii_case("y")),
        _ => Err(usage("The question got no answer. Add --force to remove ACLs without asking")),
    }
}

fn resources(args: &Args) -> Result<BTreeSet<Resource<'_>>> {
    let given = args.value("resource-pattern-type").unwrap_or("literal");
    let (_, pattern) = (PATTERNS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(given)))
        .ok_or_else(|| usage("--resource-pattern-type must be literal, prefixed, match or any"))?;
    let resources = args.iter().filter_map(|(flag, name)| {
        let kind = match flag {
            "topic" => AclResourceType::Topic,
            "group" => AclResourceType::Group,
            "transactional-id" => AclResourceType::TransactionalId,
            "delegation-token" => AclResourceType::DelegationToken,
            "user-principal" => AclResourceType::User,
            "cluster" if pattern == Resource::CLUSTER.pattern => return Some(Resource::CLUSTER),
            "idempotent" => return Some(Resource::CLUSTER),
            _ => return None,
        };
        Some(Resource { kind, name: name.trim(), pattern })
    });
    Ok(resources.collect())
}

/// The ACLs that the flags name for a resource.
fn acls(resource: Resource<'_>, args: &Args) -> Result<BTreeSet<Acl>> {
    let operations = operations(resource.kind, args)?;
    let mut acls = BTreeSet::new();
    for (word, permission) in [("allow", AclPermission::Allow), ("deny", AclPermission::Deny)] {
        let hosts =
            Some(args.values(&format!("{word}-host"))).filter(|it| !it.is_empty()).unwrap_or(vec!["*"]);
        for principal in principals(args, &format!("{word}-principal"))? {
            for operation in &operations {
                let mut acl = Acl::allow(principal, *operation, resource.kind, resource.name);
                acl.permission = permission;
                acl.pattern = resource.pattern.unwrap_or(acl.pattern);
                acls.extend(hosts.iter().map(|host| acl.clone().host(host.trim())));
            }
        }
    }
    Ok(acls)
}

fn operations(kind: AclResourceType, args: &Args) -> Result<Vec<AclOperation>> {
    if kind == AclResourceType::Cluster && args.has("idempotent") {
        return Ok(vec![AclOperation::IdempotentWrite]);
    } else if args.has("producer consumer") {
        return Ok(role_operations(kind, args.has("producer"), args.has("consumer")));
    } else if !args.has("operation") {
        return Ok(vec![AclOperation::All]);
    }
    let letters = |text: &str| text.trim().replace(['-', '_'], "").to_lowercase();
    let find = |given: &str| {
        let found =
            OPERATIONS.into_iter().find(|(name, it)| letters(name) == letters(given) && applies(*it, kind));
        found.map(|(_, it)| it).ok_or_else(|| {
            usage(format!("ResourceType {} has no operation {given}", constant(resource_name(kind))))
        })
    };
    args.values("operation").into_iter().map(find).collect()
}

fn applies(operation: AclOperation, kind: AclResourceType) -> bool {
    use AclResourceType::{Cluster, Group, Topic, TransactionalId, User};
    match operation {
        AclOperation::Read | AclOperation::Delete => matches!(kind, Topic | Group),
        AclOperation::Write => matches!(kind, Topic | TransactionalId),
        AclOperation::Create | AclOperation::Alter => matches!(kind, Topic | Cluster),
        AclOperation::Describe => kind != User,
        AclOperation::DescribeConfigs | AclOperation::AlterConfigs => matches!(kind, Topic | Group | Cluster),
        AclOperation::ClusterAction | AclOperation::IdempotentWrite => kind == Cluster,
        AclOperation::CreateTokens | AclOperation::DescribeTokens => kind == User,
        AclOperation::TwoPhaseCommit => kind == TransactionalId,
        _ => true,
    }
}

fn principals<'a>(args: &'a Args, flag: &str) -> Result<Vec<&'a str>> {
    let checked = |text: &'a str| match text.contains(':') {
        true => Ok(text.trim()),
        false => Err(illegal_argument(format!("a principal needs a type, as in User:{text}"))),
    };
    args.values(flag).into_iter().map(checked).collect()
}

impl Resource<'_> {
    const CLUSTER: Self =
        Self { kind: AclResourceType::Cluster, name: "kafka-cluster", pattern: Some(AclPattern::Literal) };

    fn filter(self) -> AclFilter {
        AclFilter {
            resource_type: Some(self.kind),
            name: Some(self.name.into()),
            pattern: self.pattern,
            ..AclFilter::all()
        }
    }

    fn text(self) -> String {
        let kind = constant(resource_name(self.kind));
        let pattern =
            PATTERNS.into_iter().find(|(_, it)| *it == self.pattern).map_or("UNKNOWN", |(name, _)| name);
        format!("ResourcePattern(resourceType={kind}, name={}, patternType={pattern})", self.name)
    }
}

fn print_entries(before_first: &str, acls: &BTreeSet<Acl>) -> Result {
    acls.iter()
        .enumerate()
        .try_for_each(|(index, acl)| say!("{}\t{}", if index == 0 { before_first } else { "" }, entry(acl)))
}

fn entry(acl: &Acl) -> String {
    let operation = constant(operation_name(acl.operation).unwrap_or("unknown"));
    let permission = if acl.permission == AclPermission::Allow { "ALLOW" } else { "DENY" };
    format!(
        "(principal={}, host={}, operation={operation}, permissionType={permission})",
        acl.principal, acl.host
    )
}

/// Turns `cluster-action` into `CLUSTER_ACTION`.
fn constant(name: &str) -> String {
    name.replace('-', "_").to_uppercase()
}

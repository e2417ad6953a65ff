//! Lists, adds and removes permissions (ACLs), and explains their decisions.

use std::net::IpAddr;

use hyper::StatusCode;
use ottla_engine::rules::{
    Acl, AclFilter, Client, Flaw, MQTT_PREFIX, NameFilter, Operation, Pattern, Permission, Reason,
    ResourceKind, is_mqtt_name,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{changed_access, complete, ranked_list};
use crate::{
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Request, parse_json},
};

pub(crate) async fn list(request: Request) -> Answer {
    check_access(&request, Operation::Describe)?;
    let query = &request.query;
    query.allow_only(&["principal", "search", "sort", "order", "offset", "limit"])?;
    let by_principal = query.choice("sort", &["principal", "resource"])? == "principal";
    let filter = AclFilter { principal: query.text("principal").map(Into::into), ..AclFilter::default() };
    let acls = request.broker().security().acls(&filter);
    let found = acls.iter().enumerate().filter(|(_, it)| query.finds(&it.principal) || query.finds(&it.name));
    let ranks = found.map(|(at, it)| (0, if by_principal { it.principal.as_str() } else { "" }, at));
    ranked_list(query, ranks.collect(), &|at| {
        item(&acls[at], request.broker().security().acl_flaw(&acls[at]))
    })
}

pub(crate) async fn add(request: Request) -> Answer {
    check_access(&request, Operation::Alter)?;
    let acls = parse(&request.body)?;
    for acl in &acls {
        acl.check().map_err(|part| Error::invalid(format!("{part} is invalid")))?;
        let flaw = acl.flaw().or_else(|| request.broker().security().acl_flaw(acl));
        if let Some(flaw) = flaw.filter(|it| it.is_refused(acl.permission == Permission::Deny)) {
            return Err(Error::invalid(format!("{acl} would match no request: {flaw}")));
        }
    }
    complete(Box::pin(async move {
        request.broker().controller().add_acls(acls.clone()).await?;
        acls.iter().for_each(|acl| request.audit("added a permission", acl));
        let security = request.broker().security();
        let warnings = Vec::from_iter(
            acls.iter()
                .filter_map(|acl| Some(format!("{acl} matches no request: {}", security.acl_flaw(acl)?))),
        );
        let answer = if warnings.is_empty() { json!({}) } else { json!({ "warnings": warnings }) };
        Ok(changed_access(&request, answer))
    }))
    .await?
}

pub(crate) async fn remove(request: Request) -> Answer {
    check_access(&request, Operation::Alter)?;
    let exactly = |acl: Acl| AclFilter {
        kind: Some(acl.kind),
        name: NameFilter::Is(Some(acl.pattern), Some(acl.name)),
        principal: Some(acl.principal),
        host: Some(acl.host),
        operation: Some(acl.operation),
        permission: Some(acl.permission),
    };
    let filters = parse(&request.body)?.into_iter().map(exactly).collect();
    complete(Box::pin(async move {
        let removed = request.broker().controller().remove_acls(filters).await?.concat();
        removed.iter().for_each(|acl| request.audit("removed a permission", acl));
        Ok(changed_access(&request, json!({ "removed": removed.len() })))
    }))
    .await?
}

/// The operations that the caller may do with a resource. Without `name`, one resource of the type is enough.
pub(crate) async fn own(request: Request) -> Answer {
    let query = &request.query;
    query.allow_only(&["resource_type", "name"])?;
    let kind = query.text("resource_type").unwrap_or_default();
    let kind = named("resource_type", kind, &ResourceKind::ALL, ResourceKind::name)?;
    let name = if kind == ResourceKind::Cluster { Some(CLUSTER) } else { query.text("name") };
    let allowed = Operation::ALL.into_iter().filter(|operation| match name {
        _ if *operation == Operation::All => false,
        Some(name) => request.allows(*operation, kind, name),
        None => request.broker().security().allows_any(request.caller.client(), *operation, kind),
    });
    Ok(Reply::json(&json!({ "operations": Value::from_iter(allowed.map(Operation::name)) })))
}

/// Whether a user may do something. Without `host`, only the permissions for all hosts count.
pub(crate) async fn check(request: Request) -> Answer {
    request.check(Operation::Describe, ResourceKind::Cluster, CLUSTER)?;
    let query = &request.query;
    query.allow_only(&["user", "host", "operation", "resource_type", "name"])?;
    let needed = |name: &str| {
        query.text(name).ok_or_else(|| Error::invalid(format!("the parameter {name} is missing")))
    };
    let kind = named("resource_type", needed("resource_type")?, &ResourceKind::ALL, ResourceKind::name)?;
    let operation = named("operation", needed("operation")?, kind.operations(), Operation::name)?;
    let name = if kind == ResourceKind::Cluster { CLUSTER } else { needed("name")? };
    let principal = format!("User:{}", needed("user")?);
    let host = query.text("host").map(address).transpose()?.unwrap_or_default();
    let client = Client { principal: &principal, host: &host };
    let explain = |kind, name: &str| {
        request
            .broker()
            .security()
            .explain(client, operation, kind, name)
            .map(|(reason, name)| (reason, kind, name))
    };
    // The permission to create on the cluster covers all topics.
    let for_all = (operation == Operation::Create).then(|| explain(ResourceKind::Cluster, CLUSTER)).flatten();
    // A name with levels can also be a subject of the registry, which is usually a Protobuf import.
    let is_mqtt = kind == ResourceKind::Topic
        && matches!(operation, Operation::Read | Operation::Write)
        && name.contains('/')
        && !name.ends_with(".proto")
        && request.broker().operator().serves_mqtt();
    let is_mqtt = is_mqtt || (kind == ResourceKind::Topic && is_mqtt_name(name));
    let name = if is_mqtt && !is_mqtt_name(name) { format!("{MQTT_PREFIX}{name}") } else { name.into() };
    let Some((reason, kind, name)) = for_all.filter(|it| it.0.allows()).or_else(|| explain(kind, &name))
    else {
        return Ok(Reply::json(&json!({ "allowed": true, "reason": "unchecked" })));
    };
    // The MQTT server also applies the permissions of filters and of the Kafka topic. They cannot change these two answers.
    if is_mqtt && !matches!(reason, Reason::SuperUser | Reason::Acl(Acl { permission: Permission::Deny, .. }))
    {
        return Err(Error::invalid(
            "no Deny names this MQTT topic, and this check does not cover the other permissions that decide about it",
        ));
    }
    let (word, rule) = match &reason {
        Reason::SuperUser => ("super_user", None),
        Reason::Acl(acl) => ("rule", Some(item(acl, None))),
        Reason::Unnamed => ("unnamed", None),
        Reason::NoAcl => ("no_rule", None),
    };
    Ok(Reply::json(&json!({
        "allowed": reason.allows(),
        "reason": word,
        "rule": rule,
        "resource_type": kind.name(),
        "name": name,
    })))
}

/// A permission in JSON, with Kafka's words.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct AclItem {
    principal: String,
    host: Option<String>,
    permission: Option<String>,
    operation: String,
    resource_type: String,
    pattern: Option<String>,
    name: Option<String>,
    /// Why it matches no request. Requests may repeat it.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

fn item(acl: &Acl, flaw: Option<Flaw>) -> Value {
    json!(AclItem {
        principal: acl.principal.clone(),
        host: Some(acl.host.clone()),
        permission: Some(acl.permission.name().into()),
        operation: acl.operation.name().into(),
        resource_type: acl.kind.name().into(),
        pattern: Some(acl.pattern.name().into()),
        name: Some(acl.name.clone()),
        warning: flaw.map(|it| it.to_string()),
    })
}

fn parse(body: &[u8]) -> Result<Vec<Acl>, Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        permissions: Vec<AclItem>,
    }
    let acl = |it: AclItem| -> Result<Acl, Error> {
        let kind = named("resource_type", &it.resource_type, &ResourceKind::ALL, ResourceKind::name)?;
        let pattern = it.pattern.as_deref();
        let permission = it.permission.as_deref();
        Ok(Acl {
            kind,
            pattern: named("pattern", pattern.unwrap_or("LITERAL"), &Pattern::ALL, Pattern::name)?,
            name: it
                .name
                .or_else(|| (kind == ResourceKind::Cluster).then(|| CLUSTER.into()))
                .unwrap_or_default(),
            principal: it.principal,
            host: it.host.unwrap_or_else(|| "*".into()),
            operation: named("operation", &it.operation, &Operation::ALL, Operation::name)?,
            permission: named(
                "permission",
                permission.unwrap_or("ALLOW"),
                &Permission::ALL,
                Permission::name,
            )?,
        })
    };
    parse_json::<Body>(body)?.permissions.into_iter().map(acl).collect()
}

/// Checks that the user may do this with permissions, and that the broker has any.
fn check_access(request: &Request, operation: Operation) -> Result<(), Error> {
    request.check(operation, ResourceKind::Cluster, CLUSTER)?;
    if request.broker().security().checks_permissions() {
        return Ok(());
    }
    let why = "this broker checks no permissions: set authorizer.class.name, or let clients authenticate";
    Err(Error::new(StatusCode::CONFLICT, why))
}

/// The value with this name, in any case.
fn named<T: Copy>(field: &str, text: &str, all: &[T], name: fn(T) -> &'static str) -> Result<T, Error> {
    all.iter().copied().find(|it| name(*it).eq_ignore_ascii_case(text)).ok_or_else(|| {
        let names = Vec::from_iter(all.iter().copied().map(name));
        Error::invalid(format!("{field} must be one of: {}", names.join(", ")))
    })
}

/// An address in the form of [`Client::host`].
fn address(text: &str) -> Result<String, Error> {
    let parsed = text
        .parse::<IpAddr>()
        .map_err(|_| Error::invalid(format!("the host {text:?} is not an IP address")))?;
    Ok(parsed.to_canonical().to_string())
}

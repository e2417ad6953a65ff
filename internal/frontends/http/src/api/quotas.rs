//! Lists, sets and removes the quotas of users, client ids and addresses.

use hyper::StatusCode;
use ottla_engine::rules::{Operation, QuotaChange, QuotaEntity, QuotaKind, ResourceKind};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{complete, done, ranked_list, settings::NewSettings};
use crate::{
    reply::{Answer, Error},
    request::{CLUSTER, Request, parse_json},
};

/// The clients that quotas apply to. A default stands for each client without a quota of its own.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Clients {
    user: Option<String>,
    default_user: bool,
    client_id: Option<String>,
    default_client_id: bool,
    ip: Option<String>,
    default_ip: bool,
}

pub(crate) async fn list(request: Request) -> Answer {
    request.check(Operation::DescribeConfigs, ResourceKind::Cluster, CLUSTER)?;
    let query = &request.query;
    let quotas = request.broker().security().quotas();
    query.allow_only(&["search", "sort", "order", "offset", "limit"])?;
    let by_quota = query.choice("sort", &["clients", "quota"])? == "quota";
    let each = quotas
        .iter()
        .flat_map(|(entity, values)| values.iter().map(move |(kind, value)| (entity, *kind, *value)));
    let found = Vec::from_iter(each.filter(|(entity, kind, _)| {
        query.finds(kind.name()) || entity.parts().filter_map(|(_, name)| name).any(|name| query.finds(name))
    }));
    let ranks = found.iter().enumerate().map(|(at, it)| (0, if by_quota { it.1.name() } else { "" }, at));
    ranked_list(query, ranks.collect(), &|at| {
        let (entity, kind, value) = found[at];
        json!({ "clients": clients(entity), "quota": kind.name(), "value": value })
    })
}

pub(crate) async fn change(request: Request) -> Answer {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        clients: Clients,
        /// `null` removes a quota.
        quotas: NewSettings,
        /// Refuses to replace a quota that exists.
        #[serde(default)]
        only_new: bool,
    }
    request.check(Operation::AlterConfigs, ResourceKind::Cluster, CLUSTER)?;
    let Body { clients, quotas, only_new } = parse_json(&request.body)?;
    let entity = entity(clients)?;
    let mut changes = Vec::new();
    for (name, value) in quotas.texts()? {
        let Some(kind) = QuotaKind::from_name(&name).filter(|kind| entity.can_have(*kind)) else {
            let possible = QuotaKind::ALL.into_iter().filter(|kind| entity.can_have(*kind));
            let names = Vec::from_iter(possible.map(QuotaKind::name)).join(", ");
            return Err(Error::invalid(format!(
                "{name:?} is not a quota of these clients; they can have: {names}"
            )));
        };
        let number = |text: String| {
            text.trim()
                .parse::<f64>()
                .ok()
                .filter(|it| it.is_finite())
                .ok_or_else(|| Error::invalid(format!("{name} must be a number")))
        };
        let value = value.map(number).transpose()?;
        value.map_or(Ok(()), |value| kind.check(value)).map_err(Error::invalid)?;
        changes.push(QuotaChange { entity: entity.clone(), kind, value });
    }
    if changes.iter().any(|it| it.value.is_some()) {
        entity
            .parts()
            .filter_map(|(_, name)| name)
            .try_for_each(QuotaEntity::check_name)
            .map_err(Error::invalid)?;
    }
    if only_new {
        check_new(&request, &changes)?;
    }
    complete(Box::pin(async move {
        request.broker().controller().alter_quotas(changes).await?;
        request.audit("changed quotas", &Vec::from_iter(entity.parts()));
        done()
    }))
    .await?
}

fn check_new(request: &Request, changes: &[QuotaChange]) -> Result<(), Error> {
    let quotas = request.broker().security().quotas();
    let existing = changes.iter().find_map(|it| Some((it.kind, quotas.get(&it.entity, it.kind)?)));
    let Some((kind, value)) = existing else { return Ok(()) };
    let why = format!("these clients already have a {} of {value}; change that quota instead", kind.name());
    Err(Error::new(StatusCode::CONFLICT, why))
}

fn entity(clients: Clients) -> Result<QuotaEntity, Error> {
    let part = |name: Option<String>, is_default: bool| match name {
        Some(_) if is_default => Err(Error::invalid("a name excludes its default")),
        Some(name) => Ok(Some(Some(name))),
        None => Ok(is_default.then_some(None)),
    };
    let entity = QuotaEntity {
        user: part(clients.user, clients.default_user)?,
        client_id: part(clients.client_id, clients.default_client_id)?,
        ip: part(clients.ip, clients.default_ip)?,
    };
    entity.checked().map_err(Error::invalid)
}

/// The fields of [`Clients`] that are set.
fn clients(entity: &QuotaEntity) -> Map<String, Value> {
    let field = |(entity_type, name): (&str, Option<&str>)| {
        let field = entity_type.replace('-', "_");
        match name {
            Some(name) => (field, Value::from(name)),
            None => (format!("default_{field}"), Value::from(true)),
        }
    };
    entity.parts().map(field).collect()
}

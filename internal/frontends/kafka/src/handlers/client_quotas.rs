//! DescribeClientQuotas (48) and AlterClientQuotas (49), versions 0 and 1 (KIP-546): list, set and remove the quotas of
//! users, client ids and addresses.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
};

use ottla_engine::rules::{Operation, QuotaChange, QuotaEntity, QuotaKind};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::{
        alter_client_quotas::{
            self, AlterClientQuotasRequest, AlterClientQuotasResponse, EntityResult, EntryResult, OpData,
        },
        describe_client_quotas::{
            ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData, EntryData,
            ValueData,
        },
    },
};

use super::{config_resource::Refusal, count};
use crate::{
    context::{Call, Context},
    errors,
    reply::{Frame, Reply, frame},
};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

fn invalid(why: impl Into<String>) -> Refusal {
    (ErrorCode::INVALID_REQUEST, why.into())
}

fn forbidden() -> Refusal {
    (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, "the client may not do this".into())
}

/// The part of an entity that a type names.
fn part<'a>(entity: &'a mut QuotaEntity, entity_type: &str) -> Option<&'a mut Option<Option<String>>> {
    match entity_type {
        USER => Some(&mut entity.user),
        CLIENT_ID => Some(&mut entity.client_id),
        IP => Some(&mut entity.ip),
        _ => None,
    }
}

/// A filter's condition for one part of an entity.
enum Wanted {
    /// This name, or the default.
    Name(Option<String>),
    /// Any name, or the default.
    Any,
}

pub(crate) fn describe(
    context: &Context,
    call: Call,
    request: DescribeClientQuotasRequest,
) -> Result<Frame, EncodeError> {
    let allowed = context.allows_on_cluster(Operation::DescribeConfigs);
    let filter = if allowed { filter(&request.components) } else { Err(forbidden()) };
    let mut response =
        DescribeClientQuotasResponse { error_message: None, ..DescribeClientQuotasResponse::default() };
    match filter {
        Ok(filter) => {
            let quotas = context.broker().security().quotas();
            let found = quotas.iter().filter(|(entity, _)| is_selected(entity, &filter, request.strict));
            response.entries = Some(found.map(|(entity, values)| entry(entity, values)).collect());
        }
        Err((code, why)) => {
            response.error_code = code;
            response.error_message = Some(why.into());
            response.entries = None;
        }
    }
    frame(call.correlation_id, call.version, &response)
}

/// The filter, by the type of the part.
fn filter(components: &[ComponentData]) -> Result<HashMap<&str, Wanted>, Refusal> {
    let mut filter = HashMap::new();
    for ComponentData { entity_type, match_type, match_, .. } in components {
        if part(&mut QuotaEntity::default(), entity_type).is_none() {
            let why = format!("the entity type '{entity_type}' is unknown");
            return Err(if entity_type.is_empty() {
                invalid(why)
            } else {
                (ErrorCode::UNSUPPORTED_VERSION, why)
            });
        }
        let wanted = match (match_type, match_) {
            // An address that no quota can have selects nothing.
            (0, Some(ip)) if **entity_type == *IP => {
                let canonical = ip.parse::<IpAddr>().map(|ip| ip.to_canonical().to_string());
                Wanted::Name(Some(canonical.unwrap_or_else(|_| ip.to_string())))
            }
            (0, Some(name)) => Wanted::Name(Some(name.to_string())),
            (1, None) => Wanted::Name(None),
            (2, None) => Wanted::Any,
            (0..=2, _) => return Err(invalid("only an exact match needs a name")),
            _ => return Err(invalid(format!("the match type {match_type} is unknown"))),
        };
        if filter.insert(&**entity_type, wanted).is_some() {
            return Err(invalid(format!("the entity type '{entity_type}' is given twice")));
        }
    }
    if filter.contains_key(IP) && filter.len() > 1 {
        return Err(invalid("an ip excludes a user and a client-id"));
    }
    Ok(filter)
}

/// Whether a filter selects an entity. A strict filter names all of its parts.
fn is_selected(entity: &QuotaEntity, filter: &HashMap<&str, Wanted>, is_strict: bool) -> bool {
    let parts = [(USER, &entity.user), (CLIENT_ID, &entity.client_id), (IP, &entity.ip)];
    parts.into_iter().all(|(entity_type, name)| match (filter.get(entity_type), name) {
        (None, None) | (Some(Wanted::Any), Some(_)) => true,
        (None, Some(_)) => !is_strict,
        (Some(_), None) => false,
        (Some(Wanted::Name(wanted)), Some(name)) => wanted == name,
    })
}

fn entry(entity: &QuotaEntity, values: &BTreeMap<QuotaKind, f64>) -> EntryData {
    let parts = [(USER, &entity.user), (CLIENT_ID, &entity.client_id), (IP, &entity.ip)];
    let part = |(entity_type, name): (&str, &Option<Option<String>>)| {
        let name = name.as_ref()?;
        Some(EntityData {
            entity_type: entity_type.into(),
            entity_name: name.as_deref().map(Into::into),
            ..EntityData::default()
        })
    };
    let value = |(kind, value): (&QuotaKind, &f64)| ValueData {
        key: kind.name().into(),
        value: *value,
        ..ValueData::default()
    };
    EntryData {
        entity: parts.into_iter().filter_map(part).collect(),
        values: values.iter().map(value).collect(),
        ..EntryData::default()
    }
}

pub(crate) fn alter(context: &Context, call: Call, request: AlterClientQuotasRequest) -> Reply {
    Reply::Later(Box::pin(answer_alter(context.clone(), call, request)))
}

async fn answer_alter(
    context: Context,
    call: Call,
    request: AlterClientQuotasRequest,
) -> Result<Frame, EncodeError> {
    let is_allowed = context.allows_on_cluster(Operation::AlterConfigs);
    let entities: Vec<Result<QuotaEntity, Refusal>> =
        request.entries.iter().map(|entry| entity(&entry.entity)).collect();
    let times = count(entities.iter().flatten().cloned());
    let mut changes = Vec::new();
    let outcomes: Vec<Result<(), Refusal>> = entities
        .into_iter()
        .zip(&request.entries)
        .map(|(entity, entry)| {
            if !is_allowed {
                return Err(forbidden());
            }
            let entity = entity?;
            if times.get(&entity).is_some_and(|times| *times > 1) {
                return Err(invalid("the entity is given twice"));
            }
            changes.extend(changes_of(&entity, &entry.ops)?);
            Ok(())
        })
        .collect();
    let altered = if request.validate_only || changes.is_empty() {
        Ok(())
    } else {
        context.broker().controller().alter_quotas(changes).await.map_err(|error| errors::security(&error))
    };
    let results = outcomes.into_iter().zip(request.entries).map(|(outcome, entry)| {
        let (error_code, error_message) = match outcome.and_then(|()| altered.clone()) {
            Ok(()) => {
                if !request.validate_only {
                    let names = entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name));
                    context.audit_change("changed quotas", &names.collect::<Vec<_>>());
                }
                (ErrorCode::NONE, None)
            }
            Err((code, why)) => (code, Some(why.into())),
        };
        let part = |part: alter_client_quotas::EntityData| EntityResult {
            entity_type: part.entity_type,
            entity_name: part.entity_name,
            ..EntityResult::default()
        };
        let entity = entry.entity.into_iter().map(part).collect();
        EntryResult { error_code, error_message, entity, ..EntryResult::default() }
    });
    let response =
        AlterClientQuotasResponse { entries: results.collect(), ..AlterClientQuotasResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

/// Reads whom quotas are for.
fn entity(parts: &[alter_client_quotas::EntityData]) -> Result<QuotaEntity, Refusal> {
    let mut entity = QuotaEntity::default();
    for alter_client_quotas::EntityData { entity_type, entity_name, .. } in parts {
        let name = entity_name.as_ref().map(Str::to_string);
        let part = part(&mut entity, entity_type)
            .ok_or_else(|| invalid(format!("the entity type '{entity_type}' is unknown")))?;
        if part.replace(name).is_some() {
            return Err(invalid(format!("the entity type '{entity_type}' is given twice")));
        }
    }
    entity.checked().map_err(invalid)
}

fn changes_of(entity: &QuotaEntity, ops: &[OpData]) -> Result<Vec<QuotaChange>, Refusal> {
    let mut changes = BTreeMap::new();
    for OpData { key, value, remove, .. } in ops {
        let Some(kind) = QuotaKind::from_name(key).filter(|kind| entity.can_have(*kind)) else {
            // Like Kafka, this ignores the removal of a quota that cannot exist.
            if *remove {
                continue;
            }
            return Err(invalid(format!("'{key}' is no quota of this entity")));
        };
        if !remove {
            kind.check(*value).map_err(invalid)?;
        }
        if changes.insert(kind, (!remove).then_some(*value)).is_some() {
            return Err(invalid(format!("'{key}' is given twice")));
        }
    }
    let change = |(kind, value)| QuotaChange { entity: entity.clone(), kind, value };
    Ok(changes.into_iter().map(change).collect())
}

//! `kafka-configs` for users, client ids and addresses: their quotas, and the SCRAM passwords of users.

use ottla_cli::user::ITERATIONS;
use ottla_cli_shared::context::Pair;
use ottla_client::{
    Admin,
    admin::{QuotaChanges, QuotaDescription, QuotaEntity, QuotaName, ScramMechanism, UserChange},
};

use super::entity::{Entity, Kind, Name};
use crate::{
    args::parsed,
    error::{Result, usage},
    output::{joined, say},
};

const MECHANISMS: [(&str, ScramMechanism); 2] =
    [("SCRAM-SHA-256", ScramMechanism::Sha256), ("SCRAM-SHA-512", ScramMechanism::Sha512)];
/// Each kind with its name in the protocol, and in the output.
const KINDS: [(Kind, &str, &str); 3] = [
    (Kind::User, "user", "user-principal"),
    (Kind::Client, "client-id", "client-id"),
    (Kind::Ip, "ip", "ip"),
];

pub async fn describe(admin: &Admin, entities: &[Entity<'_>]) -> Result {
    for quota in quotas(admin, entities).await? {
        let names = KINDS.iter().filter_map(|(_, key, label)| {
            Some(match quota.entity.names.get(*key)? {
                QuotaName::Default => format!("the default {label}"),
                QuotaName::Named(name) => format!("{label} '{name}'"),
            })
        });
        let values = quota.values.iter().map(|(name, value)| format!("{name}={}", java_double(*value)));
        say!("Quota configs for {} are {}", joined(names, ", "), joined(values, ", "))?;
    }
    let [Entity { kind: Kind::User, name: name @ (Name::Any | Name::Given(_)) }] = *entities else {
        return Ok(());
    };
    for user in
        admin.list_users().await?.iter().filter(|it| name == Name::Any || name == Name::Given(&it.name))
    {
        let credentials = user.credentials.iter().map(|credential| {
            let known = MECHANISMS.iter().find(|(_, it)| Some(*it) == credential.mechanism);
            format!("{}=iterations={}", known.map_or("UNKNOWN", |(name, _)| name), credential.iterations)
        });
        say!(
            "SCRAM credential configs for user-principal '{}' are {}",
            user.name,
            joined(credentials, ", ")
        )?;
    }
    Ok(())
}

pub async fn alter(admin: &Admin, entities: &[Entity<'_>], set: &[Pair], unset: &[&str]) -> Result {
    if let Some((name, _)) = set.iter().find(|(name, _)| unset.contains(&name.as_str())) {
        return Err(usage(format!("One call cannot both add and delete {name}")));
    }
    if set.iter().map(|(name, _)| name.as_str()).chain(unset.iter().copied()).any(|it| mechanism(it).is_ok())
    {
        return alter_passwords(admin, entities, set, unset).await;
    }
    if !unset.is_empty() {
        let present = quotas(admin, entities).await?;
        if let Some(name) = unset.iter().find(|name| !present.iter().any(|it| it.values.contains_key(**name)))
        {
            return Err(usage(format!("Invalid config(s): {name}")));
        }
    }
    let mut changes =
        unset.iter().copied().fold(QuotaChanges::of(quota_entity(entities)), QuotaChanges::delete);
    for (name, value) in set {
        // After a misspelled mechanism, the value is a password.
        let invalid = |_| usage(format!("{name} is neither a quota with a number nor a SCRAM mechanism"));
        changes = changes.set(name, value.parse().map_err(invalid)?);
    }
    Ok(admin.alter_quotas([changes]).await?.remove(0).1?)
}

async fn alter_passwords(admin: &Admin, entities: &[Entity<'_>], set: &[Pair], unset: &[&str]) -> Result {
    let [Entity { kind: Kind::User, name: Name::Given(user) }] = *entities else {
        return Err(usage("A SCRAM credential needs the name of one user, and no client"));
    };
    let mut changes = Vec::new();
    for (name, value) in set {
        let mechanism = mechanism(name)?;
        let (iterations, rest) = match value.strip_prefix("iterations=").and_then(|it| it.split_once(',')) {
            Some((count, rest)) => (parsed("iterations", count)?, rest),
            None => (ITERATIONS, value.as_str()),
        };
        let invalid =
            || usage(format!("Write {name}=[password=PASSWORD] or {name}=[iterations=N,password=PASSWORD]"));
        let password = rest.strip_prefix("password=").ok_or_else(invalid)?;
        changes.push(UserChange::set_password(user, mechanism, password, iterations)?);
    }
    for name in unset {
        changes.push(UserChange::delete_password(user, mechanism(name)?));
    }
    Ok(admin.alter_users(changes).await?.into_iter().try_for_each(|(_, it)| it)?)
}

fn mechanism(name: &str) -> Result<ScramMechanism> {
    let found = MECHANISMS.into_iter().find(|(known, _)| *known == name).map(|(_, it)| it);
    found.ok_or_else(|| usage("Change quotas and SCRAM credentials in separate calls"))
}

/// The quotas whose entity has exactly these kinds.
async fn quotas(admin: &Admin, entities: &[Entity<'_>]) -> Result<Vec<QuotaDescription>> {
    let mut quotas = admin.describe_quotas(quota_entity(entities)).await?;
    let is_chosen = |kind| entities.iter().any(|it| it.kind == kind);
    quotas.retain(|it| {
        KINDS.into_iter().all(|(kind, key, _)| it.entity.names.contains_key(key) == is_chosen(kind))
    });
    Ok(quotas)
}

fn quota_entity(entities: &[Entity<'_>]) -> QuotaEntity {
    entities.iter().fold(QuotaEntity::new(), |all, entity| {
        let name = match entity.name {
            Name::Given(name) => name.into(),
            Name::Default => QuotaName::Default,
            Name::Any => return all,
        };
        match entity.kind {
            Kind::User => all.user(name),
            Kind::Client => all.client_id(name),
            _ => all.ip(name),
        }
    })
}

/// A positive number as Java prints it: `1024.0`, but `1.048576E7`.
fn java_double(value: f64) -> String {
    match format!("{value:E}") {
        _ if (1e-3..1e7).contains(&value) => format!("{value:?}"),
        text if text.contains('.') => text,
        text => text.replace('E', ".0E"),
    }
}

//! The store of users, permissions and quotas.
//!
//! Each change raises the version by one, and lists its keys in `security_change`. A broker reads only those rows if each version
//! since its own is listed. Older brokers list nothing, so their changes make the others read all rows.

use async_trait::async_trait;
use ottla_storage::{
    AccessMark, AclRow, IfMarked, QuotaEntity, QuotaRow, SecurityChange, SecurityRows, SecurityStore,
    StateStoreError, UserRow,
};
use tokio_postgres::Row;

use super::{
    Postgres,
    brokers::hint,
    connection::{Columns, Sql, bytea, column, sql},
    settings::{raise_version, stored_fact},
};

/// The most keys that a change lists, and that a broker reads instead of all rows.
const LISTED_MAX: usize = 2000;
/// How many versions stay listed.
const LISTED_VERSIONS: i64 = 256;

#[async_trait]
impl SecurityStore for Postgres {
    async fn load_security(&self) -> Result<SecurityRows, StateStoreError> {
        // A change between these queries raises the version, so the broker reads all three again.
        let users = "SELECT name, mechanism, salt, iterations, stored_key, server_key FROM account ORDER BY name, number";
        let users = column(&self.read(sql!(users)).await?, user);
        let mut acls = Vec::new();
        let mut quotas = Vec::new();
        for row in self.read(sql!("SELECT texts FROM acl")).await? {
            acls.push(acl(row.texts(0))?);
        }
        acls.sort();
        for row in self.read(sql!("SELECT texts, value FROM quota")).await? {
            let (entity, name) = quota_key(row.texts(0))?;
            quotas.push(QuotaRow { entity, name, value: row.get(1) });
        }
        Ok(SecurityRows { users, acls, quotas })
    }

    async fn security_changes(&self, seen: u64) -> Result<Option<Vec<SecurityChange>>, StateStoreError> {
        let session = self.session()?;
        // One statement, so that the list and the rows show the same moment. Passwords come in the order in which they were set.
        let query = sql!(
            "WITH listed AS (SELECT version, kind, texts FROM security_change WHERE version > $1 LIMIT $2::bigint + 1)
             SELECT name, mechanism, salt, iterations, stored_key, server_key, kind, texts,
                    (SELECT true FROM acl WHERE kind = 'acl' AND key = key_of(keys.texts)),
                    (SELECT value FROM quota WHERE kind = 'quota' AND key = key_of(keys.texts))
             FROM (SELECT DISTINCT kind, texts FROM listed) keys
             LEFT JOIN LATERAL (
                 SELECT * FROM account WHERE kind = 'user' AND name = texts[1] AND convert_to(mechanism, 'UTF8') = texts[2] LIMIT 1
             ) account ON true
             WHERE (SELECT count(*) <= $2 AND count(DISTINCT version) = (SELECT value - $1 FROM counter WHERE name = 'security') FROM listed)
             ORDER BY number",
            seen.cast_signed(),
            LISTED_MAX as i64,
        );
        let rows = session.read(query).await?;
        (!rows.is_empty()).then(|| rows.iter().map(listed_change).collect()).transpose()
    }

    async fn change_security(&self, changes: Vec<SecurityChange>) -> Result<(), StateStoreError> {
        let mut statements = vec![raise_version("security"), hint()];
        if changes.len() <= LISTED_MAX {
            statements.push(sql!(
                    "DELETE FROM security_change WHERE version <= (SELECT value - $1 FROM counter WHERE name = 'security')",
                    LISTED_VERSIONS
                ));
            statements.extend((0..).zip(&changes).map(|(place, change)| list(place, change)));
        }
        statements.extend(changes.into_iter().map(statement));
        self.change(statements).await
    }

    async fn decoy_secret(&self, proposed: Vec<u8>) -> Result<Vec<u8>, StateStoreError> {
        Ok(self
            .write(vec![stored_fact("decoy_secret", proposed)])
            .await?
            .first()
            .map(|row| row.get(0))
            .unwrap_or_default())
    }

    async fn access_mark(&self) -> Result<Option<AccessMark>, StateStoreError> {
        let rows = self.read(sql!("SELECT value FROM fact WHERE name = 'access'")).await?;
        Ok(rows.first().map(|row| AccessMark::decode(row.get(0))))
    }

    async fn mark_access(&self, mark: AccessMark, if_marked: IfMarked) -> Result<(), StateStoreError> {
        let put = sql!(
            "INSERT INTO fact VALUES ('access', $1) ON CONFLICT (name) DO UPDATE SET value = $1 WHERE $2",
            bytea(&mark.encode()),
            if_marked == IfMarked::Replace
        );
        self.change(vec![raise_version("security"), hint(), put]).await
    }
}

/// A password from the first six columns.
fn user(row: &Row) -> UserRow {
    UserRow {
        name: row.text(0),
        mechanism: row.get(1),
        salt: row.get(2),
        iterations: u32::try_from(row.get::<_, i64>(3)).unwrap_or(u32::MAX),
        stored_key: row.get(4),
        server_key: row.get(5),
    }
}

fn acl(texts: Vec<String>) -> Result<AclRow, StateStoreError> {
    let [resource_type, pattern_type, resource_name, principal, host, operation, permission] =
        texts.try_into().map_err(|_| invalid("acl"))?;
    Ok(AclRow { resource_type, pattern_type, resource_name, principal, host, operation, permission })
}

fn quota_key(texts: Vec<String>) -> Result<(QuotaEntity, String), StateStoreError> {
    let [user, client_id, ip, name] = texts.try_into().map_err(|_| invalid("quota"))?;
    let part = |text: String| (!text.is_empty()).then(|| text.strip_prefix('=').map(str::to_owned));
    Ok((QuotaEntity { user: part(user), client_id: part(client_id), ip: part(ip) }, name))
}

fn invalid(table: &str) -> StateStoreError {
    StateStoreError::Failed(format!("table {table} has a row with too few or too many texts").into())
}

/// Lists the key of a change under the present version. The list has no passwords.
fn list(place: i64, change: &SecurityChange) -> Sql {
    let (kind, texts) = match change.clone() {
        SecurityChange::SetUser(UserRow { name, mechanism, .. })
        | SecurityChange::RemoveUser { name, mechanism } => {
            ("user", vec![name.into_bytes(), mechanism.into_bytes()])
        }
        SecurityChange::AddAcl(acl) | SecurityChange::RemoveAcl(acl) => ("acl", acl_texts(acl)),
        SecurityChange::SetQuota(QuotaRow { entity, name, .. })
        | SecurityChange::RemoveQuota { entity, name } => ("quota", quota_texts(entity, name)),
    };
    sql!(
        "INSERT INTO security_change SELECT value, $1, $2, $3 FROM counter WHERE name = 'security'",
        place,
        kind,
        texts
    )
}

/// The change that gives a listed key its present row, or removes it.
fn listed_change(row: &Row) -> Result<SecurityChange, StateStoreError> {
    let texts = row.texts(7);
    Ok(match row.get::<_, &str>(6) {
        "user" if row.get::<_, Option<&[u8]>>(0).is_some() => SecurityChange::SetUser(user(row)),
        "user" => {
            let [name, mechanism] = texts.try_into().map_err(|_| invalid("security_change"))?;
            SecurityChange::RemoveUser { name, mechanism }
        }
        "acl" if row.get::<_, Option<bool>>(8).is_some() => SecurityChange::AddAcl(acl(texts)?),
        "acl" => SecurityChange::RemoveAcl(acl(texts)?),
        _ => match (quota_key(texts)?, row.get::<_, Option<f64>>(9)) {
            ((entity, name), Some(value)) => SecurityChange::SetQuota(QuotaRow { entity, name, value }),
            ((entity, name), None) => SecurityChange::RemoveQuota { entity, name },
        },
    })
}

fn statement(change: SecurityChange) -> Sql {
    match change {
        SecurityChange::SetUser(user) => sql!(
            "INSERT INTO account (name, mechanism, salt, iterations, stored_key, server_key) VALUES ($1, $2, $3, $4, $5, $6)
             ON CONFLICT (name, mechanism) DO UPDATE
             SET number = DEFAULT, salt = $3, iterations = $4, stored_key = $5, server_key = $6",
            bytea(&user.name),
            user.mechanism,
            user.salt,
            i64::from(user.iterations),
            user.stored_key,
            user.server_key,
        ),
        SecurityChange::RemoveUser { name, mechanism } => {
            sql!("DELETE FROM account WHERE name = $1 AND mechanism = $2", bytea(&name), mechanism)
        }
        SecurityChange::AddAcl(acl) => sql!("INSERT INTO acl VALUES (key_of($1), $1) ON CONFLICT DO NOTHING", acl_texts(acl)),
        SecurityChange::RemoveAcl(acl) => sql!("DELETE FROM acl WHERE key = key_of($1)", acl_texts(acl)),
        SecurityChange::SetQuota(QuotaRow { entity, name, value }) => sql!(
            "INSERT INTO quota VALUES (key_of($1), $1, $2) ON CONFLICT (key) DO UPDATE SET value = $2",
            quota_texts(entity, name),
            value,
        ),
        SecurityChange::RemoveQuota { entity, name } => sql!("DELETE FROM quota WHERE key = key_of($1)", quota_texts(entity, name)),
    }
}

fn acl_texts(acl: AclRow) -> Vec<Vec<u8>> {
    let AclRow { resource_type, pattern_type, resource_name, principal, host, operation, permission } = acl;
    [resource_type, pattern_type, resource_name, principal, host, operation, permission]
        .map(String::into_bytes)
        .into()
}

/// Each part of the entity is `=` and a name, `*` for the default, or empty if it does not matter.
fn quota_texts(QuotaEntity { user, client_id, ip }: QuotaEntity, name: String) -> Vec<Vec<u8>> {
    let part =
        |part: Option<Option<String>>| part.map(|name| name.map_or("*".into(), |name| format!("={name}")));
    [part(user), part(client_id), part(ip), Some(name)]
        .map(|text| text.unwrap_or_default().into_bytes())
        .into()
}

//! The requests of the store of users, permissions and quotas in SQL. Each function does one request in the caller's
//! transaction.

use ottla_storage::{AclRow, QuotaEntity, QuotaRow, SecurityChange, SecurityRows, UserRow};
use rusqlite::{Connection, Row, params};

use super::{error::RequestError, statements::run};

/// Stands for the default of a part of a quota's entity. Names have [`NAMED`] before them.
const DEFAULT: &str = "*";
const NAMED: char = '=';

/// Everything that the store has.
pub(super) fn load(db: &Connection) -> Result<SecurityRows, RequestError> {
    let users =
        "SELECT name, mechanism, salt, iterations, stored_key, server_key FROM users ORDER BY name, number";
    let user = |row: &Row<'_>| {
        Ok(UserRow {
            name: row.get(0)?,
            mechanism: row.get(1)?,
            salt: row.get(2)?,
            iterations: row.get(3)?,
            stored_key: row.get(4)?,
            server_key: row.get(5)?,
        })
    };
    let acls =
        "SELECT resource_type, pattern_type, resource_name, principal, host, operation, permission FROM acls";
    let acl = |row: &Row<'_>| {
        Ok(AclRow {
            resource_type: row.get(0)?,
            pattern_type: row.get(1)?,
            resource_name: row.get(2)?,
            principal: row.get(3)?,
            host: row.get(4)?,
            operation: row.get(5)?,
            permission: row.get(6)?,
        })
    };
    let quotas = "SELECT user, client_id, ip, name, value FROM quotas";
    let quota = |row: &Row<'_>| {
        let entity = QuotaEntity { user: part(row, 0)?, client_id: part(row, 1)?, ip: part(row, 2)? };
        Ok(QuotaRow { entity, name: row.get(3)?, value: row.get(4)? })
    };
    let mut rows = SecurityRows {
        users: db.prepare(users)?.query_map([], user)?.collect::<Result<_, _>>()?,
        acls: db.prepare(acls)?.query_map([], acl)?.collect::<Result<_, _>>()?,
        quotas: db.prepare(quotas)?.query_map([], quota)?.collect::<Result<_, _>>()?,
    };
    rows.acls.sort();
    Ok(rows)
}

/// Makes a list of changes.
pub(super) fn change(db: &Connection, changes: &[SecurityChange]) -> Result<(), RequestError> {
    for change in changes {
        match change {
            SecurityChange::SetUser(user) => {
                let insert =
                    "INSERT OR REPLACE INTO users (name, mechanism, salt, iterations, stored_key, server_key)
                    VALUES (?1, ?2, ?3, ?4, ?5, ?6)";
                let UserRow { name, mechanism, salt, iterations, stored_key, server_key } = user;
                run(db, insert, params![name, mechanism, salt, iterations, stored_key, server_key])?;
            }
            SecurityChange::RemoveUser { name, mechanism } => {
                run(db, "DELETE FROM users WHERE name = ?1 AND mechanism = ?2", params![name, mechanism])?;
            }
            SecurityChange::AddAcl(acl) => {
                let insert = "INSERT OR IGNORE INTO acls
                    (resource_type, pattern_type, resource_name, principal, host, operation, permission)
                    VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)";
                run(db, insert, columns(acl))?;
            }
            SecurityChange::RemoveAcl(acl) => {
                let delete =
                    "DELETE FROM acls WHERE resource_type = ?1 AND pattern_type = ?2 AND resource_name = ?3
                    AND principal = ?4 AND host = ?5 AND operation = ?6 AND permission = ?7";
                run(db, delete, columns(acl))?;
            }
            SecurityChange::SetQuota(QuotaRow { entity, name, value }) => {
                remove_quota(db, entity, name)?;
                let insert =
                    "INSERT INTO quotas (user, client_id, ip, name, value) VALUES (?1, ?2, ?3, ?4, ?5)";
                let [user, client_id, ip] = entity_columns(entity);
                run(db, insert, params![user, client_id, ip, name, value])?;
            }
            SecurityChange::RemoveQuota { entity, name } => remove_quota(db, entity, name)?,
        }
    }
    Ok(())
}

/// Adds a Deny of everything for all users.
pub(crate) fn deny_all(db: &Connection) -> Result<(), RequestError> {
    Ok(db.execute_batch(
        "INSERT OR IGNORE INTO acls SELECT column1, 'LITERAL', column2, 'User:*', '*', 'ALL', 'DENY'
        FROM (VALUES ('TOPIC', '*'), ('GROUP', '*'), ('TRANSACTIONAL_ID', '*'), ('CLUSTER', 'kafka-cluster'))",
    )?)
}

/// The stored secret. If there is none, this stores `proposed`.
pub(super) fn decoy_secret(db: &Connection, proposed: &[u8]) -> Result<Vec<u8>, RequestError> {
    db.execute("INSERT OR IGNORE INTO meta (key, value) VALUES ('decoy_secret', ?1)", [proposed])?;
    Ok(db.query_row("SELECT value FROM meta WHERE key = 'decoy_secret'", [], |row| row.get(0))?)
}

fn columns(acl: &AclRow) -> [&str; 7] {
    let AclRow { resource_type, pattern_type, resource_name, principal, host, operation, permission } = acl;
    [resource_type, pattern_type, resource_name, principal, host, operation, permission]
}

fn remove_quota(db: &Connection, entity: &QuotaEntity, name: &str) -> Result<(), RequestError> {
    let delete = "DELETE FROM quotas WHERE user IS ?1 AND client_id IS ?2 AND ip IS ?3 AND name = ?4";
    let [user, client_id, ip] = entity_columns(entity);
    run(db, delete, params![user, client_id, ip, name])
}

fn entity_columns(entity: &QuotaEntity) -> [Option<String>; 3] {
    [&entity.user, &entity.client_id, &entity.ip].map(|part| {
        let name = part.as_ref()?;
        Some(name.as_ref().map_or_else(|| DEFAULT.into(), |name| format!("{NAMED}{name}")))
    })
}

fn part(row: &Row<'_>, column: usize) -> rusqlite::Result<Option<Option<String>>> {
    let text: Option<String> = row.get(column)?;
    Ok(text.map(|text| text.strip_prefix(NAMED).map(str::to_owned)))
}

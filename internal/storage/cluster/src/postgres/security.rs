//! The store of users, permissions and quotas.

use async_trait::async_trait;
use ottla_lean::LeanSort;
use ottla_storage::{
    AccessMark, AclRow, IfMarked, QuotaEntity, QuotaRow, SecurityChange, SecurityRows, SecurityStore,
    StateStoreError, UserRow,
};

use super::{
    Postgres,
    connection::{Columns, Sql, bytea, column, sql},
    meta::hint,
    settings::{raise_version, stored_fact},
};

#[async_trait]
impl SecurityStore for Postgres {
    async fn load_security(&self) -> Result<SecurityRows, StateStoreError> {
        // A change between these queries raises the version, so the broker reads all three again.
        let users = "SELECT name, mechanism, salt, iterations, stored_key, server_key FROM account ORDER BY name, number";
        let users = column(&self.read(sql!(users)).await?, |row| UserRow {
            name: row.text(0),
            mechanism: row.get(1),
            salt: row.get(2),
            iterations: u32::try_from(row.get::<_, i64>(3)).unwrap_or(u32::MAX),
            stored_key: row.get(4),
            server_key: row.get(5),
        });
        let invalid = |table| {
            StateStoreError::Failed(format!("table {table} has a row with too few or too many texts").into())
        };
        let (mut acls, mut quotas) = (Vec::new(), Vec::new());
        for row in self.read(sql!("SELECT texts FROM acl")).await? {
            let [resource_type, pattern_type, resource_name, principal, host, operation, permission] =
                row.texts(0).try_into().map_err(|_| invalid("acl"))?;
            acls.push(AclRow {
                resource_type,
                pattern_type,
                resource_name,
                principal,
                host,
                operation,
                permission,
            });
        }
        acls.lean_sort();
        for row in self.read(sql!("SELECT texts, value FROM quota")).await? {
            let [user, client_id, ip, name] = row.texts(0).try_into().map_err(|_| invalid("quota"))?;
            let part = |text: String| (!text.is_empty()).then(|| text.strip_prefix('=').map(str::to_owned));
            let entity = QuotaEntity { user: part(user), client_id: part(client_id), ip: part(ip) };
            quotas.push(QuotaRow { entity, name, value: row.get(1) });
        }
        Ok(SecurityRows { users, acls, quotas })
    }

    async fn change_security(&self, changes: Vec<SecurityChange>) -> Result<(), StateStoreError> {
        self.change(
            [raise_version("security"), hint()]
                .into_iter()
                .chain(changes.into_iter().map(statement))
                .collect(),
        )
        .await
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

//! Users, permissions and quotas in memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use async_trait::async_trait;
use ottla_storage::{
    AccessMark, AclRow, IfMarked, QuotaEntity, QuotaRow, SecurityChange, SecurityRows, SecurityStore,
    StateStoreError, UserRow,
};
use parking_lot::Mutex;

/// A [`SecurityStore`] in memory. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct MemorySecurity(Arc<Mutex<Rows>>);

#[derive(Debug, Default)]
struct Rows {
    users: BTreeMap<String, Vec<UserRow>>,
    decoy_secret: Option<Vec<u8>>,
    mark: Option<AccessMark>,
    acls: BTreeSet<AclRow>,
    quotas: BTreeMap<(QuotaEntity, String), f64>,
}

#[async_trait]
impl SecurityStore for MemorySecurity {
    async fn load_security(&self) -> Result<SecurityRows, StateStoreError> {
        let rows = self.0.lock();
        let quota = |((entity, name), value): (&(QuotaEntity, String), &f64)| QuotaRow {
            entity: entity.clone(),
            name: name.clone(),
            value: *value,
        };
        Ok(SecurityRows {
            users: rows.users.values().flatten().cloned().collect(),
            acls: rows.acls.iter().cloned().collect(),
            quotas: rows.quotas.iter().map(quota).collect(),
        })
    }

    async fn change_security(&self, changes: Vec<SecurityChange>) -> Result<(), StateStoreError> {
        let mut rows = self.0.lock();
        for change in changes {
            match change {
                SecurityChange::SetUser(user) => {
                    let of_user = rows.users.entry(user.name.clone()).or_default();
                    of_user.retain(|it| it.mechanism != user.mechanism);
                    of_user.push(user);
                }
                SecurityChange::RemoveUser { name, mechanism } => {
                    rows.users.entry(name).or_default().retain(|it| it.mechanism != mechanism);
                }
                SecurityChange::AddAcl(acl) => drop(rows.acls.insert(acl)),
                SecurityChange::RemoveAcl(acl) => drop(rows.acls.remove(&acl)),
                SecurityChange::SetQuota(QuotaRow { entity, name, value }) => {
                    rows.quotas.insert((entity, name), value);
                }
                SecurityChange::RemoveQuota { entity, name } => drop(rows.quotas.remove(&(entity, name))),
            }
        }
        Ok(())
    }

    async fn decoy_secret(&self, proposed: Vec<u8>) -> Result<Vec<u8>, StateStoreError> {
        Ok(self.0.lock().decoy_secret.get_or_insert(proposed).clone())
    }

    async fn access_mark(&self) -> Result<Option<AccessMark>, StateStoreError> {
        Ok(self.0.lock().mark.clone())
    }

    async fn mark_access(&self, mark: AccessMark, if_marked: IfMarked) -> Result<(), StateStoreError> {
        let stored = &mut self.0.lock().mark;
        if if_marked == IfMarked::Replace || stored.is_none() {
            *stored = Some(mark);
        }
        Ok(())
    }
}

//! The stored form of permissions, with the migration of Allows for networks.
//!
//! Versions up to 0.3.0 stored an Allow for a network, and ignored it. An upgrade must not grant it. So it counts only together
//! with a second row, its confirmation, which has a suffix after the host.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, iter,
};

use ottla_security::{Acl, Acls, Network, Operation, Pattern, Permission, ResourceKind};
use ottla_storage::{AclRow, StateStoreError};

const CONFIRMED: &str = " (confirmed)";

/// Reads all rows.
pub fn load(rows: &[AclRow]) -> Result<Acls, StateStoreError> {
    let mut acls = Acls::default();
    insert(&mut acls, rows)?;
    Ok(acls)
}

/// Applies changed rows, each with whether it exists now. A change has a permission together with its confirmation.
pub(super) fn adopt(acls: &mut Acls, changed: BTreeMap<AclRow, bool>) -> Result<(), StateStoreError> {
    let mut present = Vec::new();
    for (row, exists) in changed {
        // A permission that is back may have lost its confirmation.
        if let Some(acl) = from_row(&row) {
            acls.remove(&acl);
        }
        if exists {
            present.push(row);
        }
    }
    insert(acls, &present)
}

fn insert(acls: &mut Acls, rows: &[AclRow]) -> Result<(), StateStoreError> {
    let confirmations = BTreeSet::from_iter(rows.iter().filter(|row| is_confirmation(&row.host)));
    for row in permissions(rows) {
        let acl = from_row(row).ok_or_else(|| invalid_row("acls", row))?;
        if confirmation(&acl).is_some_and(|it| !confirmations.contains(&it)) {
            acls.insert_unconfirmed(acl);
        } else {
            acls.insert(acl);
        }
    }
    Ok(())
}

/// The rows without the confirmations.
pub fn permissions(rows: &[AclRow]) -> impl Iterator<Item = &AclRow> {
    rows.iter().filter(|row| !is_confirmation(&row.host))
}

/// All rows of a permission.
pub(crate) fn of(acl: &Acl) -> impl Iterator<Item = AclRow> + use<> {
    iter::once(to_row(acl)).chain(confirmation(acl))
}

pub(super) fn is_confirmation(host: &str) -> bool {
    host.strip_suffix(CONFIRMED).and_then(Network::parse).is_some()
}

fn confirmation(acl: &Acl) -> Option<AclRow> {
    acl.allows_network().then(|| AclRow { host: acl.host.clone() + CONFIRMED, ..to_row(acl) })
}

fn to_row(acl: &Acl) -> AclRow {
    AclRow {
        resource_type: acl.kind.name().into(),
        pattern_type: acl.pattern.name().into(),
        resource_name: acl.name.clone(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.name().into(),
        permission: acl.permission.name().into(),
    }
}

fn from_row(row: &AclRow) -> Option<Acl> {
    Some(Acl {
        kind: ResourceKind::ALL.into_iter().find(|it| it.name() == row.resource_type)?,
        pattern: Pattern::ALL.into_iter().find(|it| it.name() == row.pattern_type)?,
        name: row.resource_name.clone(),
        principal: row.principal.clone(),
        host: row.host.clone(),
        operation: Operation::ALL.into_iter().find(|it| it.name() == row.operation)?,
        permission: Permission::ALL.into_iter().find(|it| it.name() == row.permission)?,
    })
}

/// The error that stops a start. Skipping the row instead could drop a prohibition.
pub(super) fn invalid_row(table: &str, row: &dyn fmt::Debug) -> StateStoreError {
    StateStoreError::Failed(format!("table {table} has an invalid row; correct or delete it: {row:?}").into())
}

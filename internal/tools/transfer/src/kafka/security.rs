//! The fields of the metadata records for ACLs and SCRAM passwords.

use ottla_engine::rules::{ITERATIONS_MAX, Operation, Pattern, Permission, ResourceKind};
use ottla_storage::{AclRow, UserRow};

use super::fields::{Field, Fields};

/// Kafka's number of each mechanism, its name, and the length of its keys.
const MECHANISMS: [(i8, &str, usize); 2] = [(1, "SCRAM-SHA-256", 32), (2, "SCRAM-SHA-512", 64)];

/// Reads the fields after the id.
pub(super) fn read_acl(fields: &mut Fields<'_>) -> Option<AclRow> {
    Some(AclRow {
        resource_type: ResourceKind::from_code(fields.i8()?)?.name().into(),
        resource_name: fields.compact_string()?,
        pattern_type: Pattern::from_code(fields.i8()?)?.name().into(),
        principal: fields.compact_string()?,
        host: fields.compact_string()?,
        operation: Operation::from_code(fields.i8()?)?.name().into(),
        permission: Permission::from_code(fields.i8()?)?.name().into(),
    })
}

pub(super) fn acl_fields(id: [u8; 16], acl: &AclRow) -> Option<[Field<'_>; 8]> {
    Some([
        Field::Uuid(id),
        Field::I8(ResourceKind::ALL.iter().find(|it| it.name() == acl.resource_type)?.code()),
        Field::Compact(acl.resource_name.as_bytes()),
        Field::I8(Pattern::ALL.iter().find(|it| it.name() == acl.pattern_type)?.code()),
        Field::Compact(acl.principal.as_bytes()),
        Field::Compact(acl.host.as_bytes()),
        Field::I8(Operation::ALL.iter().find(|it| it.name() == acl.operation)?.code()),
        Field::I8(Permission::ALL.iter().find(|it| it.name() == acl.permission)?.code()),
    ])
}

/// Reads the fields after the name and the mechanism.
pub(super) fn read_user(name: &str, mechanism: i8, fields: &mut Fields<'_>) -> Option<UserRow> {
    let (_, mechanism, key_len) = MECHANISMS.into_iter().find(|it| it.0 == mechanism)?;
    Some(UserRow {
        name: name.into(),
        mechanism: mechanism.into(),
        salt: fields.compact_bytes()?.into(),
        stored_key: fields.compact_bytes().filter(|key| key.len() == key_len)?.into(),
        server_key: fields.compact_bytes().filter(|key| key.len() == key_len)?.into(),
        iterations: fields.i32()?.try_into().ok().filter(|it| (1..=ITERATIONS_MAX).contains(it))?,
    })
}

pub(super) fn user_fields(user: &UserRow) -> Option<[Field<'_>; 6]> {
    Some([
        Field::Compact(user.name.as_bytes()),
        Field::I8(MECHANISMS.iter().find(|it| it.1 == user.mechanism)?.0),
        Field::Compact(&user.salt),
        Field::Compact(&user.stored_key),
        Field::Compact(&user.server_key),
        Field::I32(user.iterations.try_into().ok()?),
    ])
}

//! The object `access`: a head and a body, each of which is a document. It has nothing that follows from a password.

use bytes::{Buf, BufMut, Bytes};
use ottla_storage::{AccessMark, AclRow, UserRow};

use super::{FormatError, decode, encode, get_list, put_list};
use crate::objects::IncarnationId;

/// Tells which state of the database the body describes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct AccessHead {
    /// The writer. It has read the rows, and then made the commit with the number `commit`.
    pub(crate) incarnation: IncarnationId,
    pub(crate) commit: i64,
    /// The body has all changes up to this [version](ottla_storage::Versions::security).
    pub(crate) version: u64,
    pub(crate) body_bytes: u32,
}

/// The access that a database grants.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct AccessBody {
    pub(crate) passwords: Vec<PasswordId>,
    /// Sorted.
    pub(crate) acls: Vec<AclRow>,
    pub(crate) mark: Option<AccessMark>,
}

/// Identifies a password by its salt, which SCRAM sends to each client before the login.
#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct PasswordId {
    pub(crate) user: String,
    mechanism: String,
    salt: Vec<u8>,
}

impl AccessHead {
    pub(crate) const BYTES: usize = 33;

    pub(crate) fn encode(&self) -> Bytes {
        encode(|out| {
            out.put_i64(self.incarnation.0);
            out.put_i64(self.commit);
            out.put_u64(self.version);
            out.put_u32(self.body_bytes);
        })
    }

    /// Reads the beginning of the object.
    pub(crate) fn decode(object: &[u8]) -> Result<Self, FormatError> {
        decode(object.get(..Self::BYTES).ok_or(FormatError::Damaged)?, |input| {
            Ok(Self {
                incarnation: IncarnationId(input.try_get_i64()?),
                commit: input.try_get_i64()?,
                version: input.try_get_u64()?,
                body_bytes: input.try_get_u32()?,
            })
        })
    }
}

impl AccessBody {
    pub(crate) fn encode(&self) -> Bytes {
        encode(|out| {
            put_list(out, &self.passwords, |out, password| {
                put_bytes(out, password.user.as_bytes());
                put_bytes(out, password.mechanism.as_bytes());
                put_bytes(out, &password.salt);
            });
            put_list(out, &self.acls, |out, acl| {
                let resource = [&acl.resource_type, &acl.pattern_type, &acl.resource_name];
                let rule = [&acl.principal, &acl.host, &acl.operation, &acl.permission];
                for text in resource.into_iter().chain(rule) {
                    put_bytes(out, text.as_bytes());
                }
            });
            put_bytes(out, self.mark.as_ref().map(AccessMark::encode).unwrap_or_default().as_bytes());
        })
    }

    /// Reads the whole object.
    pub(crate) fn decode(object: &[u8]) -> Result<Self, FormatError> {
        decode(object.get(AccessHead::BYTES..).ok_or(FormatError::Damaged)?, |input| {
            let passwords = get_list(input, |it| {
                Ok(PasswordId { user: get_text(it)?, mechanism: get_text(it)?, salt: get_bytes(it)? })
            })?;
            let acls = get_list(input, |it| {
                Ok(AclRow {
                    resource_type: get_text(it)?,
                    pattern_type: get_text(it)?,
                    resource_name: get_text(it)?,
                    principal: get_text(it)?,
                    host: get_text(it)?,
                    operation: get_text(it)?,
                    permission: get_text(it)?,
                })
            })?;
            let mark = get_bytes(input)?;
            Ok(Self { passwords, acls, mark: (!mark.is_empty()).then(|| AccessMark::decode(&mark)) })
        })
    }
}

impl PasswordId {
    pub(crate) fn of(row: &UserRow) -> Self {
        Self { user: row.name.clone(), mechanism: row.mechanism.clone(), salt: row.salt.clone() }
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_list(out, bytes, |out, byte| out.push(*byte));
}

fn get_bytes(input: &mut &[u8]) -> Result<Vec<u8>, FormatError> {
    get_list(input, |it| Ok(it.try_get_u8()?))
}

fn get_text(input: &mut &[u8]) -> Result<String, FormatError> {
    String::from_utf8(get_bytes(input)?).map_err(|_| FormatError::Damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_never_change() {
        let body = AccessBody {
            passwords: vec![PasswordId { user: "u".into(), mechanism: "m".into(), salt: vec![9] }],
            acls: Vec::new(),
            mark: Some(AccessMark::Open),
        };
        let head = AccessHead { incarnation: IncarnationId(1), commit: 2, version: 3, body_bytes: 37 };
        let object = [head.encode(), body.encode()].concat();
        assert_eq!(object[..29], *b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\x25");
        assert_eq!(
            object[33..66],
            *b"\x01\0\0\0\x01\0\0\0\x01u\0\0\0\x01m\0\0\0\x01\x09\0\0\0\0\0\0\0\x05open\n"
        );
        assert_eq!((AccessHead::decode(&object), AccessBody::decode(&object)), (Ok(head), Ok(body)));
    }
}

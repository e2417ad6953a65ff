//! Notes in the target which ACLs a mirror has copied, so that it can remove them after a restart.
//!
//! A note is itself an ACL: it denies an unused principal an unused transactional id, `1.SOURCE.FINGERPRINT.FINGERPRINT…`. The 1 is
//! the version of the format. Unlike a committed offset, a note needs no topic and no further permission, and never expires.

use std::collections::BTreeSet;

use ottla_cli_shared::acl_warnings::MIRROR_NOTES;
use ottla_client::{
    Admin, Error,
    admin::{Acl, AclFilter, AclOperation, AclResourceType},
};

/// Longer names would spoil the lists of ACLs.
const FINGERPRINTS_PER_NOTE: usize = 8;

/// The notes about one source. Mirrors that divide its topics share them.
pub struct AclNotes {
    prefix: String,
    stored: BTreeSet<Acl>,
}

impl AclNotes {
    /// Finds the notes among the ACLs of the target. `source` is any text that tells this source from others.
    pub fn find(source: &str, acls: &BTreeSet<Acl>) -> Self {
        let prefix = format!("1.{:016x}", hash(source));
        let own = acls.iter().filter(|it| it.principal == MIRROR_NOTES && it.name.starts_with(&prefix));
        Self { stored: own.cloned().collect(), prefix }
    }

    /// The fingerprints of the copied ACLs.
    pub fn fingerprints(&self) -> BTreeSet<u64> {
        self.stored.iter().flat_map(fingerprints_in).collect()
    }

    /// Replaces the fingerprints. If it is interrupted, the notes still have all that were to stay.
    pub async fn store(&mut self, admin: &Admin, fingerprints: &BTreeSet<u64>) -> Result<(), Error> {
        let notes = self.pack(fingerprints);
        let new = Vec::from_iter(notes.difference(&self.stored).cloned());
        change(admin, new, self.stored.difference(&notes).cloned().collect()).await?;
        self.stored = notes;
        Ok(())
    }

    /// Keeps the full notes that are still right, so that a small change needs few requests.
    fn pack(&self, fingerprints: &BTreeSet<u64>) -> BTreeSet<Acl> {
        let mut notes = BTreeSet::new();
        let mut rest = fingerprints.clone();
        for note in &self.stored {
            let listed = Vec::from_iter(fingerprints_in(note));
            if listed.len() == FINGERPRINTS_PER_NOTE && listed.iter().all(|it| rest.contains(it)) {
                for fingerprint in &listed {
                    rest.remove(fingerprint);
                }
                notes.insert(note.clone());
            }
        }
        for listed in Vec::from_iter(rest).chunks(FINGERPRINTS_PER_NOTE) {
            let name = listed.iter().fold(self.prefix.clone(), |name, it| format!("{name}.{it:016x}"));
            notes.insert(Acl::deny(
                MIRROR_NOTES,
                AclOperation::Describe,
                AclResourceType::TransactionalId,
                name,
            ));
        }
        notes
    }
}

/// Creates ACLs, and then deletes others.
pub async fn change(admin: &Admin, new: Vec<Acl>, old: Vec<Acl>) -> Result<(), Error> {
    admin.create_acls(new).await?.into_iter().try_for_each(|(_, result)| result)?;
    let deleted = admin.delete_acls(old.into_iter().map(AclFilter::from)).await?;
    deleted.into_iter().try_for_each(|(_, result)| result.map(drop))
}

pub fn fingerprint(acl: &Acl) -> u64 {
    let numbers = [acl.resource_type as u8, acl.pattern as u8, acl.operation as u8, acl.permission as u8];
    hash(&format!("{}\0{}\0{}\0{:08x}", acl.name, acl.principal, acl.host, u32::from_be_bytes(numbers)))
}

/// The fingerprint that the notes have beside that of an ACL while the mirror creates or deletes it.
/// If a noted ACL is missing without this mark, someone else has removed it.
pub fn change_mark(acl: &Acl) -> u64 {
    !fingerprint(acl)
}

fn fingerprints_in(note: &Acl) -> impl Iterator<Item = u64> {
    note.name.split('.').skip(2).filter_map(|it| u64::from_str_radix(it, 16).ok())
}

/// FNV-1a. The hash of the standard library may change between versions.
pub fn hash(text: &str) -> u64 {
    text.bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_stays() {
        let acl = Acl::allow("User:a", AclOperation::Read, AclResourceType::Topic, "t");
        let notes = AclNotes::find("a", &BTreeSet::new()).pack(&BTreeSet::from_iter([fingerprint(&acl)]));
        assert_eq!(Vec::from_iter(notes.iter().map(|it| &*it.name)), ["1.af63dc4c8601ec8c.c63c83b7c16f7a24"]);
    }

    #[test]
    fn a_change_rewrites_few_notes_and_none_of_another_source() {
        let stored = AclNotes::find("a", &BTreeSet::new()).pack(&BTreeSet::from_iter(1..=100));
        let changed = BTreeSet::from_iter((0..=100).filter(|it| *it != 20));
        let notes = AclNotes::find("a", &stored).pack(&changed);
        assert_eq!((notes.len(), notes.difference(&stored).count()), (13, 1));
        assert_eq!(AclNotes::find("a", &notes).fingerprints(), changed);
        assert!(AclNotes::find("b", &notes).fingerprints().is_empty());
    }
}

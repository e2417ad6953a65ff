//! Keeps a copy of the database from deleting the original's objects.
//!
//! A recent dump at the original's address passes the checks of the mark and of the object `owner`, as a promoted standby does. But a
//! standby has the [identity](Meta::identity) of its primary, and a dump gets a new one. So the tables store the identity of the
//! database that may delete, and a dump brings the original's along. It is not in `owner`, whose unknown lines older brokers drop.
//!
//! A disk snapshot has the identity too. So each takeover without a code begins a [hold](Meta::begin_hold), which only the
//! operator's code ends.
//!
//! Invariant: a stored identity changes only with the operator's code, or while the cluster gets its bucket.

use ottla_health::catalogue::TAKEOVER_UNCONFIRMED;
use ottla_records::crc::crc32c_append;
use ottla_storage::conditions::{Case, Conditions};

use crate::meta::{Fact, Lost, Meta};

/// A part of an identity that the server does not tell.
pub(crate) const REFUSED_PART: &str = "?";
/// How many parts must be known. A broker cannot work without the first two.
const PARTS_MIN: usize = 2;
/// Stored instead of an identity if nothing shows that the database is the original.
const UNKNOWN: &str = "unknown";

/// The dead objects that a database may delete.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Deletable {
    Nothing,
    /// Those that the hold does not spare.
    Newer,
    All,
}

/// Lets this database delete all dead objects.
pub(crate) async fn confirm(meta: &dyn Meta) -> Result<(), Lost> {
    meta.store_fact(Fact::Identity, &meta.identity().await?).await?;
    meta.store_fact(Fact::Hold, "").await
}

/// The same if this is the code that the condition names.
pub(crate) async fn confirm_with(meta: &dyn Meta, given: &str) -> Result<(), Lost> {
    if given == code(meta).await? { confirm(meta).await } else { Ok(()) }
}

/// Migrates older tables: gives them their first identity. The first broker decides, because later ones see its traces.
pub(crate) async fn add(meta: &dyn Meta, is_original: bool) -> Result<(), Lost> {
    let identity = if is_original { meta.identity().await? } else { UNKNOWN.into() };
    meta.add_fact(Fact::Identity, &identity).await
}

/// Whether the tables have an identity, and the database has another one.
pub(crate) async fn is_foreign(meta: &dyn Meta) -> Result<bool, Lost> {
    let Some(stored) = meta.fact(Fact::Identity).await? else { return Ok(false) };
    Ok(!is_same(&stored, &meta.identity().await?))
}

/// Which objects this database may delete. Unless it may delete all, a condition tells the code.
pub(crate) async fn deletable(meta: &dyn Meta, conditions: &Conditions) -> Result<Deletable, Lost> {
    let stored = meta.fact(Fact::Identity).await?;
    let current = meta.identity().await?;
    let (deletable, why) = match stored.as_deref() {
        None | Some(UNKNOWN) => (
            Deletable::Nothing,
            "no objects are deleted, because the former release has left no proof that this database is the original",
        ),
        Some(stored) if !is_same(stored, &current) => (
            Deletable::Nothing,
            "no objects are deleted, because the tables come from another database, through a dump, logical replication or pg_upgrade",
        ),
        Some(_) if meta.has_hold().await? => (
            Deletable::Newer,
            "objects from before the takeover stay, because this database is a snapshot, or a standby that was behind",
        ),
        Some(_) => {
            conditions.clear(&TAKEOVER_UNCONFIRMED, "");
            return Ok(Deletable::All);
        }
    };
    let detail = format!(
        "{why}. If no other database needs this bucket, run ottla config set --all-brokers cluster.bucket.takeover={}",
        code(meta).await?
    );
    conditions.raise(&TAKEOVER_UNCONFIRMED, Case::of_broker(&detail));
    Ok(deletable)
}

/// Some providers hide the server's identifier, and roles differ in their rights. So only the known parts count.
pub(crate) fn is_same(stored: &str, current: &str) -> bool {
    let parts = stored.split(' ').zip(current.split(' '));
    let known =
        Vec::from_iter(parts.filter(|(stored, current)| ![*stored, *current].contains(&REFUSED_PART)));
    known.len() >= PARTS_MIN && known.iter().all(|(stored, current)| stored == current)
}

/// It fits only this database and this hold, so a forgotten code confirms no later copy.
async fn code(meta: &dyn Meta) -> Result<String, Lost> {
    let text = meta.identity().await? + &meta.fact(Fact::Hold).await?.unwrap_or_default();
    Ok(format!("database-{:08x}", crc32c_append(0, text.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_parts_are_compared() {
        for (stored, current, expected) in [
            ("5 16 700 9", "5 16 700 9", true),
            ("5 16 700 9", "5 16 701 9", false),
            ("5 16 700 9", "5 16 ? 9", true),
            ("5 16 ? 9", "5 16 ? 8", false),
            ("5 16 ? 9", "5 17 700 9", false),
            ("5 16 700 9", "? ? ? ?", false),
            (UNKNOWN, "? 16 700 9", false),
            ("", "5 16 700 9", false),
        ] {
            assert_eq!(is_same(stored, current), expected, "{stored} and {current}");
        }
    }
}

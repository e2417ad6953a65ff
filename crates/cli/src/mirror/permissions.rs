//! Copies ACLs, and names the users that the target lacks. No broker reveals passwords, so the mirror cannot copy those.

use std::collections::BTreeSet;

use ottla_client::{
    Error, ErrorKind,
    admin::{Acl, AclFilter, AclPattern, AclPermission, AclResourceType},
};

use super::{Mirror, in_source, in_target, topics::Topics};
use crate::{failure::Result, terminal::quoted};

/// Copies the changes since `copied`, and updates it. The target's own ACLs stay.
pub async fn copy_acls(mirror: &Mirror, topics: &Topics, copied: &mut BTreeSet<Acl>) -> Result {
    let wanted = match mirror.source.admin().describe_acls(AclFilter::all()).await {
        Ok(acls) => select(mirror, topics, acls),
        Err(error) if error.code_name() == Some("SECURITY_DISABLED") => return Ok(()),
        Err(error) => return warn_if_lasting(mirror, "source", error).map_err(in_source),
    };
    if wanted != *copied {
        match change(mirror, &wanted, copied).await {
            Ok(()) => *copied = wanted,
            Err(error) => warn_if_lasting(mirror, "target", error).map_err(in_target)?,
        }
    }
    Ok(())
}

/// Warns of each user that only the source has, if both clusters list their users.
pub async fn name_missing_users(mirror: &Mirror) {
    let Ok(users) = mirror.source.admin().list_users().await else { return };
    let Ok(known) = mirror.target.admin().list_users().await else { return };
    let known = BTreeSet::from_iter(known.into_iter().map(|it| it.name));
    for user in users.into_iter().map(|it| it.name).filter(|it| !known.contains(it)) {
        mirror.notes.warn(format!(
            "passwords cannot be copied; run `ottla user add {}` for the target",
            quoted(&user)
        ));
    }
}

/// If only some topics move, or under other names, their ACLs must grant nothing on the target's other topics.
fn select(mirror: &Mirror, topics: &Topics, acls: Vec<Acl>) -> BTreeSet<Acl> {
    if mirror.selection.is_whole_cluster() {
        return acls.into_iter().collect();
    }
    let mut selected = BTreeSet::new();
    for acl in acls.iter().filter(|it| it.resource_type == AclResourceType::Topic) {
        let is_wildcard = acl.pattern == AclPattern::Literal && &*acl.name == "*";
        let matches = |name: &str| {
            is_wildcard
                || name == &*acl.name
                || (acl.pattern == AclPattern::Prefixed && name.starts_with(&*acl.name))
        };
        // `*` sorts before every name of a topic.
        for (_, topic) in topics.range(acl.name.clone()..).take_while(|(name, _)| matches(name)) {
            let mut acl = acl.clone();
            (acl.name, acl.pattern) = (topic.target.name.clone(), AclPattern::Literal);
            selected.insert(acl);
        }
    }
    let principals = BTreeSet::from_iter(selected.iter().map(|it| it.principal.clone()));
    selected.extend(acls.into_iter().filter(|it| {
        matches!(it.resource_type, AclResourceType::Group | AclResourceType::TransactionalId)
            && (principals.contains(&it.principal) || it.permission == AclPermission::Deny)
    }));
    selected
}

/// The order grants nothing in between that neither state grants.
async fn change(mirror: &Mirror, wanted: &BTreeSet<Acl>, copied: &BTreeSet<Acl>) -> Result<(), Error> {
    let admin = mirror.target.admin();
    let current = BTreeSet::from_iter(admin.describe_acls(AclFilter::all()).await?);
    for is_restriction in [true, false] {
        let restricts = |acl: &&Acl| (acl.permission == AclPermission::Deny) == is_restriction;
        let new = Vec::from_iter(wanted.difference(&current).filter(restricts).cloned());
        admin.create_acls(new).await?.into_iter().try_for_each(|(_, result)| result)?;
        let old = Vec::from_iter(
            copied.difference(wanted).filter(|acl| !restricts(acl)).cloned().map(AclFilter::from),
        );
        admin.delete_acls(old).await?.into_iter().try_for_each(|(_, result)| result.map(drop))?;
    }
    Ok(())
}

fn warn_if_lasting(mirror: &Mirror, side: &str, error: Error) -> Result<(), Error> {
    if matches!(error.kind(), ErrorKind::Retriable | ErrorKind::Timeout) {
        return Err(error);
    }
    mirror.notes.warn(format!("ACLs are not copied: {side}: {error}"));
    Ok(())
}

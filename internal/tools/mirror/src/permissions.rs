//! Copies ACLs, and names the users that the target lacks. No broker reveals passwords, so the mirror cannot copy those.

use std::sync::Arc;

use ottla_cli_base::{
    acl_warnings::{OLD_BROKERS, describe, is_for_network, never_matches},
    failure::Result,
    terminal::quoted,
};
use ottla_client::{
    Error, ErrorKind,
    admin::{Acl, AclFilter, AclPattern, AclPermission, AclResourceType},
};
use ottla_lean::{SortedMap, SortedSet};

use crate::{
    mirror::{Mirror, in_source, in_target},
    topic::Topics,
};

const UNCHECKED: &str = "the source has ACLs, but the target checks no permissions";

/// The ACLs that a running mirror has copied.
#[derive(Default)]
pub struct CopiedAcls {
    /// The names of all topics so far, with those of their copies. A copy needs its ACLs even if its source is deleted.
    names: SortedMap<Arc<str>, Arc<str>>,
    copied: SortedSet<Acl>,
    /// The denials that the target did not have before. The mirror lifts no others.
    added_denials: SortedSet<Acl>,
}

impl CopiedAcls {
    /// Copies the changes since the last call. `admitted` are those of the `selected` topics that have no conflict.
    pub async fn copy(&mut self, mirror: &Mirror, selected: &Topics, admitted: &Topics) -> Result {
        let Some(wanted) = self.wanted(mirror, selected, admitted).await?.filter(|it| *it != self.copied)
        else {
            return Ok(());
        };
        match self.change(mirror, &wanted).await {
            Ok(()) => self.copied = wanted,
            Err(error) if has_no_acls(&error) => mirror.notes.warn(UNCHECKED.into()),
            Err(error) => {
                return Err(in_target(error).within("cannot copy the ACLs, which --no-acls leaves out"));
            }
        }
        Ok(())
    }

    /// The ACLs that the target should have. `None` if the source does not show any.
    async fn wanted(
        &mut self,
        mirror: &Mirror,
        selected: &Topics,
        admitted: &Topics,
    ) -> Result<Option<SortedSet<Acl>>> {
        let mut acls = match mirror.source.admin().describe_acls(AclFilter::all()).await {
            Err(error) if has_no_acls(&error) => return Ok(None),
            Err(error) if error.kind() == ErrorKind::Auth => {
                mirror.notes.warn(format!("ACLs are not copied: source: {error}"));
                return Ok(None);
            }
            acls => acls.map_err(in_source)?,
        };
        self.names.extend(admitted.values().map(|it| (it.source.name.clone(), it.target.name.clone())));
        acls.retain(|Acl { name, pattern, resource_type, .. }| match resource_type {
            _ if *pattern != AclPattern::Literal || &**name == "*" => true,
            AclResourceType::Topic if selected.contains_key(name) => self.names.contains_key(name),
            AclResourceType::Topic => mirror.selection.target_of(name).is_some(),
            AclResourceType::Group => mirror.selection.has_group(name),
            _ => true,
        });
        Ok(Some(if mirror.selection.is_whole_cluster() {
            acls.into_iter().collect()
        } else {
            narrow(&self.names, acls)
        }))
    }

    /// Restrictions come first, so that no step grants more than the old or the new state.
    async fn change(&mut self, mirror: &Mirror, wanted: &SortedSet<Acl>) -> Result<(), Error> {
        let admin = mirror.target.admin();
        let current = SortedSet::from_iter(admin.describe_acls(AclFilter::all()).await?);
        let (denials, grants): (Vec<_>, _) =
            wanted.difference(&current).cloned().partition(|it| it.permission == AclPermission::Deny);
        wanted.difference(&current).filter_map(warning).for_each(|it| mirror.notes.warn(it));
        self.added_denials.extend(denials.clone());
        let revoked = Vec::from_iter(
            self.copied.difference(wanted).filter(|it| it.permission == AclPermission::Allow).cloned(),
        );
        let lifted = Vec::from_iter(self.added_denials.difference(wanted).cloned());
        for (new, old) in [(denials, revoked), (grants, lifted)] {
            admin.create_acls(new).await?.into_iter().try_for_each(|(_, result)| result)?;
            admin
                .delete_acls(old.into_iter().map(AclFilter::from))
                .await?
                .into_iter()
                .try_for_each(|(_, result)| result.map(drop))?;
        }
        self.added_denials.retain(|it| wanted.contains(it));
        Ok(())
    }
}

/// Warns if the target lacks ACLs of the source.
pub async fn count_missing_acls(mirror: &Mirror, topics: &Topics) -> Result {
    let Some(wanted) =
        CopiedAcls::default().wanted(mirror, topics, topics).await?.filter(|it| !it.is_empty())
    else {
        return Ok(());
    };
    let current = mirror.target.admin().describe_acls(AclFilter::all()).await;
    match current.map(|it| wanted.difference(&SortedSet::from_iter(it)).count()) {
        Ok(0) => {}
        Ok(count) => mirror.notes.warn(format!("the target lacks {count} of the source's ACLs")),
        Err(error) if has_no_acls(&error) => mirror.notes.warn(UNCHECKED.into()),
        Err(error) => mirror.notes.warn(format!("ACLs are not compared: target: {error}")),
    }
    Ok(())
}

/// Warns of each user that only the source has, if both clusters list their users.
pub async fn name_missing_users(mirror: &Mirror) {
    let Ok(users) = mirror.source.admin().list_users().await else { return };
    let Ok(known) = mirror.target.admin().list_users().await else { return };
    let known = SortedSet::from_iter(known.into_iter().map(|it| it.name));
    for user in users.into_iter().map(|it| it.name).filter(|it| !known.contains(it)) {
        mirror.notes.warn(format!(
            "passwords cannot be copied; run `ottla user add {}` for the target",
            quoted(&user)
        ));
    }
}

/// If only some topics move, or under other names, their ACLs must grant nothing on the target's other topics.
fn narrow(names: &SortedMap<Arc<str>, Arc<str>>, acls: Vec<Acl>) -> SortedSet<Acl> {
    let mut selected = SortedSet::new();
    for acl in acls.iter().filter(|it| it.resource_type == AclResourceType::Topic) {
        let is_wildcard = acl.pattern == AclPattern::Literal && &*acl.name == "*";
        let matches = |name: &str| {
            is_wildcard
                || name == &*acl.name
                || (acl.pattern == AclPattern::Prefixed && name.starts_with(&*acl.name))
        };
        // `*` sorts before every name of a topic.
        for (_, target) in names.range(acl.name.clone()..).take_while(|(name, _)| matches(name)) {
            let mut acl = acl.clone();
            (acl.name, acl.pattern) = (target.clone(), AclPattern::Literal);
            selected.insert(acl);
        }
    }
    let principals = SortedSet::from_iter(selected.iter().map(|it| it.principal.clone()));
    selected.extend(acls.into_iter().filter(|it| {
        matches!(it.resource_type, AclResourceType::Group | AclResourceType::TransactionalId)
            && (principals.contains(&it.principal) || it.permission == AclPermission::Deny)
    }));
    selected
}

/// The warning about an ACL that the target gets.
fn warning(acl: &Acl) -> Option<String> {
    let of_network = || format!("{} may act in only one of the clusters: {OLD_BROKERS}", describe(acl));
    never_matches(acl).or_else(|| is_for_network(acl).then(of_network))
}

fn has_no_acls(error: &Error) -> bool {
    error.code_name() == Some("SECURITY_DISABLED") || error.kind() == ErrorKind::UnsupportedVersion
}

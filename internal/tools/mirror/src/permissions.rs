//! Copies ACLs, and names the users that the target lacks. No broker reveals passwords, so the mirror cannot copy those.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_cli_shared::{
    acl_warnings::{MIRROR_NOTES, OLD_BROKERS, describe, is_for_network, never_matches},
    failure::{Exit, Failure, Result},
    terminal::quoted,
};
use ottla_client::{
    Error, ErrorKind,
    admin::{Acl, AclFilter, AclPattern, AclPermission, AclResourceType},
};

use crate::{
    acl_notes::{self, AclNotes, change_mark, fingerprint},
    mirror::{Mirror, in_source, in_target},
    topic::Topics,
    wider_access::{self, Unnamed, covers, is_wildcard},
};

const UNCHECKED: &str = "the source checks permissions, but the target does not";

/// The result of copying the ACLs. Only `--accept-wider-access` overcomes a refusal.
pub enum Outcome {
    Copied,
    /// The target has all ACLs, except some that would grant more there.
    Withheld(Failure),
    /// No record may be copied, because the target would not protect it.
    Unprotected(Failure),
}

/// The ACLs that a running mirror has copied.
#[derive(Default)]
pub struct CopiedAcls {
    /// The names of all topics so far, with those of their copies. A copy needs its ACLs even if its source is deleted.
    names: BTreeMap<Arc<str>, Arc<str>>,
    /// The wanted ACLs at the last call that had nothing left to do.
    settled: Option<BTreeSet<Acl>>,
    /// The ACLs that the mirror removes when the source does: all copied grants, and the denials that the target did not have before.
    followed: BTreeSet<Acl>,
    /// How the clusters treat resources without ACLs. The mirror asks only once.
    unnamed: Option<Unnamed>,
    /// The number of calls that had something to do.
    pub changes: u64,
}

/// The permissions of the source.
enum SourceAcls {
    Unchecked,
    /// The mirror's user may not see them.
    Hidden,
    Listed(BTreeSet<Acl>),
}

impl CopiedAcls {
    /// Copies the changes since the last call. `admitted` are those of the `selected` topics that have no conflict.
    pub async fn copy(&mut self, mirror: &Mirror, selected: &Topics, admitted: &Topics) -> Result<Outcome> {
        let of_source = match source_acls(mirror).await? {
            SourceAcls::Unchecked => return Ok(Outcome::Copied),
            SourceAcls::Hidden => None,
            SourceAcls::Listed(acls) => Some(acls),
        };
        // The short list of the notes shows whether the target checks permissions.
        let notes = AclFilter { principal: Some(MIRROR_NOTES.into()), ..AclFilter::all() };
        let has_notes = match mirror.target.admin().describe_acls(notes).await {
            Err(error) if has_no_acls(&error) => {
                return Ok(unprotected(mirror, UNCHECKED.into()).unwrap_or(Outcome::Copied));
            }
            Err(error) if error.kind() == ErrorKind::Auth => false,
            notes => !notes.map_err(cannot_copy)?.is_empty(),
        };
        let unnamed = match self.unnamed {
            Some(known) => known,
            None => *self.unnamed.insert(Unnamed::find(mirror).await?),
        };
        if let Some(refusal) = unnamed.wider(mirror).and_then(|it| unprotected(mirror, it)) {
            return Ok(refusal);
        }
        let Some(of_source) = of_source else { return Ok(Outcome::Copied) };
        let wanted = self.wanted(mirror, &of_source, selected, admitted);
        if let Some(refusal) =
            wider_access::ignored_denial(mirror, &wanted).and_then(|it| unprotected(mirror, it))
        {
            return Ok(refusal);
        }
        let is_idle = wanted.is_empty() && self.followed.is_empty() && !has_notes;
        if is_idle || self.settled.as_ref() == Some(&wanted) {
            return Ok(Outcome::Copied);
        }
        self.settled = None;
        self.changes += 1;
        let outcome = self.change(mirror, &of_source, &wanted).await?;
        self.settled = matches!(outcome, Outcome::Copied).then_some(wanted);
        Ok(match outcome {
            Outcome::Withheld(reason) if unnamed.may_be_open_in_target() => Outcome::Unprotected(reason.hint(
                "No records are copied, because the target may let everyone use a topic that then has no ACL.",
            )),
            outcome => outcome,
        })
    }

    /// The ACLs that the target should have.
    fn wanted(
        &mut self,
        mirror: &Mirror,
        of_source: &BTreeSet<Acl>,
        selected: &Topics,
        admitted: &Topics,
    ) -> BTreeSet<Acl> {
        self.names.extend(admitted.values().map(|it| (it.source.name.clone(), it.target.name.clone())));
        let acls = of_source.iter().filter(|acl| match only_topic(acl) {
            Some(name) if selected.contains_key(name) => self.names.contains_key(name),
            _ => is_selected(mirror, acl),
        });
        match mirror.selection.is_whole_cluster() {
            true => acls.cloned().collect(),
            false => narrow(&self.names, acls.cloned().collect()),
        }
    }

    /// Restrictions come first, so that no step grants more than the old or the new state.
    async fn change(
        &mut self,
        mirror: &Mirror,
        of_source: &BTreeSet<Acl>,
        wanted: &BTreeSet<Acl>,
    ) -> Result<Outcome> {
        let admin = mirror.target.admin();
        let current = BTreeSet::from_iter(admin.describe_acls(AclFilter::all()).await.map_err(cannot_copy)?);
        let mut notes = AclNotes::find(&name_of_source(mirror).await?, &current);
        let mut noted = notes.fingerprints();
        let copies = BTreeSet::from_iter(self.names.values().map(|it| &**it));
        // An ACL outside the selection belongs to another mirror, or to a topic that has moved.
        let is_followed = |acl: &Acl| match only_topic(acl) {
            _ if wanted.contains(acl) => true,
            Some(name) if copies.contains(&&**name) => true,
            Some(_) if !mirror.selection.is_whole_cluster() => false,
            _ => is_selected(mirror, acl) && !of_source.contains(acl),
        };
        self.followed
            .extend(current.iter().filter(|it| noted.contains(&fingerprint(it)) && is_followed(it)).cloned());

        let is_denial = |acl: &Acl| acl.permission == AclPermission::Deny;
        let (withdrawn, mut new): (Vec<_>, Vec<_>) = wanted.difference(&current).cloned().partition(|it| {
            !is_denial(it) && noted.contains(&fingerprint(it)) && !noted.contains(&change_mark(it))
        });
        for acl in &withdrawn {
            mirror
                .notes
                .warn(format!("{} was removed in the target, and is not copied again", describe(acl)));
        }
        let mut wider = BTreeMap::new();
        if !mirror.consent.accept_wider_access {
            wider.extend(wider_access::grants(mirror, &new, &copies).await?);
            wider.extend(wider_access::grants_to_removed(&new, &withdrawn, wanted, &current));
        }
        self.followed.extend(withdrawn);
        new.retain(|it| !wider.contains_key(it));
        new.iter().filter_map(warning).for_each(|it| mirror.notes.warn(it));
        self.followed
            .extend(wanted.iter().filter(|it| !is_denial(it) && current.contains(it)).chain(&new).cloned());
        let old = Vec::from_iter(self.followed.difference(wanted).cloned());

        // The notes cover an ACL for as long as it exists, whenever the mirror crashes.
        noted.extend(self.followed.iter().map(fingerprint));
        noted.extend(new.iter().chain(&old).map(change_mark));
        store(mirror, &mut notes, &noted).await?;
        for acl in &old {
            noted.remove(&fingerprint(acl));
        }
        for acl in new.iter().chain(&old).chain(wanted.iter().filter(|it| current.contains(it))) {
            noted.remove(&change_mark(acl));
        }
        let (denials, grants) = new.into_iter().partition(is_denial);
        let (lifted, revoked) = old.into_iter().partition(is_denial);
        for (new, old) in [(denials, revoked), (grants, lifted)] {
            acl_notes::change(&admin, new, old).await.map_err(cannot_copy)?;
        }
        store(mirror, &mut notes, &noted).await?;
        self.followed.retain(|it| wanted.contains(it));

        let Some((acl, reason)) = wider.iter().next() else { return Ok(Outcome::Copied) };
        let others = if wider.len() > 1 { format!(" and {} more", wider.len() - 1) } else { String::new() };
        Ok(Outcome::Withheld(Failure::new(
            Exit::NeedsAttention,
            format!(
                "the mirror leaves out {}{others}, because {reason}. To copy such ACLs, add --accept-wider-access",
                describe(acl)
            ),
        )))
    }
}

/// Warns if the target lacks ACLs of the source. It fails instead while a resting mirror `may_bring` them.
pub async fn count_missing_acls(mirror: &Mirror, topics: &Topics, may_bring: bool) -> Result {
    let SourceAcls::Listed(of_source) = source_acls(mirror).await? else { return Ok(()) };
    let wanted = CopiedAcls::default().wanted(mirror, &of_source, topics, topics);
    if wanted.is_empty() {
        return Ok(());
    }
    let current = mirror.target.admin().describe_acls(AclFilter::all()).await;
    match current.map(|it| wanted.difference(&BTreeSet::from_iter(it)).count()) {
        Ok(0) => {}
        Ok(_) if may_bring => {
            return Err(Failure::new(Exit::NeedsAttention, "the mirror has not copied all ACLs yet"));
        }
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
    let known = BTreeSet::from_iter(known.into_iter().map(|it| it.name));
    for user in users.into_iter().map(|it| it.name).filter(|it| !known.contains(it)) {
        mirror.notes.warn(format!(
            "passwords cannot be copied; run `ottla user add {}` for the target",
            quoted(&user)
        ));
    }
}

async fn source_acls(mirror: &Mirror) -> Result<SourceAcls> {
    match mirror.source.admin().describe_acls(AclFilter::all()).await {
        Ok(acls) => {
            Ok(SourceAcls::Listed(acls.into_iter().filter(|it| it.principal != MIRROR_NOTES).collect()))
        }
        Err(error) if has_no_acls(&error) => Ok(SourceAcls::Unchecked),
        Err(error) if error.kind() == ErrorKind::Auth => {
            mirror.notes.warn(format!("ACLs are not copied: source: {error}"));
            Ok(SourceAcls::Hidden)
        }
        Err(error) => Err(in_source(error)),
    }
}

/// Tells the sources of one target apart. Many clusters have the id of a tutorial, so the renaming counts too.
async fn name_of_source(mirror: &Mirror) -> Result<String> {
    let id = mirror.source.admin().describe_cluster().await.map_err(in_source)?.cluster_id;
    Ok(format!("{} {}", id.unwrap_or_default(), mirror.selection.new_names()))
}

/// A target that refuses the notes may still take the ACLs.
async fn store(mirror: &Mirror, notes: &mut AclNotes, fingerprints: &BTreeSet<u64>) -> Result {
    match notes.store(&mirror.target.admin(), fingerprints).await.map_err(cannot_copy) {
        Err(failure) if failure.exit != Exit::Unreachable => {
            mirror.notes.warn(format!(
                "the target refuses the mirror's notes, so it keeps the ACLs that you remove while the mirror is stopped ({})",
                failure.message
            ));
            Ok(())
        }
        result => result,
    }
}

/// The refusal to copy records, or a warning if the user accepts the reason.
fn unprotected(mirror: &Mirror, reason: String) -> Option<Outcome> {
    if mirror.consent.accept_wider_access {
        mirror.notes.warn(reason);
        return None;
    }
    let hint =
        "Protect the topics in the target as in the source. To copy them anyway, add --accept-wider-access.";
    Some(Outcome::Unprotected(Failure::new(Exit::NeedsAttention, reason).hint(hint)))
}

fn cannot_copy(error: Error) -> Failure {
    in_target(error).within("cannot copy the ACLs, which --no-acls leaves out")
}

/// The name of the topic, if the ACL is for exactly one.
fn only_topic(acl: &Acl) -> Option<&Arc<str>> {
    (acl.resource_type == AclResourceType::Topic && is_for_one(acl)).then_some(&acl.name)
}

fn is_for_one(acl: &Acl) -> bool {
    acl.pattern == AclPattern::Literal && !is_wildcard(acl)
}

/// Only an ACL for one topic or group can lie outside the selection.
fn is_selected(mirror: &Mirror, acl: &Acl) -> bool {
    match acl.resource_type {
        AclResourceType::Topic if is_for_one(acl) => mirror.selection.target_of(&acl.name).is_some(),
        AclResourceType::Group if is_for_one(acl) => mirror.selection.has_group(&acl.name),
        _ => true,
    }
}

/// If only some topics move, or under other names, their ACLs must grant nothing on the target's other topics.
fn narrow(names: &BTreeMap<Arc<str>, Arc<str>>, acls: Vec<Acl>) -> BTreeSet<Acl> {
    let mut selected = BTreeSet::new();
    for acl in acls.iter().filter(|it| it.resource_type == AclResourceType::Topic) {
        // `*` sorts before every name of a topic.
        for (_, target) in names.range(acl.name.clone()..).take_while(|(name, _)| covers(acl, name)) {
            let mut acl = acl.clone();
            acl.name = target.clone();
            acl.pattern = AclPattern::Literal;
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

/// The warning about an ACL that the target gets.
fn warning(acl: &Acl) -> Option<String> {
    let of_network = || format!("{} may act in only one of the clusters: {OLD_BROKERS}", describe(acl));
    never_matches(acl).or_else(|| is_for_network(acl).then(of_network))
}

fn has_no_acls(error: &Error) -> bool {
    error.code_name() == Some("SECURITY_DISABLED") || error.kind() == ErrorKind::UnsupportedVersion
}

//! Finds the cases in which clients could do more in the target than in the source.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use ottla_cli_shared::{
    acl_warnings::{OLD_BROKERS, describe, is_for_network},
    failure::{Exit, Failure, Result},
};
use ottla_client::{
    Admin, Error, ErrorKind,
    admin::{Acl, AclOperation, AclPattern, AclPermission, AclResourceType, ConfigResource},
};

use crate::{
    mirror::{Mirror, in_source, in_target},
    selection::{OF_BROKERS, OWN_GROUP},
};

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// Whether each cluster lets everyone use a resource that no ACL names. `None` if it does not tell.
#[derive(Clone, Copy)]
pub struct Unnamed {
    source: Option<bool>,
    target: Option<bool>,
}

impl Unnamed {
    pub async fn find(mirror: &Mirror) -> Result<Self> {
        Ok(Self {
            source: allows_everyone(&mirror.source.admin()).await.map_err(in_source)?,
            target: allows_everyone(&mirror.target.admin()).await.map_err(in_target)?,
        })
    }

    /// The reason why the target is more open. If it only may be, this prints a warning.
    pub fn wider(self, mirror: &Mirror) -> Option<String> {
        match (self.source, self.target) {
            (Some(false), Some(true)) => return Some(format!("only the target has {ALLOW_EVERYONE}=true")),
            (Some(false), None) | (None, Some(true)) => mirror.notes.warn(format!(
                "the mirror cannot compare {ALLOW_EVERYONE}; if only the target has it, everyone can use the copies without ACLs"
            )),
            _ => {}
        }
        None
    }

    pub fn may_be_open_in_target(self) -> bool {
        self.target != Some(false)
    }
}

/// Kafka lists the setting only if it is set, and hides its value.
async fn allows_everyone(admin: &Admin) -> Result<Option<bool>> {
    let brokers = admin.describe_cluster().await?.brokers;
    let one = Vec::from_iter(brokers.first().map(|it| ConfigResource::Broker(it.id)));
    let described = admin.describe_named_configs(one, &[ALLOW_EVERYONE]).await;
    match described.and_then(|mut all| all.pop().map(|it| it.1).transpose()).map_err(Failure::from) {
        Ok(Some(settings)) => Ok(match settings.get(ALLOW_EVERYONE) {
            Some(setting) => setting.value.as_ref().map(|it| it.eq_ignore_ascii_case("true")),
            None => Some(false),
        }),
        Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
        _ => Ok(None),
    }
}

/// The reason why the target may not enforce one of these denials.
pub fn ignored_denial(mirror: &Mirror, acls: &BTreeSet<Acl>) -> Option<String> {
    let is_ignored = |acl: &&Acl| acl.permission == AclPermission::Deny && is_for_network(acl);
    let acl = acls.iter().find(is_ignored).filter(|_| !mirror.keeps_offsets)?;
    Some(format!("the target may ignore the Deny in {}: {OLD_BROKERS}", describe(acl)))
}

/// Those of the `new` ACLs that allow something to a user who was removed in the target, each with the reason. Such a user has
/// `withdrawn` Allows, and none of the `wanted` ones among the `current` ones. Its name may now belong to someone else.
pub fn grants_to_removed(
    new: &[Acl],
    withdrawn: &[Acl],
    wanted: &BTreeSet<Acl>,
    current: &BTreeSet<Acl>,
) -> Vec<(Acl, String)> {
    let is_grant = |acl: &&Acl| acl.permission == AclPermission::Allow;
    let mut removed = BTreeSet::from_iter(withdrawn.iter().map(|it| &it.principal));
    for acl in wanted.iter().filter(is_grant).filter(|it| current.contains(it)) {
        removed.remove(&&acl.principal);
    }
    let grants = new.iter().filter(is_grant).filter(|it| removed.contains(&&it.principal));
    grants
        .map(|it| (it.clone(), "all copied Allows of this user were removed in the target".into()))
        .collect()
}

/// Those of the `new` ACLs that could grant more in the target, each with the reason. `copies` are the copied topics there.
pub async fn grants(mirror: &Mirror, new: &[Acl], copies: &BTreeSet<&str>) -> Result<Vec<(Acl, String)>> {
    let mut found = Vec::new();
    let mut own = BTreeMap::new();
    for acl in new.iter().filter(|it| it.permission == AclPermission::Allow) {
        if is_for_network(acl) {
            found.push((acl.clone(), format!("the source may ignore it: {OLD_BROKERS}")));
            continue;
        }
        // A user who may alter the cluster can grant itself any topic.
        let is_administrator = acl.resource_type == AclResourceType::Cluster
            && matches!(acl.operation, AclOperation::All | AclOperation::Alter);
        let (kind, noun) = match acl.resource_type {
            AclResourceType::Group => (acl.resource_type, "group"),
            AclResourceType::TransactionalId => (acl.resource_type, "transactional id"),
            kind if kind == AclResourceType::Topic || is_administrator => (AclResourceType::Topic, "topic"),
            _ => continue,
        };
        if let Entry::Vacant(entry) = own.entry(kind) {
            entry.insert(own_names(mirror, kind, copies).await?);
        }
        let names = &own[&kind];
        let covered = match is_administrator || is_wildcard(acl) {
            true => names.iter().next(),
            false => names.range(acl.name.to_string()..).next().filter(|it| covers(acl, it)),
        };
        found.extend(covered.map(|it| (acl.clone(), format!("it covers the target's own {noun} {it:?}"))));
    }
    Ok(found)
}

pub fn is_wildcard(acl: &Acl) -> bool {
    acl.pattern == AclPattern::Literal && &*acl.name == "*"
}

/// Whether an ACL applies to the resource of its type with this name.
pub fn covers(acl: &Acl, name: &str) -> bool {
    is_wildcard(acl)
        || name == &*acl.name
        || (acl.pattern == AclPattern::Prefixed && name.starts_with(&*acl.name))
}

/// The resources of the target that do not come from the source.
async fn own_names(
    mirror: &Mirror,
    kind: AclResourceType,
    copies: &BTreeSet<&str>,
) -> Result<BTreeSet<String>> {
    let mut own = names(&mirror.target.admin(), kind).await.map_err(in_target)?;
    if kind == AclResourceType::Topic {
        own.retain(|name| !copies.contains(&&**name) && !OF_BROKERS.iter().any(|it| name.starts_with(it)));
    } else if !own.is_empty() {
        let of_source = names(&mirror.source.admin(), kind).await.map_err(in_source)?;
        own.retain(|name| name != OWN_GROUP && !of_source.contains(name));
    }
    Ok(own)
}

async fn names(admin: &Admin, kind: AclResourceType) -> Result<BTreeSet<String>, Error> {
    let (names, mut failures) = match kind {
        AclResourceType::Topic => {
            let topics = admin.list_topics().await?;
            return Ok(topics.into_iter().filter(|it| !it.is_internal).map(|it| it.name).collect());
        }
        AclResourceType::Group => {
            let listed = admin.list_groups().await?;
            (listed.groups.into_iter().map(|it| it.id).collect(), listed.failures)
        }
        _ => match admin.list_transactions().await {
            Ok(listed) => (listed.transactions.into_iter().map(|it| it.id).collect(), listed.failures),
            Err(error) => (BTreeSet::new(), vec![(0, error)]),
        },
    };
    // Kafka before 3.0 lists no transactional ids.
    failures.retain(|(_, error)| error.kind() != ErrorKind::UnsupportedVersion);
    failures.pop().map_or(Ok(names), |(_, error)| Err(error))
}

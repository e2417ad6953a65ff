//! `ottla user lock` and `unlock`. A lock is a Deny for each kind of resource. Unlike the removal of ACLs, that also overrules those for all users.

use ottla_client::{
    Admin,
    admin::{Acl, AclFilter, AclOperation, AclPermission, AclResourceType},
};
use ottla_security::{CLUSTER, Flaw, ResourceKind};
use ottla_text::amounts::counted;

use crate::{
    acl::{OPERATIONS, super_users, values_of_brokers},
    failure::{Exit, Failure, Result},
    terminal::{self, Consent},
};

/// `present` are all ACLs of the cluster.
pub(crate) async fn lock(name: &str, present: &[Acl], consent: Consent, admin: &Admin) -> Result {
    if name == "*" {
        return Err(Failure::usage("in a permission, the name * stands for all users"));
    }
    let principal = format!("User:{name}");
    if let Some(flaw) = Flaw::of_principal(&principal) {
        return Err(Failure::usage(format!("no client has this name: {flaw}")));
    }
    if super_users(admin).await?.contains(&principal) {
        return Err(Failure::other(format!("{name} is a super user, so no permission applies to it"))
            .hint("Remove it from super.users, and repeat the command."));
    }
    if values_of_brokers(admin, "allow.everyone.if.no.acl.found").await?.iter().any(|it| it != "false") {
        let why =
            "with allow.everyone.if.no.acl.found, a Deny for all topics would lock out the other users too";
        return Err(Failure::other(why).hint("Give them permissions, and turn that setting off."));
    }
    consent.ask(&format!("Deny {name} everything?"))?;
    let (earlier, missing): (Vec<_>, Vec<_>) = denies(name).into_iter().partition(|it| present.contains(it));
    if missing.is_empty() {
        return Ok(());
    }
    // The end of the lock removes the earlier ones too, so their effect needs other ACLs.
    let acls = Vec::from_iter(earlier.iter().flat_map(for_each_operation).chain(missing));
    Ok(admin.create_acls(acls).await?.into_iter().try_for_each(|(_, it)| it)?)
}

pub(crate) async fn unlock(name: &str, admin: &Admin) -> Result {
    let of_user = AclFilter { principal: Some(format!("User:{name}")), ..AclFilter::all() };
    let present = admin.describe_acls(of_user).await?;
    let denies = denies(name);
    if !denies.iter().all(|it| present.contains(it)) {
        return Err(Failure::new(Exit::NotFound, format!("{name} is not locked"))
            .hint("`ottla acl list` shows any other Deny, and `ottla acl remove` removes it."));
    }
    let count = denies.len();
    let deleted = admin.delete_acls(denies.map(AclFilter::from)).await?;
    deleted.into_iter().try_for_each(|(_, it)| it.map(drop))?;
    let others = present.iter().filter(|it| it.permission == AclPermission::Deny).count() - count;
    if others > 0 {
        terminal::note(&format!(
            "{name} keeps {}. `ottla acl list` shows them.",
            counted(others as u64, "other Deny ACL")
        ));
    }
    Ok(())
}

fn denies(name: &str) -> [Acl; 4] {
    use AclResourceType::{Cluster, Group, Topic, TransactionalId};
    [(Topic, "*"), (Group, "*"), (TransactionalId, "*"), (Cluster, CLUSTER)]
        .map(|(kind, resource)| Acl::deny(format!("User:{name}"), AclOperation::All, kind, resource))
}

/// The ACLs that together have the effect of a Deny for all operations.
fn for_each_operation(all: &Acl) -> impl Iterator<Item = Acl> {
    let of_kind = ResourceKind::from_code(all.resource_type as i8).map_or(&[][..], ResourceKind::operations);
    OPERATIONS
        .into_iter()
        .filter(|(_, operation)| of_kind.iter().any(|it| it.code() == *operation as i8))
        .map(|(_, operation)| Acl::deny(&all.principal, operation, all.resource_type, &*all.name))
}

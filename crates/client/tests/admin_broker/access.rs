//! ACLs, quotas and users.

use ottla_client::admin::{
    Acl, AclFilter, AclOperation, AclPattern, AclResourceType, QuotaChanges, QuotaEntity, QuotaName,
    ScramMechanism, UserChange,
};

use super::*;

#[test]
fn acls_are_created_selected_and_deleted() {
    let AdminSession { admin, name, own, .. } = &AdminSession::new();
    let user = format!("User:{name}");
    let secret = format!("{name}-secret");
    let allow = Acl::allow(&user, AclOperation::Read, AclResourceType::Topic, name).prefixed();
    let deny = Acl::deny(&user, AclOperation::Write, AclResourceType::Topic, &secret).host("127.0.0.1");
    let invalid = Acl::allow(&user, AclOperation::Alter, AclResourceType::Cluster, "wrong");
    let created = run(admin.create_acls([invalid, deny.clone(), allow.clone()]));
    if own.is_none() && created[1].1.is_err() {
        return refused(&created[1].1, ErrorKind::Broker, "SECURITY_DISABLED");
    }
    refused(&created[0].1, ErrorKind::Broker, "INVALID_REQUEST");
    let of_user = AclFilter { principal: Some(user), ..AclFilter::all() };
    let named = AclFilter { name: Some(secret), ..of_user.clone() };
    let applying = AclFilter { pattern: Some(AclPattern::Match), ..named.clone() };
    becomes(vec![allow.clone(), deny.clone()], || run(admin.describe_acls(applying.clone())));
    let found = run(admin.describe_acls(named));
    assert_eq!(one(admin.delete_acls([deny.clone().into()])).unwrap(), found);
    assert_eq!(found, [deny]);
    assert_eq!(one(admin.delete_acls([of_user])).unwrap(), [allow]);
    let unknown = AclFilter { operation: Some(AclOperation::Unknown), ..applying };
    refused(&block_on(admin.delete_acls([unknown])), ErrorKind::Config, "Unknown");
}

#[test]
fn quotas_are_set_and_deleted() {
    let AdminSession { admin, name, .. } = &AdminSession::new();
    let user = QuotaEntity::new().user(name);
    let clients = user.clone().client_id(QuotaName::Default);
    let of_clients = || QuotaChanges::of(clients.clone());
    let write = "producer_byte_rate";
    let read = "consumer_byte_rate";
    let invalid = QuotaChanges::of(user.clone()).set("tea", 1.0);
    let changed =
        run(admin.alter_quotas([of_clients().set(write, 1e6), invalid, of_clients().set(read, 2e6)]));
    changed[0].1.as_ref().unwrap();
    refused(&changed[1].1, ErrorKind::Broker, &format!("user={name}"));
    let quotas = |filter: &QuotaEntity| -> Vec<_> {
        run(admin.describe_quotas(filter.clone())).into_iter().map(|it| (it.entity, it.values)).collect()
    };
    becomes(vec![(clients.clone(), [(write.into(), 1e6), (read.into(), 2e6)].into())], || quotas(&user));
    assert_eq!(quotas(&clients), quotas(&user));
    assert!(quotas(&QuotaEntity::new()).contains(&quotas(&user)[0]));
    one(admin.alter_quotas([of_clients().delete(write).delete(read)])).unwrap();
    becomes(Vec::new(), || quotas(&user));
}

#[test]
fn a_missing_user_is_neither_listed_nor_deleted() {
    let AdminSession { admin, name, .. } = &AdminSession::new();
    assert!(run(admin.list_users()).iter().all(|user| user.name != *name));
    let deleted = one(admin.alter_users([UserChange::delete_password(name, ScramMechanism::Sha256)]));
    refused(&deleted, ErrorKind::Broker, "RESOURCE_NOT_FOUND");
}

#[test]
fn a_user_has_a_password_for_each_mechanism() {
    let AdminSession { admin, name, .. } = &AdminSession::new();
    let both = [(ScramMechanism::Sha256, 4097), (ScramMechanism::Sha512, 4096)];
    let changes = both.map(|(it, iterations)| UserChange::set_password(name, it, "tea", iterations).unwrap());
    assert!(!format!("{changes:?}").contains("salt"));
    run(admin.alter_users(changes)).into_iter().for_each(|(_, set)| set.unwrap());
    let credentials = || -> Vec<_> {
        let user = run(admin.list_users()).into_iter().filter(|user| user.name == *name);
        user.flat_map(|user| user.credentials).map(|it| (it.mechanism.unwrap(), it.iterations)).collect()
    };
    becomes(both.to_vec(), credentials);
    run(admin.alter_users(both.map(|(it, _)| UserChange::delete_password(name, it))));
    becomes(Vec::new(), credentials);
    refused(&UserChange::set_password(name, both[0].0, "tea", 1), ErrorKind::Config, "4096 to 16384");
    refused(&UserChange::set_password(name, both[0].0, "", 4096), ErrorKind::Config, "empty");
}

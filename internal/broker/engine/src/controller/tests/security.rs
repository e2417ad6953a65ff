use ottla_security::{
    Acl, AclFilter, Client, Credential, Mechanism, Operation, Pattern, Permission, ResourceKind,
};
use ottla_storage::{AclRow, SecurityChange, Storage};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};

use super::{broker, restart, start};
use crate::{Broker, SecurityError, UserChange, acl_rows};

const ALICE: Client<'_> = Client { principal: "User:alice", host: "127.0.0.1" };
const STANDARD: (&str, &str) =
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");

#[tokio::test]
async fn permissions_act_at_once_and_after_a_restart() {
    let broker = broker(&[STANDARD]).await;
    let may_read =
        |broker: &Broker| broker.security().allows(ALICE, Operation::Read, ResourceKind::Topic, "a");
    assert!(!may_read(&broker));
    let acl = Acl {
        kind: ResourceKind::Topic,
        pattern: Pattern::Prefixed,
        name: "a".into(),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    broker.controller().add_acls(vec![acl.clone(), acl.clone()]).await.unwrap();
    assert!(may_read(&broker));
    assert!(broker.security().allows_any(ALICE, Operation::Read, ResourceKind::Topic));
    let next = restart(&broker, &[STANDARD]).await;
    assert!(may_read(&next));
    assert_eq!(next.security().acls(&AclFilter::default()), std::slice::from_ref(&acl));
    let removed =
        next.controller().remove_acls(vec![AclFilter::default(), AclFilter::default()]).await.unwrap();
    assert_eq!(removed, [vec![acl.clone()], vec![acl.clone()]]);
    assert!(!may_read(&next));
    let long = Acl { name: "x".repeat(1001), ..acl };
    assert!(matches!(next.controller().add_acls(vec![long]).await, Err(SecurityError::Limit(_))));
}

#[tokio::test]
async fn super_users_may_do_everything() {
    let settings = [STANDARD, ("super.users", "User:root; User:alice")];
    let broker = broker(&settings).await;
    assert!(broker.security().allows(ALICE, Operation::Alter, ResourceKind::Cluster, "kafka-cluster"));
    let bob = Client { principal: "User:bob", ..ALICE };
    assert!(!broker.security().allows(bob, Operation::Alter, ResourceKind::Cluster, "kafka-cluster"));
}

#[tokio::test]
async fn passwords_are_kept_as_keys() {
    let broker = broker(&[]).await;
    let credential = Credential::new(Mechanism::Sha512, "secret", vec![1; 16], 4096);
    broker
        .controller()
        .alter_users(vec![("alice".into(), UserChange::Set(credential.clone()))])
        .await
        .unwrap();
    let next = restart(&broker, &[]).await;
    assert_eq!(next.security().credential("alice", Mechanism::Sha512), credential);
    assert!(next.security().password_credential("alice").has_password("secret"));
    assert!(!next.security().password_credential("bob").has_password("secret"));
    assert_eq!(next.security().users(), [("alice".into(), Mechanism::Sha512, 4096)]);
    next.controller()
        .alter_users(vec![("alice".into(), UserChange::Remove(Mechanism::Sha512))])
        .await
        .unwrap();
    assert_ne!(next.security().credential("alice", Mechanism::Sha512), credential);
}

fn set(name: &str, mechanism: Mechanism) -> (String, UserChange) {
    (name.into(), UserChange::Set(Credential::from_salted(mechanism, b"key", vec![1; 16], 4096)))
}

fn long_acl(number: u32) -> Acl {
    Acl {
        kind: ResourceKind::Topic,
        pattern: Pattern::Literal,
        name: format!("{number:01000}"),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

#[tokio::test]
async fn plain_checks_the_password_that_was_set_last() {
    let mut broker = broker(&[]).await;
    for mechanism in [Mechanism::Sha256, Mechanism::Sha512, Mechanism::Sha256] {
        broker.controller().alter_users(vec![set("alice", mechanism)]).await.unwrap();
        assert_eq!(broker.security().password_credential("alice").mechanism, mechanism);
        broker = restart(&broker, &[]).await;
        assert_eq!(broker.security().password_credential("alice").mechanism, mechanism);
    }
}

#[tokio::test]
async fn unknown_users_keep_their_salts_over_a_restart() {
    let broker = broker(&[]).await;
    let next = restart(&broker, &[]).await;
    let [before, after] = [broker, next].map(|it| it.security().password_credential("nobody").salt);
    assert_eq!(before, after);
}

#[tokio::test]
async fn above_the_limit_only_growth_is_refused() {
    let broker = broker(&[]).await;
    let user = |number: u32| set(&format!("{number:01000}"), Mechanism::Sha256);
    broker.controller().add_acls((0..2000).map(long_acl).collect()).await.unwrap();
    broker.controller().alter_users((0..2000).map(user).collect()).await.unwrap();
    let small = restart(&broker, &[("memory.budget", "32MiB")]).await;
    assert!(matches!(small.controller().add_acls(vec![long_acl(2000)]).await, Err(SecurityError::Limit(_))));
    assert!(matches!(small.controller().alter_users(vec![user(2000)]).await, Err(SecurityError::Limit(_))));
    small
        .controller()
        .alter_users(vec![user(0), (user(1).0, UserChange::Remove(Mechanism::Sha256))])
        .await
        .unwrap();
    assert!(matches!(
        small.controller().remove_acls(vec![AclFilter::default(); 2]).await,
        Err(SecurityError::Limit(_))
    ));
    assert_eq!(small.controller().remove_acls(vec![AclFilter::default()]).await.unwrap()[0].len(), 2000);
    small.controller().add_acls(vec![long_acl(2000)]).await.unwrap();
}

#[tokio::test]
async fn an_invalid_row_is_named() {
    let storage = MemoryStorage::new(MemoryOptions::default());
    let row = AclRow { operation: "REED".into(), ..acl_rows::of(&long_acl(0)).next().unwrap() };
    storage.security().change_security(vec![SecurityChange::AddAcl(row)]).await.unwrap();
    let loaded = start(storage, &[]).await;
    let error = loaded.err().unwrap().to_string();
    assert!(error.contains("table acls") && error.contains("REED"), "{error}");
}

#[tokio::test]
async fn empty_changes_wait_for_nothing() {
    let broker = broker(&[]).await;
    let _turn = broker.controller().changing.lock().await;
    broker.controller().add_acls(Vec::new()).await.unwrap();
    broker.controller().remove_acls(Vec::new()).await.unwrap();
    broker.controller().alter_users(Vec::new()).await.unwrap();
    broker.controller().alter_quotas(Vec::new()).await.unwrap();
}

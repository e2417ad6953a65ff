//! A restored database does not bring back access that was revoked after its backup.

use ottla_storage::{
    ADMIN_NOTE, AccessMark, AclRow, IfMarked, NOTE_SETTING, SESSIONS_NOTE,
    SecurityChange::{self, AddAcl, RemoveAcl, SetUser},
    SecurityStore, SettingStore, Storage, UserRow, note_owner,
};
use ottla_storage_cluster::JoinError;
use ottla_storage_sim::SimCluster;
use tokio::time::sleep;

use super::broker::{Broker, cluster, options, seconds};

const KEY: &[u8] = b"follows from the password";

fn user(name: &str, salt: u8) -> UserRow {
    UserRow {
        name: name.into(),
        mechanism: "SCRAM-SHA-256".into(),
        salt: vec![salt],
        iterations: 4096,
        stored_key: KEY.into(),
        server_key: KEY.into(),
    }
}

fn acl(user: &str, permission: &str) -> AclRow {
    AclRow {
        resource_type: "TOPIC".into(),
        pattern_type: "LITERAL".into(),
        resource_name: "orders".into(),
        principal: format!("User:{user}"),
        host: "*".into(),
        operation: "READ".into(),
        permission: permission.into(),
    }
}

/// A simulated backup shares the store of users, so a test also calls this to restore them.
async fn change(cluster: &SimCluster, changes: Vec<SecurityChange>) {
    cluster.stores().change_security(changes).await.unwrap();
}

async fn users(cluster: &SimCluster) -> Vec<String> {
    cluster.stores().load_security().await.unwrap().users.into_iter().map(|it| it.name).collect()
}

#[tokio::test(start_paused = true)]
async fn a_dump_keeps_later_revocations() {
    let (cluster, topic) = cluster(1).await;
    let original = Broker::start(&cluster, &topic, options(1)).await;
    let mut dumped = Vec::from(["admin", "gone", "kept"].map(|name| SetUser(user(name, 1))));
    dumped.extend(["gone", "kept"].map(|name| AddAcl(acl(name, "ALLOW"))));
    change(&cluster, dumped.clone()).await;
    let dump = cluster.dump();
    let revocations = vec![
        user("gone", 1).removal(),
        SetUser(user("admin", 2)),
        RemoveAcl(acl("gone", "ALLOW")),
        AddAcl(acl("locked", "DENY")),
    ];
    change(&cluster, revocations).await;
    let secured = AccessMark::Secured { config: String::new() };
    cluster.stores().mark_access(secured.clone(), IfMarked::Replace).await.unwrap();
    original.storage.back_up_access().await.unwrap();
    original.host.kill();
    assert!(!cluster.object("access").unwrap().windows(KEY.len()).any(|it| it == KEY));

    cluster.restore(dump);
    dumped.push(RemoveAcl(acl("locked", "DENY")));
    change(&cluster, dumped).await;
    let stores = cluster.stores();
    stores.mark_access(AccessMark::Open, IfMarked::Replace).await.unwrap();
    let restored = Broker::start(&cluster, &topic, options(1)).await;
    assert_eq!(users(&cluster).await, ["kept"]);
    assert_eq!(stores.load_security().await.unwrap().acls, [acl("kept", "ALLOW"), acl("locked", "DENY")]);
    assert_eq!(stores.access_mark().await.unwrap(), Some(secured));
    let notes = stores.load_settings().await.unwrap();
    assert_eq!(notes[&note_owner(SESSIONS_NOTE)][NOTE_SETTING], r#"["gone"]"#);
    assert_eq!(notes[&note_owner(ADMIN_NOTE)][NOTE_SETTING], "true");

    // The database is now newer than the object, so a user that the object lacks stays.
    restored.host.kill();
    change(&cluster, vec![SetUser(user("new", 1))]).await;
    let _restarted = Broker::start(&cluster, &topic, options(1)).await;
    assert_eq!(users(&cluster).await, ["kept", "new"]);
}

#[tokio::test(start_paused = true)]
async fn a_revocation_during_an_outage_is_reported_and_reaches_the_bucket_later() {
    let (cluster, topic) = cluster(1).await;
    let original = Broker::start(&cluster, &topic, options(1)).await;
    change(&cluster, vec![SetUser(user("gone", 1))]).await;
    original.storage.back_up_access().await.unwrap();
    let dump = cluster.dump();
    original.host.set_reaches_bucket(false);
    change(&cluster, vec![user("gone", 1).removal()]).await;
    original.storage.back_up_access().await.unwrap_err();
    sleep(seconds(200)).await;
    original.host.set_reaches_bucket(true);
    sleep(seconds(200)).await;
    original.storage.close().await.unwrap();

    let moved = cluster.with_database(dump);
    change(&moved, vec![SetUser(user("gone", 1))]).await;
    let permitted = super::copies::permission(&moved, options(1)).await;
    assert_eq!(users(&moved).await, ["gone"]);
    let _restored = Broker::start(&moved, &topic, permitted).await;
    assert!(users(&moved).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_damaged_list_stops_each_takeover_until_it_is_deleted() {
    let (cluster, topic) = cluster(1).await;
    let original = Broker::start(&cluster, &topic, options(1)).await;
    let dump = cluster.dump();
    original.storage.back_up_access().await.unwrap();
    original.storage.close().await.unwrap();
    let intact = cluster.object("access").unwrap();
    cluster.restore(dump);
    for length in [10, intact.len() - 1] {
        cluster.replace_object("access", Some(intact.slice(..length)));
        let refused = cluster.open(options(1).node).await;
        assert!(matches!(refused, Err(JoinError::UnreadableAccess(_))), "{refused:?}");
    }
    cluster.replace_object("access", None);
    Broker::start(&cluster, &topic, options(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_a_bucket_keeps_no_list() {
    let (cluster, topic) = cluster(1).await;
    let cluster = cluster.without_bucket();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    change(&cluster, vec![SetUser(user("ann", 1))]).await;
    broker.storage.back_up_access().await.unwrap();
    sleep(seconds(10)).await;
    assert_eq!(cluster.object("access"), None);
}

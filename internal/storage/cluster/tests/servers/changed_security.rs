//! Brokers read only the users, permissions and quotas that have changed.

use ottla_storage::{AclRow, QuotaEntity, QuotaRow, SecurityChange, SecurityStore, UserRow};

use super::{
    counting::CountingServer,
    site::{Member, Site},
};

fn acl(number: u32) -> AclRow {
    AclRow {
        resource_type: "TOPIC".into(),
        pattern_type: "LITERAL".into(),
        resource_name: format!("topic-{number}"),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: "READ".into(),
        permission: "ALLOW".into(),
    }
}

fn password(mechanism: &str) -> SecurityChange {
    let name = "alice".into();
    let mechanism = mechanism.into();
    SecurityChange::SetUser(UserRow {
        name,
        mechanism,
        salt: vec![1],
        iterations: 1,
        stored_key: vec![2],
        server_key: vec![3],
    })
}

async fn version(member: &Member) -> u64 {
    member.meta.versions().await.unwrap().security
}

async fn changes_since(member: &Member, seen: u64) -> Option<Vec<String>> {
    let changes = member.stores.security_changes(seen).await.unwrap()?;
    Some(changes.iter().map(|it| format!("{it:?}")).collect())
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn fifty_new_acls_beside_5000_are_fifty_rows() {
    let server = CountingServer::start();
    let writer = Member::join(&server.url, 1).await;
    let reader = Member::join(&server.url, 2).await;
    writer.stores.change_security((0..5000).map(acl).map(SecurityChange::AddAcl).collect()).await.unwrap();
    let mut rows = 0;
    let mut pages = 0;
    for change in (5000..5050).map(acl).map(SecurityChange::AddAcl) {
        let seen = version(&reader).await;
        let expected = vec![format!("{change:?}")];
        writer.stores.change_security(vec![change]).await.unwrap();
        let counts =
            server.count(async { assert_eq!(changes_since(&reader, seen).await, Some(expected)) }).await;
        rows += counts.rows;
        pages += counts.pages;
    }
    println!("{rows} rows, {pages} pages");
    assert!(rows == 50 && pages < 50 * 20);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_broker_gets_the_last_change_of_each_key() {
    let member = Site::new().join(1).await;
    let entity = QuotaEntity { user: Some(None), ..QuotaEntity::default() };
    let quota = |name: &str| {
        SecurityChange::SetQuota(QuotaRow { entity: entity.clone(), name: name.into(), value: 1.0 })
    };
    let first = vec![password("a"), password("b"), password("c"), SecurityChange::AddAcl(acl(1)), quota("x")];
    member.stores.change_security(first).await.unwrap();
    let last = vec![
        password("b"),
        password("a"),
        SecurityChange::RemoveUser { name: "alice".into(), mechanism: "c".into() },
        SecurityChange::RemoveAcl(acl(1)),
        SecurityChange::AddAcl(acl(2)),
        SecurityChange::RemoveQuota { entity: entity.clone(), name: "x".into() },
        quota("y"),
    ];
    let expected = Vec::from_iter(last.iter().map(|it| format!("{it:?}")));
    member.stores.change_security(last).await.unwrap();
    let found = changes_since(&member, 0).await.unwrap();
    assert_eq!(found[..2], expected[..2], "passwords keep their order");
    assert!(found.len() == expected.len() && expected.iter().all(|it| found.contains(it)), "{found:?}");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_broker_reads_everything_if_a_change_is_not_listed() {
    let site = Site::new();
    let member = site.join(1).await;
    let observer = site.observer().await;
    let add = async |number| {
        member.stores.change_security(vec![SecurityChange::AddAcl(acl(number))]).await.unwrap()
    };
    add(1).await;
    // A broker of 0.6.0 that has joined before the list existed removes a permission in this way.
    observer.sql("UPDATE counter SET value = value + 1 WHERE name = 'security'; DELETE FROM acl").await;
    assert_eq!(changes_since(&member, 0).await, None);
    add(2).await;
    assert_eq!((changes_since(&member, 0).await, changes_since(&member, 1).await), (None, None));
    assert_eq!(changes_since(&member, 2).await.unwrap().len(), 1);
    for number in 3..259 {
        add(number).await;
    }
    assert_eq!(changes_since(&member, 2).await, None);
    assert_eq!(changes_since(&member, 3).await.unwrap().len(), 256);
}

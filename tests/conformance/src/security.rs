//! The requirements for a store of users, permissions and quotas.

use ottla_storage::{
    AccessMark, AclRow, IfMarked, QuotaEntity, QuotaRow, SecurityChange, SecurityRows, SecurityStore, UserRow,
};

fn user(name: &str, mechanism: &str, iterations: u32) -> UserRow {
    UserRow {
        name: name.into(),
        mechanism: mechanism.into(),
        salt: vec![0, 255],
        iterations,
        stored_key: vec![1; 32],
        server_key: vec![2; 32],
    }
}

fn acl(resource_name: &str, permission: &str) -> AclRow {
    AclRow {
        resource_type: "TOPIC".into(),
        pattern_type: "LITERAL".into(),
        resource_name: resource_name.into(),
        principal: "User:\u{1F9A6} '\n".into(),
        host: "*".into(),
        operation: "READ".into(),
        permission: permission.into(),
    }
}

/// Checks an empty store.
///
/// # Panics
/// If the store violates a requirement.
pub async fn security(store: &dyn SecurityStore) {
    use SecurityChange::{AddAcl, RemoveAcl, RemoveQuota, RemoveUser, SetQuota, SetUser};
    assert_eq!(store.load_security().await.unwrap(), SecurityRows::default(), "a new store is empty");
    let named = |name: &str| Some(Some(name.to_owned()));
    let entities = [
        QuotaEntity { user: named("*"), ..QuotaEntity::default() },
        QuotaEntity { user: Some(None), ..QuotaEntity::default() },
        QuotaEntity { user: named("a"), client_id: Some(None), ip: None },
        QuotaEntity { ip: named("127.0.0.1"), ..QuotaEntity::default() },
    ];
    let quota = |entity: &QuotaEntity, value| QuotaRow { entity: entity.clone(), name: "q".into(), value };
    let mut changes = vec![
        SetUser(user("a", "SCRAM-SHA-512", 1)),
        SetUser(user("a", "SCRAM-SHA-256", 1)),
        SetUser(user("a", "SCRAM-SHA-256", 2)),
        SetUser(user("b", "SCRAM-SHA-256", 3)),
        RemoveUser { name: "a".into(), mechanism: "SCRAM-SHA-512".into() },
        AddAcl(acl("b", "ALLOW")),
        AddAcl(acl("a", "DENY")),
        AddAcl(acl("a", "DENY")),
        AddAcl(acl("a", "ALLOW")),
        RemoveAcl(acl("a", "ALLOW")),
        RemoveQuota { entity: entities[0].clone(), name: "none".into() },
    ];
    changes.extend(entities.iter().flat_map(|entity| [1.0, 2.5].map(|value| SetQuota(quota(entity, value)))));
    store.change_security(changes).await.unwrap();
    let remove = RemoveQuota { entity: entities[1].clone(), name: "q".into() };
    store.change_security(vec![remove]).await.unwrap();

    let rows = store.load_security().await.unwrap();
    assert_eq!(rows.users, [user("a", "SCRAM-SHA-256", 2), user("b", "SCRAM-SHA-256", 3)]);
    assert_eq!(rows.acls, [acl("a", "DENY"), acl("b", "ALLOW")]);
    assert_eq!(rows.quotas.len(), 3);
    for entity in [&entities[0], &entities[2], &entities[3]] {
        assert!(rows.quotas.contains(&quota(entity, 2.5)), "{entity:?}");
    }

    for order in [["SCRAM-SHA-256", "SCRAM-SHA-512"], ["SCRAM-SHA-512", "SCRAM-SHA-256"]] {
        let users = order.map(|mechanism| user("a", mechanism, 1));
        store.change_security(users.clone().map(SetUser).into()).await.unwrap();
        assert_eq!(store.load_security().await.unwrap().users[..2], users);
    }
    for proposed in [1, 2] {
        assert_eq!(store.decoy_secret(vec![proposed]).await.unwrap(), [1]);
    }
}

/// Checks the mark of a new store.
pub async fn access_mark(store: &dyn SecurityStore) {
    assert_eq!(store.access_mark().await.unwrap(), None);
    let open = AccessMark::Open;
    let secured = AccessMark::Secured { config: "/a b.toml".into() };
    for (mark, if_marked, expected) in [
        (&open, IfMarked::Keep, &open),
        (&secured, IfMarked::Replace, &secured),
        (&open, IfMarked::Keep, &secured),
    ] {
        store.mark_access(mark.clone(), if_marked).await.unwrap();
        assert_eq!(store.access_mark().await.unwrap().as_ref(), Some(expected));
    }
}

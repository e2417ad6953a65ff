//! Going back in time returns no access that was revoked later.

use std::sync::Arc;

use ottla_simulator::simulate;
use ottla_storage::{
    AccessMark, AclRow, IfMarked, NOTE_SETTING, REMOVALS_NOTE, SESSIONS_NOTE,
    SecurityChange::{self, AddAcl, RemoveAcl, RemoveUser, SetUser},
    Storage, UserRow, note_owner,
};
use ottla_storage_bucket::{
    cuts::{Chain, Target},
    restore::{self, RestoreOptions},
};

use super::{apart, check_directory, scene::machine, take_over};
use crate::harness::{Machine, Store, block_on, pass_seconds};

const SHA_256: &str = "SCRAM-SHA-256";

fn password(name: &str, mechanism: &str, key: u8) -> SecurityChange {
    let name = name.into();
    let mechanism = mechanism.into();
    SetUser(UserRow {
        name,
        mechanism,
        salt: vec![1],
        iterations: 4096,
        stored_key: vec![key],
        server_key: vec![key],
    })
}

fn removal(name: &str) -> SecurityChange {
    RemoveUser { name: name.into(), mechanism: SHA_256.into() }
}

fn acl(permission: &str, user: &str, topic: &str) -> AclRow {
    AclRow {
        resource_type: "TOPIC".into(),
        pattern_type: "LITERAL".into(),
        resource_name: topic.into(),
        principal: format!("User:{user}"),
        host: "*".into(),
        operation: "READ".into(),
        permission: permission.into(),
    }
}

/// Makes a restore point with these changes.
fn commit(machine: &Machine, store: &Store, changes: Vec<SecurityChange>) -> Target {
    pass_seconds(1);
    block_on(store.storage.security().change_security(changes)).unwrap();
    store.cut();
    Target::At(Chain::find(&machine.other().bucket(), Target::Newest).unwrap().last().time)
}

/// The passwords, and the ACLs of topics.
fn access(store: &Store) -> [String; 2] {
    let rows = block_on(store.storage.security().load_security()).unwrap();
    let users =
        rows.users.iter().map(|it| format!("{} {}:{}", it.name, &it.mechanism[10..], it.stored_key[0]));
    let acls = rows.acls.iter().filter(|it| it.resource_type == "TOPIC");
    let acls = acls.map(|it| format!("{} {} {}", it.resource_name, it.permission, it.principal));
    [Vec::from_iter(users).join(", "), Vec::from_iter(acls).join(", ")]
}

fn check_both_ways(original: &Machine, target: Target, expected: [&str; 2]) {
    let options = RestoreOptions { target, super_users: vec!["root".into()], ..RestoreOptions::default() };
    let new = apart(original);
    restore::copy_to(&new.environment(), new.path(), &new.bucket(), &options).unwrap();
    check_directory(&new);
    assert_eq!(access(&new.open_without_bucket()), expected, "a copy");
    let new = new.other();
    restore::take_over(&new.environment(), new.path(), &new.options, &new.bucket(), &options).unwrap();
    assert_eq!(access(&new.open()), expected, "a takeover");
}

#[test]
fn later_removals_denies_and_passwords_apply_and_later_grants_do_not() {
    simulate(1, |seed| {
        let original = machine(seed);
        let store = original.open();
        let users = ["changed", "kept", "moved", "removed"].map(|name| password(name, SHA_256, 1));
        let lost = acl("ALLOW", "removed", "t");
        let last = acl("ALLOW", "kept", "u");
        let lifted = acl("DENY", "moved", "t");
        let acls = [&acl("ALLOW", "kept", "t"), &lost, &last, &lifted].map(|it| AddAcl(it.clone()));
        let target = commit(&original, &store, [users, acls].concat());
        let users = [
            password("changed", SHA_256, 2),
            removal("moved"),
            password("moved", "SCRAM-SHA-512", 2),
            removal("removed"),
        ];
        commit(&original, &store, [&users[..], &[lost, last, lifted].map(RemoveAcl)].concat());
        pass_seconds(20);
        store.base();
        let acls = [acl("ALLOW", "later", "u"), acl("DENY", "changed", "*")].map(AddAcl);
        commit(&original, &store, [&acls[..], &[password("later", SHA_256, 1)]].concat());
        let acls = "* DENY User:changed, t ALLOW User:kept, t DENY User:moved, u DENY User:nobody";
        check_both_ways(&original, target, ["changed 256:2, kept 256:1, moved 512:2", acls]);
    });
}

#[test]
fn a_reused_name_loses_its_sessions_and_the_first_admin_stays() {
    simulate(1, |seed| {
        let original = machine(seed);
        let store = original.open();
        let note_removals = |text: &str| {
            let note = [(NOTE_SETTING.into(), text.into())].into();
            block_on(store.storage.settings().replace_settings(note_owner(REMOVALS_NOTE), note, 0)).unwrap();
        };
        note_removals(r#"{"count":1,"users":["changed"]}"#);
        let target =
            commit(&original, &store, ["changed", "reused"].map(|it| password(it, SHA_256, 1)).into());
        note_removals(r#"{"count":2,"users":["changed","reused"]}"#);
        commit(&original, &store, ["admin", "changed", "reused"].map(|it| password(it, SHA_256, 2)).into());
        let new = original.other();
        take_over(&new, target, None).unwrap();
        let restored = new.open();
        assert_eq!(access(&restored), ["admin 256:2, changed 256:2, reused 256:2", ""]);
        let notes = block_on(restored.storage.settings().load_settings()).unwrap();
        assert_eq!(notes[&note_owner(SESSIONS_NOTE)][NOTE_SETTING], r#"["reused"]"#);
    });
}

#[test]
fn unreadable_later_changes_deny_everything() {
    for is_missing in [false, true] {
        simulate(1, |seed| {
            let original = machine(seed);
            let store = original.open();
            let users = ["admin", "known", "root", "unknown"].map(|name| password(name, SHA_256, 1));
            let target = commit(&original, &store, users.into());
            let readable = commit(&original, &store, vec![removal("known")]);
            commit(&original, &store, vec![removal("unknown")]);
            let head = original.sim.keys().into_iter().rfind(|key| key.starts_with("cuts/")).unwrap();
            commit(&original, &store, vec![password("later", SHA_256, 1)]);
            if is_missing {
                original.sim.replace_object(&head, None);
            } else {
                original.sim.damage(&head);
            }
            for target in [target, readable] {
                check_both_ways(&original, target, ["unknown 256:1", "* DENY User:*"]);
            }
        });
    }
}

#[test]
fn a_takeover_gets_a_later_mark_and_a_removal_during_its_download() {
    simulate(1, |seed| {
        let original = machine(seed);
        let mark = AccessMark::Secured { config: "ottla.toml".into() };
        let store = Arc::new(original.open());
        let new = original.other();
        let target = commit(&original, &store, vec![password("ann", SHA_256, 1)]);
        pass_seconds(1);
        block_on(store.storage.security().mark_access(mark.clone(), IfMarked::Replace)).unwrap();
        store.cut();
        let expected = mark.clone();
        let remove = move |found: Option<&AccessMark>| {
            assert_eq!(found, Some(&expected));
            block_on(store.storage.security().change_security(vec![removal("ann")])).unwrap();
            store.copier().cut_now().map(drop)
        };
        take_over(&new, target, Some(Arc::new(remove))).unwrap();
        let restored = new.open();
        assert_eq!(access(&restored), ["", ""]);
        let notes = block_on(restored.storage.settings().load_settings()).unwrap();
        assert_eq!(notes[&note_owner(SESSIONS_NOTE)][NOTE_SETTING], r#"["ann"]"#);
        assert_eq!(block_on(restored.storage.security().access_mark()).unwrap(), Some(mark));
    });
}

//! Takes access away in a database that is older than the object [`access`](super::access).

use std::collections::BTreeSet;

use ottla_storage::{
    ADMIN, ADMIN_NOTE, AccessMark, IfMarked, NOTE_SETTING, SESSIONS_NOTE, SecurityChange, SecurityRows,
    StateStoreError, StoredSettings, note_owner,
};

use crate::{
    format::access::{AccessBody, PasswordId},
    meta::Meta,
    options::StateStores,
};

/// The most users that a warning names.
const NAMES_MAX: usize = 20;

/// Removes the passwords and Allows of `earlier` that `later` lacks, and adds the later Denies. It grants nothing, and can be repeated.
pub(super) async fn apply(
    stores: &dyn StateStores,
    meta: &dyn Meta,
    earlier: &SecurityRows,
    later: AccessBody,
) -> Result<(), StateStoreError> {
    let valid = BTreeSet::from_iter(&later.passwords);
    let kept_users = BTreeSet::from_iter(later.passwords.iter().map(|it| it.user.as_str()));
    let revoked = Vec::from_iter(earlier.users.iter().filter(|it| !valid.contains(&PasswordId::of(it))));
    let (changed, removed): (BTreeSet<&str>, BTreeSet<&str>) =
        revoked.iter().map(|it| it.name.as_str()).partition(|name| kept_users.contains(name));
    // The notes come first, because a repetition no longer finds the users.
    if changed.contains(ADMIN) || removed.contains(ADMIN) {
        update_note(stores, meta, ADMIN_NOTE, |_| "true".into()).await?;
    }
    if !removed.is_empty() {
        update_note(stores, meta, SESSIONS_NOTE, |list| with_names(list, &removed)).await?;
    }
    if let Some(mark @ AccessMark::Secured { .. }) = later.mark {
        stores.mark_access(mark, IfMarked::Replace).await?;
    }
    let mut changes = SecurityChange::keeping_acl_revocations(&earlier.acls, &later.acls);
    changes.extend(revoked.iter().map(|it| it.removal()));
    if !changes.is_empty() {
        stores.change_security(changes).await?;
    }
    warn("these users stay removed", &removed);
    warn(
        "these users lose a password that was changed later, so set it again with `ottla user add`",
        &changed,
    );
    Ok(())
}

async fn update_note(
    stores: &dyn StateStores,
    meta: &dyn Meta,
    name: &str,
    update: impl Fn(Option<&str>) -> String,
) -> Result<(), StateStoreError> {
    loop {
        let seen = meta.versions().await?.settings;
        let mut note: StoredSettings =
            stores.load_settings().await?.remove(&note_owner(name)).unwrap_or_default();
        let text = update(note.get(NOTE_SETTING).map(String::as_str));
        note.insert(NOTE_SETTING.into(), text);
        if stores.replace_settings(note_owner(name), note, seen).await? {
            return Ok(());
        }
    }
}

/// Appends names to a JSON array.
fn with_names(list: Option<&str>, names: &BTreeSet<&str>) -> String {
    let escape = |it: char| match it {
        '"' | '\\' | '\0'..='\x1f' => format!("\\u{:04x}", u32::from(it)),
        _ => it.to_string(),
    };
    let stored = list.and_then(|it| it.strip_prefix('[')?.strip_suffix(']')).filter(|it| !it.is_empty());
    let added = names.iter().map(|name| format!("\"{}\"", String::from_iter(name.chars().map(escape))));
    format!("[{}]", Vec::from_iter(stored.map(String::from).into_iter().chain(added)).join(","))
}

fn warn(what: &str, users: &BTreeSet<&str>) {
    if !users.is_empty() {
        let names = Vec::from_iter(users.iter().copied().take(NAMES_MAX)).join(", ");
        let more = if users.len() > NAMES_MAX { " and others" } else { "" };
        // No condition: nothing has failed, and `database-restored` reports the restore.
        tracing::warn!("the database is older than the bucket's list of users, and {what}: {names}{more}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_appended_as_json() {
        let names = BTreeSet::from(["a\"\\\n", "é"]);
        let added = "\"a\\u0022\\u005c\\u000a\",\"é\"";
        assert_eq!(with_names(None, &names), format!("[{added}]"));
        assert_eq!(with_names(Some("[]"), &names), format!("[{added}]"));
        assert_eq!(with_names(Some(r#"["x"]"#), &names), format!(r#"["x",{added}]"#));
    }
}

//! The requirements for a store of settings.

use std::collections::BTreeMap;

use ottla_storage::{SettingStore, SettingsOwner};

/// Checks an empty store.
///
/// # Panics
/// If the store violates a requirement.
pub async fn settings(store: &dyn SettingStore) {
    assert_eq!(store.load_settings().await.unwrap(), BTreeMap::new(), "a new store is empty");
    let owners = [
        SettingsOwner::AllBrokers,
        SettingsOwner::ThisBroker,
        SettingsOwner::Group("0".into()),
        SettingsOwner::Group("\u{1F9A6} '\n".into()),
        SettingsOwner::ClientMetrics("0".into()),
    ];
    let mut expected = BTreeMap::new();
    for (number, owner) in owners.into_iter().enumerate() {
        let settings = BTreeMap::from([
            ("number".to_owned(), number.to_string()),
            ("odd".to_owned(), "\u{1F9A6} '\n".into()),
        ]);
        assert!(store.replace_settings(owner.clone(), settings.clone(), u64::MAX).await.unwrap());
        expected.insert(owner, settings);
    }
    assert_eq!(store.load_settings().await.unwrap(), expected);

    let replaced = BTreeMap::from([("other".to_owned(), String::new())]);
    assert!(store.replace_settings(SettingsOwner::ThisBroker, replaced.clone(), u64::MAX).await.unwrap());
    expected.insert(SettingsOwner::ThisBroker, replaced);
    assert!(store.replace_settings(SettingsOwner::AllBrokers, BTreeMap::new(), u64::MAX).await.unwrap());
    expected.remove(&SettingsOwner::AllBrokers);
    assert_eq!(store.load_settings().await.unwrap(), expected);
}

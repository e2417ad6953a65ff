//! Creates the user `admin` when a broker starts with a password for it, so that a container has a first user. That happens
//! once for each data set, so that a removed `admin` stays removed.

use std::sync::Arc;

use ottla_engine::{
    ADMIN, ADMIN_PASSWORD, Broker, SecurityError, UserChange, credentials, has_had_admin, note_admin,
    rules::Mechanism,
};
use ottla_storage::StateStoreError;

/// Completes the removals of `ottla user remove --data`, and then creates `admin` if that is due.
///
/// # Errors
/// If the broker cannot store a change.
pub async fn prepare_users(broker: &Arc<Broker>, password: Option<&str>) -> Result<(), SecurityError> {
    unless_disk_full(broker.controller().finish_offline_removals().await)?;
    if Mechanism::ALL.into_iter().any(|mechanism| broker.security().has_password(ADMIN, mechanism)) {
        if password.is_some_and(|it| !broker.security().password_credential(ADMIN).has_password(it)) {
            // No condition: this is normal after a change of the password.
            tracing::warn!(
                "{ADMIN} keeps its stored password, which differs from {ADMIN_PASSWORD}; `ottla user add {ADMIN}` changes it"
            );
        }
    } else {
        let Some(password) = password else { return Ok(()) };
        if has_had_admin(broker.env()).await? {
            tracing::info!(
                "{ADMIN} was removed, so {ADMIN_PASSWORD} does not create it; `ottla user add {ADMIN} --data DIR` adds it again"
            );
            return Ok(());
        }
        let credentials = credentials(password, broker.random().as_ref());
        let changes = credentials.into_iter().map(|it| (ADMIN.into(), UserChange::Set(it))).collect();
        broker.controller().alter_users(changes).await?;
        tracing::info!("created the user {ADMIN}");
    }
    unless_disk_full(note_admin(broker.env()).await.map_err(SecurityError::from))
}

/// The broker must start on a full disk. That has its own condition, and the next start tries again.
fn unless_disk_full(outcome: Result<(), SecurityError>) -> Result<(), SecurityError> {
    match outcome {
        Err(SecurityError::Store(StateStoreError::DiskFull)) => Ok(()),
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use ottla_engine::settings::BrokerSettings;
    use ottla_storage::{ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};

    use super::*;

    async fn start() -> Arc<Broker> {
        let storage = MemoryStorage::new(MemoryOptions::default());
        let clock = Arc::new(ManualClock::default());
        let random = Arc::new(SeededRandom::new(1));
        Arc::new(Broker::start(Arc::new(storage), BrokerSettings::default(), clock, random).await.unwrap())
    }

    #[tokio::test]
    async fn the_first_password_stays() {
        let broker = start().await;
        prepare_users(&broker, Some("first")).await.unwrap();
        prepare_users(&broker, Some("second")).await.unwrap();
        assert_eq!(broker.security().users(), Mechanism::ALL.map(|it| (String::from("admin"), it, 4096)));
        assert!(
            Mechanism::ALL.iter().all(|it| broker.security().credential("admin", *it).has_password("first"))
        );
    }

    #[tokio::test]
    async fn an_admin_of_an_older_release_stays_removed_after_kafkas_request() {
        let broker = start().await;
        let stored =
            credentials("old", broker.random().as_ref()).map(|it| (ADMIN.into(), UserChange::Set(it)));
        broker.controller().alter_users(stored.into()).await.unwrap();
        prepare_users(&broker, None).await.unwrap();
        let removal = Mechanism::ALL.map(|it| (ADMIN.into(), UserChange::Remove(it)));
        broker.controller().alter_users(removal.into()).await.unwrap();
        prepare_users(&broker, Some("first")).await.unwrap();
        assert_eq!(broker.security().users(), []);
    }
}

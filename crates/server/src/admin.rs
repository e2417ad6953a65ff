//! Creates the user `admin` when a broker starts with a password for it, so that a container has a first user.

use std::sync::Arc;

use ottla_engine::{ADMIN, ADMIN_PASSWORD, Broker, SecurityError, UserChange, credentials, rules::Mechanism};

/// Creates the user with this password. An existing user stays as it is.
///
/// # Errors
/// If the broker cannot store the user.
pub async fn create(broker: &Arc<Broker>, password: &str) -> Result<(), SecurityError> {
    if Mechanism::ALL.into_iter().any(|mechanism| broker.security().has_password(ADMIN, mechanism)) {
        if !broker.security().password_credential(ADMIN).has_password(password) {
            // No condition: this is normal after a change of the password.
            tracing::warn!(
                "{ADMIN} keeps its stored password, which differs from {ADMIN_PASSWORD}; `ottla user add {ADMIN}` changes it"
            );
        }
        return Ok(());
    }
    let credentials = credentials(password, broker.random().as_ref());
    let changes = credentials.into_iter().map(|it| (ADMIN.into(), UserChange::Set(it))).collect();
    broker.controller().alter_users(changes).await?;
    tracing::info!("created the user {ADMIN}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use ottla_engine::settings::BrokerSettings;
    use ottla_storage::{ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};

    use super::*;

    #[tokio::test]
    async fn the_first_password_stays() {
        let storage = MemoryStorage::new(MemoryOptions::default());
        let (clock, random) = (Arc::new(ManualClock::default()), Arc::new(SeededRandom::new(1)));
        let broker = Arc::new(
            Broker::start(Arc::new(storage), BrokerSettings::default(), clock, random).await.unwrap(),
        );
        create(&broker, "first").await.unwrap();
        create(&broker, "second").await.unwrap();
        assert_eq!(broker.security().users(), Mechanism::ALL.map(|it| (String::from("admin"), it, 4096)));
        assert!(
            Mechanism::ALL.iter().all(|it| broker.security().credential("admin", *it).has_password("first"))
        );
    }
}

//! Ends the sessions of removed users. Otherwise a new user with the same name would get their messages.

use ottla_engine::{forget_mqtt_user, removed_mqtt_users};
use ottla_operator::OperatorError;
use ottla_storage::StateStoreError;

use crate::{
    commit::Commit,
    index::IndexError,
    parking::{SESSIONS_AT_ONCE, read_sessions},
    server::Server,
};

impl Server {
    /// A user stays in the list until the end of its sessions is durable.
    pub(crate) async fn end_removed_sessions(&self) -> Result<(), OperatorError> {
        let failed = |error: StateStoreError| OperatorError::Unavailable(error.to_string());
        let env = self.broker().env();
        let mut outcome = Ok(());
        for user in removed_mqtt_users(env).await.map_err(failed)? {
            let forgotten = match self.end_sessions_of(&user).await? {
                true => forget_mqtt_user(env, &user).await.map_err(failed),
                false => Err(OperatorError::Unavailable("the end of the sessions cannot be saved".into())),
            };
            outcome = outcome.and(forgotten);
        }
        outcome
    }

    /// Returns whether the change is durable.
    async fn end_sessions_of(&self, user: &str) -> Result<bool, IndexError> {
        let prefix = format!("{user}\0");
        let mut is_durable = true;
        loop {
            let (mut index, from) = (self.index.lock().await, prefix.clone());
            let parked = index
                .run(move |db| {
                    let mut keys = db.session_keys(&from, SESSIONS_AT_ONCE)?;
                    keys.retain(|key| key.starts_with(&from));
                    read_sessions(db, &keys)
                })
                .await?;
            parked.iter().for_each(|session| _ = self.unpark(&mut index, session, |_| {}));
            self.hub.borrow_mut().erase_sessions(&prefix);
            drop(index);
            let saved = self.hub.borrow().changes.save_now();
            Commit::all(vec![saved.clone()]).await;
            is_durable &= saved.outcome() == Some(true);
            if parked.is_empty() {
                return Ok(is_durable);
            }
        }
    }
}

//! Changes of settings that clients ask for. In a cluster, a change is repeated if another broker's change came first.

use std::{sync::Arc, time::Duration};

use ottla_lean::boxed;
use ottla_storage::StateStoreError;
use thiserror::Error;

use crate::{
    broker::Broker,
    settings::{Brokers, Scope, SettingChanges, SettingError},
};

/// The most attempts to change settings. An attempt fails if another broker's came first, or has waited longer.
const ATTEMPTS_MAX: u32 = 120;
/// The pause between attempts grows by this much.
const PAUSE_STEP: Duration = Duration::from_millis(1);

/// The reasons why settings are not changed.
#[derive(Debug, Error)]
pub enum AlterError {
    #[error("there is no such topic")]
    Unknown,
    #[error("the settings of this internal topic cannot change")]
    Internal,
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// The change would exceed a limit.
    #[error("{0}")]
    Limit(String),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// The owner of the changed settings.
enum Owner {
    Topic(String),
    Brokers(Brokers),
    Group(Arc<str>),
    ClientMetrics(Arc<str>),
}

impl Broker {
    /// Changes settings of a topic, or only checks the changes if `validate_only` is set. They act at once. The
    /// change completes even if the caller is dropped.
    ///
    /// # Errors
    /// See [`AlterError`]. Then no setting changes.
    #[boxed]
    pub async fn alter_topic(
        self: &Arc<Self>,
        topic: &str,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        self.alter(Owner::Topic(topic.into()), changes, validate_only).await
    }

    /// Changes settings of the broker, like [`alter_topic`](Self::alter_topic).
    ///
    /// # Errors
    /// See [`AlterError`]. Then no setting changes.
    #[boxed]
    pub async fn alter_broker(
        self: &Arc<Self>,
        whose: Brokers,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        self.alter(Owner::Brokers(whose), changes, validate_only).await
    }

    /// Changes settings of a group, which need not exist, like [`alter_topic`](Self::alter_topic).
    ///
    /// # Errors
    /// See [`AlterError`]. Then no setting changes.
    #[boxed]
    pub async fn alter_group(
        self: &Arc<Self>,
        group: &str,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        self.alter(Owner::Group(group.into()), changes, validate_only).await
    }

    /// Changes a subscription to metrics of clients, like [`alter_topic`](Self::alter_topic). One without settings
    /// does not exist.
    ///
    /// # Errors
    /// See [`AlterError`]. Then no setting changes.
    #[boxed]
    pub async fn alter_client_metrics(
        self: &Arc<Self>,
        name: &str,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        self.alter(Owner::ClientMetrics(name.into()), changes, validate_only).await
    }

    async fn alter(
        self: &Arc<Self>,
        owner: Owner,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        let changed = self.change_topics(async move |broker| {
            for attempt in 1..=ATTEMPTS_MAX {
                // `change_topics` ignores a failure of this call. With outdated settings, a change could seem unnecessary.
                broker.follow().await?;
                let is_done = match &owner {
                    Owner::Topic(name) => broker.try_alter_topic(name, &changes, validate_only).await,
                    Owner::Brokers(whose) => broker.try_alter_broker(*whose, &changes, validate_only).await,
                    Owner::Group(id) => broker.try_alter_group(id, &changes, validate_only).await,
                    Owner::ClientMetrics(name) => {
                        broker.try_alter_client_metrics(name, &changes, validate_only).await
                    }
                };
                if is_done? {
                    match owner {
                        _ if validate_only => {}
                        Owner::Brokers(_) => broker.notices().set_without_effect(Scope::Broker, &changes),
                        Owner::Group(_) => broker.notices().set_without_effect(Scope::Group, &changes),
                        // For a topic, this depends on the values, so `try_alter_topic` logs it.
                        Owner::Topic(_) | Owner::ClientMetrics(_) => {}
                    }
                    return Ok(());
                }
                tokio::time::sleep(PAUSE_STEP * attempt).await;
            }
            Err(StateStoreError::Refused("other brokers keep changing the settings".into()).into())
        });
        changed.await?
    }
}

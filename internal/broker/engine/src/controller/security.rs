//! Checks changes to permissions, users and quotas, and runs them in their turn.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use ottla_security::{Acl, AclFilter, Permission, QuotaChange};
use ottla_storage::StateStoreError;

use super::Controller;
use crate::{SECURITY_TEXT_MAX, SecurityError, UserChange, diagnostics::metrics::Connection};

/// The warning after a change that has revoked access.
const NOT_BACKED_UP: &str = "the change is in effect, but the continuous backup fails or is behind. Until it catches up, a restore or \
                             a failover would give revoked access back";

/// Numbers the changes that have revoked access, from 1.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    latest: AtomicU64,
    /// The latest one that the backup is known to have.
    copied: AtomicU64,
    /// The latest one that the backup has failed to copy in time.
    missed: AtomicU64,
}

/// The warning for the answer to a change of users or permissions, if a restore would undo a revocation.
pub fn revocation_warning(controller: &Controller) -> Option<&'static str> {
    let Revocations { copied, missed, .. } = &controller.revocations;
    (missed.load(SeqCst) > copied.load(SeqCst)).then_some(NOT_BACKED_UP)
}

/// Has the continuous backup copy the revocations that it may lack. Returns the [warning](revocation_warning) if that fails.
pub async fn back_up_revocations(controller: &Controller) -> Option<&'static str> {
    let Revocations { latest, copied, missed } = &controller.revocations;
    let number = latest.load(SeqCst);
    if copied.load(SeqCst) < number {
        let mark = if controller.env.storage.back_up_access().await.is_ok() { copied } else { missed };
        mark.fetch_max(number, SeqCst);
    }
    revocation_warning(controller)
}

impl Controller {
    /// Adds permissions, and confirms those that exist. The change completes even if the caller is dropped.
    ///
    /// # Errors
    /// See [`SecurityError`]. Then nothing changes.
    pub async fn add_acls(self: &Arc<Self>, new: Vec<Acl>) -> Result<(), SecurityError> {
        if new.is_empty() {
            return Ok(());
        }
        let texts = new.iter().flat_map(|acl| [&acl.name, &acl.principal, &acl.host]);
        check_lengths(texts)?;
        new.iter().try_for_each(|acl| acl.mqtt_filter().map(drop)).map_err(SecurityError::Limit)?;
        let revokes = new.iter().any(|acl| acl.permission == Permission::Deny);
        self.change(async move |this| this.security.add_acls(new).await).await??;
        self.back_up_if(revokes).await;
        Ok(())
    }

    /// Removes the permissions that any of these filters selects. Returns them for each filter.
    ///
    /// # Errors
    /// If storage fails, or if the filters overlap so much that the lists get too large. Then nothing changes.
    pub async fn remove_acls(
        self: &Arc<Self>,
        filters: Vec<AclFilter>,
    ) -> Result<Vec<Vec<Acl>>, SecurityError> {
        if filters.is_empty() {
            return Ok(Vec::new());
        }
        let removed = self.change(async move |this| this.security.remove_acls(filters).await).await??;
        self.back_up_if(removed.iter().flatten().any(|acl| acl.permission == Permission::Allow)).await;
        Ok(removed)
    }

    /// Changes the passwords of users. Removing the last password of a user ends that user's connections.
    ///
    /// # Errors
    /// See [`SecurityError`]. Then nothing changes.
    pub async fn alter_users(
        self: &Arc<Self>,
        changes: Vec<(String, UserChange)>,
    ) -> Result<(), SecurityError> {
        if changes.is_empty() {
            return Ok(());
        }
        check_lengths(changes.iter().map(|(name, _)| name))?;
        let revokes = changes.iter().any(|(name, change)| match change {
            UserChange::Set(credential) => self.security.has_password(name, credential.mechanism),
            UserChange::Remove(_) => true,
        });
        self.change(async move |this| this.security.alter_users(changes).await).await??;
        self.back_up_if(revokes).await;
        Ok(())
    }

    /// Removes a user's passwords and Allows. Returns `false` if there is no such user.
    pub(crate) async fn remove_user(self: &Arc<Self>, user: String) -> Result<bool, SecurityError> {
        let is_removed = self.change(async move |this| this.security.remove_user(&user).await).await??;
        self.back_up_if(is_removed).await;
        Ok(is_removed)
    }

    /// A change that revokes access waits for the continuous backup. Otherwise a restore or a failover would give the access
    /// back. The change is already in effect, and other changes do not wait.
    async fn back_up_if(&self, revokes_access: bool) {
        if revokes_access {
            self.revocations.latest.fetch_add(1, SeqCst);
        } else if revocation_warning(self).is_none() {
            return;
        }
        if let Some(warning) = back_up_revocations(self).await.filter(|_| revokes_access) {
            // No condition: the backup has its own, and this line tells which changes to repeat after a restore.
            tracing::warn!("a request has revoked access: {warning}");
        }
    }

    /// Removes the rights of the users in [`note_offline_removal`](crate::note_offline_removal). Call it before clients connect.
    ///
    /// # Errors
    /// See [`SecurityError`]. Then the next call does the rest.
    pub async fn finish_offline_removals(self: &Arc<Self>) -> Result<(), SecurityError> {
        self.change(async |this| this.security.finish_offline_removals().await).await?
    }

    pub(crate) async fn end_logins(
        self: &Arc<Self>,
        user: String,
        spared: Option<Arc<Connection>>,
    ) -> Result<(), StateStoreError> {
        self.change(async move |this| this.security.end_logins(&user, spared.as_ref()).await).await?
    }

    /// Changes quotas. The values must be valid. The change completes even if the caller is dropped.
    ///
    /// # Errors
    /// See [`SecurityError`]. Then nothing changes.
    pub async fn alter_quotas(self: &Arc<Self>, changes: Vec<QuotaChange>) -> Result<(), SecurityError> {
        if changes.is_empty() {
            return Ok(());
        }
        let parts = changes
            .iter()
            .flat_map(|QuotaChange { entity, .. }| [&entity.user, &entity.client_id, &entity.ip]);
        check_lengths(parts.flatten().flatten())?;
        self.change(async move |this| this.security.alter_quotas(changes).await).await?
    }
}

fn check_lengths<'a>(mut texts: impl Iterator<Item = &'a String>) -> Result<(), SecurityError> {
    if texts.any(|text| text.len() > SECURITY_TEXT_MAX) {
        return Err(SecurityError::Limit(format!("a text has more than {SECURITY_TEXT_MAX} bytes")));
    }
    Ok(())
}

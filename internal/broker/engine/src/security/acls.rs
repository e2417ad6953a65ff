//! Checks and changes permissions (ACLs).

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use crate::settings::ENTRY_BYTES;
use ottla_security::{Acl, AclFilter, Client, Flaw, Operation, Permission, Reason, ResourceKind};
use ottla_storage::SecurityChange;
use tokio::task::yield_now;

use super::{Security, SecurityError, acl_rows};
use crate::{RouteOwner, metadata::internal_topics::marked_queue};

/// The maximum number of permissions. They are all in memory.
const ACLS_MAX: usize = 100_000;

impl Security {
    /// Whether permissions are checked. Otherwise every client may do everything.
    pub fn checks_permissions(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Checks permissions from now on.
    pub fn check_permissions(&self) {
        self.is_on.store(true, Ordering::Relaxed);
        self.report_acls();
    }

    /// The owner of the routes that a client sets up now. `None` if permissions are not checked, so that these routes keep working
    /// when the checks begin.
    pub fn route_owner(&self, client: Client<'_>) -> Option<RouteOwner> {
        self.checks_permissions().then(|| RouteOwner {
            principal: client.principal.into(),
            host: client.host.into(),
            since: self.env.clock.wall(),
        })
    }

    /// Whether a client may do something with a resource.
    pub fn allows(&self, client: Client<'_>, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        if !self.checks_permissions() {
            return true;
        }
        let policy = self.policy.read().clone();
        let allows = |name: &str| self.acls.read().allows(&policy, client, operation, kind, name);
        allows(name)
            && self.also_affected(operation, kind, name).is_none_or(|other| allows(&other))
            && self.denied_job_topic(client, operation, kind, name).is_none()
    }

    /// Another resource on which the client needs the same permission. The marks of a queue's dead letters belong to that queue.
    fn also_affected(&self, operation: Operation, kind: ResourceKind, name: &str) -> Option<Arc<str>> {
        match kind {
            ResourceKind::Group => marked_queue(name).map(Into::into),
            _ => self.catalog.also_affected(operation, kind, name),
        }
    }

    /// A topic that the client may not read, and whose jobs it would get as dead letters through this operation.
    pub fn denied_job_topic(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> Option<String> {
        if (kind, operation) != (ResourceKind::Topic, Operation::Read) || !self.checks_permissions() {
            return None;
        }
        let topics = self.catalog.topics();
        let is_denied = |source: &&str| {
            let policy = self.policy.read().clone();
            !self.acls.read().allows(&policy, client, operation, kind, source)
        };
        topics.named(name)?.given.job_topics().find(is_denied).map(String::from)
    }

    /// The reason for the decision of [`allows`](Self::allows), with the name that it is about. That is another resource if
    /// the operation affects it too, and is denied there. `None` if permissions are not checked.
    pub fn explain(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> Option<(Reason, String)> {
        let policy = self.checks_permissions().then(|| self.policy.read().clone())?;
        let explain =
            |name: &str| (self.acls.read().explain(&policy, client, operation, kind, name), name.to_owned());
        let own = explain(name);
        let other = match self.denied_job_topic(client, operation, kind, name) {
            Some(source) => Some(explain(&source)),
            None => self.also_affected(operation, kind, name).map(|other| explain(&other)),
        };
        Some(other.filter(|other| own.0.allows() && !other.0.allows()).unwrap_or(own))
    }

    /// Like [`allows`](Self::allows), for a resource that has several names, of which the first is Kafka's. See [`ottla_security::Acls::allows_by_any_name`].
    pub fn allows_by_any_name(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        names: &[String],
    ) -> bool {
        if !self.checks_permissions() {
            return true;
        }
        let policy = self.policy.read().clone();
        let allows =
            |names: &[String]| self.acls.read().allows_by_any_name(&policy, client, operation, kind, names);
        let other = || self.catalog.also_affected(operation, kind, names.first()?);
        allows(names)
            && other().is_none_or(|other| allows(&[&[other.to_string()], &names[1..]].concat()))
            && names.first().is_none_or(|name| self.denied_job_topic(client, operation, kind, name).is_none())
    }

    /// Whether a client may do something with at least one resource of a kind, which need not exist.
    pub fn allows_any(&self, client: Client<'_>, operation: Operation, kind: ResourceKind) -> bool {
        if !self.checks_permissions() {
            return true;
        }
        let policy = self.policy.read().clone();
        self.acls.read().allows_any(&policy, client, operation, kind)
    }

    /// The permissions that a filter selects, sorted.
    pub fn acls(&self, filter: &AclFilter) -> Vec<Acl> {
        self.acls.read().list(filter)
    }

    /// Why a stored permission matches no request.
    pub fn acl_flaw(&self, acl: &Acl) -> Option<Flaw> {
        let is_exempt =
            acl.permission == Permission::Deny && self.policy.read().super_users.contains(&acl.principal);
        self.acls.read().flaws().get(acl).cloned().or(is_exempt.then_some(Flaw::SuperUser))
    }

    /// See [`ottla_security::Acls::mqtt_filter_names`].
    pub fn mqtt_filter_names(&self) -> Vec<String> {
        self.acls.read().mqtt_filter_names()
    }

    pub(crate) async fn add_acls(&self, mut new: Vec<Acl>) -> Result<(), SecurityError> {
        new.sort();
        new.dedup();
        // An older broker lists confirmations like permissions, so a mirror may send them.
        new.retain(|acl| !acl_rows::is_confirmation(&acl.host));
        let (count, confirmed) = {
            let acls = self.acls.read();
            let confirmed = Vec::from_iter(new.iter().filter(|acl| acls.is_unconfirmed(acl)).cloned());
            new.retain(|acl| !acls.contains(acl));
            (acls.len() + new.len(), confirmed)
        };
        if count > ACLS_MAX {
            return Err(SecurityError::Limit(format!("the broker supports at most {ACLS_MAX} permissions")));
        }
        let before = self.acl_bytes();
        self.env
            .check_growth("permissions", before, before + acl_bytes(&new))
            .map_err(SecurityError::Limit)?;
        new.extend(confirmed);
        let changes = new.iter().flat_map(acl_rows::of).map(SecurityChange::AddAcl).collect();
        self.env.storage.security().change_security(changes).await?;
        let mut acls = self.acls.write();
        for acl in new {
            acls.insert(acl);
        }
        drop(acls);
        self.report_acls();
        self.catalog.announce_topic_change();
        Ok(())
    }

    pub(crate) async fn remove_acls(&self, filters: Vec<AclFilter>) -> Result<Vec<Vec<Acl>>, SecurityError> {
        // The lists can always hold each permission once.
        let mut bytes_left = self.acl_bytes().max(self.env.settings().memory.stored);
        let mut removed = Vec::new();
        for filter in &filters {
            let selected = self.acls(filter);
            bytes_left = bytes_left.checked_sub(acl_bytes(&selected)).ok_or_else(|| {
                SecurityError::Limit("the filters overlap too much: send fewer at once".into())
            })?;
            removed.push(selected);
            yield_now().await;
        }
        let gone: BTreeSet<&Acl> = removed.iter().flatten().collect();
        if !gone.is_empty() {
            let changes =
                gone.iter().copied().flat_map(acl_rows::of).map(SecurityChange::RemoveAcl).collect();
            self.env.storage.security().change_security(changes).await?;
            let mut acls = self.acls.write();
            for acl in gone {
                acls.remove(acl);
            }
            drop(acls);
            self.report_acls();
            self.catalog.announce_topic_change();
        }
        Ok(removed)
    }

    /// Approximately how many bytes all permissions hold.
    fn acl_bytes(&self) -> usize {
        let acls = self.acls.read();
        acls.len() * ENTRY_BYTES + acls.text_bytes()
    }
}

/// Approximately how many bytes these permissions hold.
fn acl_bytes(acls: &[Acl]) -> usize {
    acls.iter().map(|acl| ENTRY_BYTES + acl.text_bytes()).sum()
}

//! The permissions for the registry. The subjects `T-key` and `T-value` have those of the topic `T`, any other subject those of a topic
//! with its name, and the whole registry those of the cluster.

use std::{net::SocketAddr, sync::Arc};

use ottla_registry::{Action, Caller};
use ottla_security::{CLUSTER, Client, Operation, ResourceKind, is_mqtt_name};

use crate::{AUDIT, Security};

/// A client of any protocol that calls the registry.
pub struct RegistryUser {
    security: Arc<Security>,
    principal: String,
    host: String,
    peer: SocketAddr,
}

impl RegistryUser {
    pub fn new(security: &Arc<Security>, client: Client<'_>, peer: SocketAddr) -> Arc<Self> {
        Arc::new(Self {
            security: security.clone(),
            principal: client.principal.into(),
            host: client.host.into(),
            peer,
        })
    }
}

impl std::fmt::Debug for RegistryUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("RegistryUser").field(&self.principal).finish()
    }
}

impl Caller for RegistryUser {
    fn may(&self, action: Action, subject: &str) -> bool {
        let (operation, kind, name) = permission(action, subject);
        self.security.allows(Client { principal: &self.principal, host: &self.host }, operation, kind, name)
    }

    fn refuse(&self, action: Action, subject: &str) -> String {
        let (operation, kind, name) = permission(action, subject);
        let user = &self.principal;
        let operation = operation.name();
        let resource = kind.name();
        tracing::info!(target: AUDIT, ?user, peer = %self.peer, operation, resource, ?name, "denied");
        format!("{user} lacks the permission {operation} on {resource} {name:?}")
    }

    fn audit(&self, change: &'static str, name: &str) {
        tracing::info!(target: AUDIT, user = ?self.principal, peer = %self.peer, ?name, "{change}");
    }
}

fn permission(action: Action, subject: &str) -> (Operation, ResourceKind, &str) {
    let operation = match action {
        Action::Read => Operation::Describe,
        Action::Register => Operation::Write,
        Action::Delete => Operation::Delete,
        Action::Configure => Operation::AlterConfigs,
    };
    if subject.is_empty() {
        return (operation, ResourceKind::Cluster, CLUSTER);
    }
    let topic = ["-key", "-value"].iter().find_map(|suffix| subject.strip_suffix(suffix));
    // A permission for MQTT topics grants no subject. Only one for all topics covers such a name.
    (operation, ResourceKind::Topic, if is_mqtt_name(subject) { "*" } else { topic.unwrap_or(subject) })
}

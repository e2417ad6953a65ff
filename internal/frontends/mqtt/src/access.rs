//! Checks the passwords and permissions of MQTT clients. They share their users with Kafka clients.

use std::{net::SocketAddr, sync::Arc};

use ottla_engine::{
    AUDIT, Broker,
    rules::{Client, MQTT_FILTER_PREFIX, Operation, ResourceKind},
};
use ottla_mqtt_protocol::{FilterTree, names};
use ottla_network::Login;
use tokio::sync::watch;

use crate::{
    memory::{Charge, Memory, Use},
    server::{ListenerSecurity, Server},
};

/// Permissions name MQTT topics with this prefix.
const PREFIX: &str = "mqtt:";
/// In a permission, this level stands for the name of the user.
const USER_LEVEL: &str = "{user}";
/// In the filter of a permission, this level stands for the client id.
const CLIENT_LEVEL: &str = "{client}";
/// The memory of such a filter, besides its levels and its text.
const FILTER_BYTES: usize = 256;
/// How many of a name's levels are tried as [`USER_LEVEL`].
const USER_LEVELS_MAX: usize = 4;

/// Finds the permissions whose names are filters.
pub(crate) struct FilterPermissions {
    /// Their names, under their filters with `+` for each placeholder.
    tree: FilterTree<String, ()>,
    changes: watch::Receiver<u64>,
    charge: Charge,
}

impl FilterPermissions {
    pub(crate) fn new(broker: &Broker, memory: &Memory) -> Self {
        let mut changes = broker.catalog().topic_changes();
        changes.mark_changed();
        Self { tree: FilterTree::default(), changes, charge: memory.charge(Use::Clients, 0) }
    }

    /// The names of the permissions whose filters cover a name or a filter, for this client.
    fn covering(&mut self, broker: &Broker, client: &Identity, name: &str) -> Vec<String> {
        if self.changes.has_changed().unwrap_or(false) {
            self.changes.mark_unchanged();
            self.load(broker);
        }
        let mut found = Vec::new();
        self.tree.for_each_match(name, &mut |_, permissions| {
            let covers = |permission: &&String| {
                // A client must not get a wildcard, or several levels, by choosing its id.
                let plain = |text| if names::is_name(text) && !text.contains('/') { text } else { "\0" };
                names::covers(&fill_in(permission, plain(client.user()), plain(client.client_id())), name)
            };
            found.extend(permissions.keys().filter(covers).cloned());
        });
        found
    }

    fn load(&mut self, broker: &Broker) {
        let mut bytes = 0;
        self.tree = FilterTree::default();
        for permission in broker.security().mqtt_filter_names() {
            let filter = fill_in(&permission, "+", "+");
            if names::is_filter(&filter) {
                bytes += FILTER_BYTES + permission.len();
                self.tree.insert(&filter, permission, ());
            }
        }
        self.charge.set(bytes + self.tree.bytes());
    }
}

/// The filter of a permission, with these levels for its placeholders.
fn fill_in(permission: &str, user: &str, client_id: &str) -> String {
    let levels = permission[MQTT_FILTER_PREFIX.len()..].split('/').map(|level| match level {
        USER_LEVEL => user,
        CLIENT_LEVEL => client_id,
        other => other,
    });
    Vec::from_iter(levels).join("/")
}

/// A client, as permissions name it.
pub(crate) struct Identity {
    principal: Box<str>,
    host: Box<str>,
    /// The key of its session.
    pub(crate) key: Arc<str>,
}

impl Identity {
    pub(crate) fn new(user: &str, client_id: &str, peer: SocketAddr) -> Self {
        Self {
            principal: format!("User:{user}").into(),
            host: peer.ip().to_canonical().to_string().into(),
            key: format!("{user}\0{client_id}").into(),
        }
    }

    pub(crate) fn client_id(&self) -> &str {
        &self.key[self.user().len() + 1..]
    }

    pub(crate) fn user(&self) -> &str {
        &self.principal["User:".len()..]
    }
}

impl Server {
    /// Whether a user has this password. A failure returns after a delay.
    pub(crate) async fn check_password(
        &self,
        user: &str,
        password: &[u8],
        peer: SocketAddr,
        listener: &ListenerSecurity,
    ) -> bool {
        let attempt = self.network.passwords.attempt(peer, Login::Connection, listener.failure_delay).await;
        let is_correct = attempt.check(user, password).await;
        attempt.end(is_correct).await;
        is_correct
    }

    /// Whether a client may read or write any topic.
    pub(crate) fn has_any_permission(&self, client: &Identity) -> bool {
        self.allows_any(client, Operation::Read) || self.may_write_any(client)
    }

    /// Whether a client may write any topic.
    pub(crate) fn may_write_any(&self, client: &Identity) -> bool {
        self.allows_any(client, Operation::Write)
    }

    /// Whether a client may publish to an MQTT topic.
    pub(crate) fn may_publish(&self, client: &Identity, name: &str) -> bool {
        !self.broker().security().checks_permissions()
            || audit(
                self.allows(client, Operation::Write, self.config.routes.topic_of(name), name),
                client,
                "WRITE",
                name,
            )
    }

    /// Whether a client may subscribe to a filter.
    pub(crate) fn may_subscribe(&self, client: &Identity, filter: &str) -> bool {
        let allows = |topic| self.allows(client, Operation::Read, topic, filter);
        !self.broker().security().checks_permissions()
            || audit(self.config.routes.topics_for(filter).into_iter().all(allows), client, "READ", filter)
    }

    /// Whether a client may get a message. Its permissions may have changed, or may deny a part of its filter.
    pub(crate) fn may_receive(&self, client: &Identity, name: &str) -> bool {
        !self.broker().security().checks_permissions()
            || self.allows(client, Operation::Read, self.config.routes.topic_of(name), name)
    }

    fn allows_any(&self, Identity { principal, host, .. }: &Identity, operation: Operation) -> bool {
        self.broker().security().allows_any(Client { principal, host }, operation, ResourceKind::Topic)
    }

    /// The permissions of the Kafka topic, of the MQTT name and of the filters that cover it count together.
    fn allows(&self, client: &Identity, operation: Operation, topic: &str, name: &str) -> bool {
        let mut names = vec![topic.to_owned()];
        // A literal `{user}` in a topic must not match the placeholder.
        let plain = name.replace(USER_LEVEL, "{user\0}");
        names.push(format!("{PREFIX}{plain}"));
        let mut start = 0;
        for level in plain.split('/') {
            if level == client.user() && !matches!(level, "+" | "#") && names.len() < 2 + USER_LEVELS_MAX {
                names.push(format!(
                    "{PREFIX}{}{USER_LEVEL}{}",
                    &plain[..start],
                    &plain[start + level.len()..]
                ));
            }
            start += level.len() + 1;
        }
        names.extend(self.filter_permissions.borrow_mut().covering(self.broker(), client, name));
        let client = Client { principal: &client.principal, host: &client.host };
        self.broker().security().allows_by_any_name(client, operation, ResourceKind::Topic, &names)
    }
}

fn audit(is_allowed: bool, client: &Identity, operation: &str, name: &str) -> bool {
    if !is_allowed {
        let (user, name) =
            (&client.principal, format!("{PREFIX}{}", &name[..name.floor_char_boundary(1000)]));
        tracing::info!(target: AUDIT, ?user, peer = &*client.host, operation, resource = "TOPIC", ?name, "denied");
    }
    is_allowed
}

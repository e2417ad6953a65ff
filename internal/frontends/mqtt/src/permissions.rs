//! A client's identity, and the permissions whose names are filters.

use std::{net::IpAddr, sync::Arc};

use ottla_engine::{Broker, rules::MQTT_FILTER_PREFIX};
use ottla_mqtt_protocol::{FilterTree, names};
use tokio::sync::watch;

use crate::memory::{Charge, Memory, Use};

/// In a permission, this level stands for the name of the user.
pub(crate) const USER_LEVEL: &str = "{user}";
/// In the filter of a permission, this level stands for the client id.
const CLIENT_LEVEL: &str = "{client}";
/// The memory of such a filter, besides its levels and its text.
const FILTER_BYTES: usize = 256;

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
    pub(crate) fn covering(&mut self, broker: &Broker, client: &Identity, name: &str) -> Vec<String> {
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
    pub(crate) principal: Box<str>,
    pub(crate) host: Box<str>,
    /// The key of its session.
    pub(crate) key: Arc<str>,
}

impl Identity {
    /// Without an address, only the permissions for all hosts count.
    pub(crate) fn new(user: &str, client_id: &str, address: Option<IpAddr>) -> Self {
        Self {
            principal: format!("User:{user}").into(),
            host: address.map(|it| it.to_canonical().to_string()).unwrap_or_default().into(),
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

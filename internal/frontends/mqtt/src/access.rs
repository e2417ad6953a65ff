//! Checks the passwords and permissions of MQTT clients. They share their users with Kafka clients.

use std::net::SocketAddr;

use ottla_engine::{
    AUDIT,
    rules::{Client, MQTT_PREFIX, Operation, ResourceKind},
};
use ottla_mqtt_protocol::Connect;
use ottla_network::{Login, Probation, free_handshake_slots};

use crate::{
    permissions::{Identity, USER_LEVEL},
    server::{ListenerSecurity, Server},
};

/// How many of a name's levels are tried as [`USER_LEVEL`].
const USER_LEVELS_MAX: usize = 4;

impl Server {
    /// Whether a user has this password. A failure returns after a delay. The error says why the client cannot wait for the check.
    pub(crate) async fn check_password(
        &self,
        user: &str,
        connect: &Connect<'_>,
        peer: SocketAddr,
        listener: &ListenerSecurity,
        probation: &Probation,
    ) -> Result<bool, &'static str> {
        let attempt = self.network.passwords.attempt(peer, Login::Connection, listener.failure_delay);
        let attempt = attempt.of_client(connect.client_id);
        // Guesses that wait must not keep the other clients of their address from their handshakes.
        let is_slowed = attempt.is_slowed(user);
        if is_slowed {
            free_handshake_slots(probation);
        }
        let is_correct = tokio::select! {
            biased;
            is_correct = attempt.check(user, connect.password.unwrap_or_default()) => is_correct,
            why = probation.failure(), if is_slowed => return Err(why),
        };
        attempt.end(is_correct).await;
        Ok(is_correct)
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
        names.push(format!("{MQTT_PREFIX}{plain}"));
        let mut start = 0;
        for level in plain.split('/') {
            if level == client.user() && !matches!(level, "+" | "#") && names.len() < 2 + USER_LEVELS_MAX {
                names.push(format!(
                    "{MQTT_PREFIX}{}{USER_LEVEL}{}",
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
        let user = &client.principal;
        let name = format!("{MQTT_PREFIX}{}", &name[..name.floor_char_boundary(1000)]);
        tracing::info!(target: AUDIT, ?user, peer = &*client.host, operation, resource = "TOPIC", ?name, "denied");
    }
    is_allowed
}

//! Keeps the invalid messages of MQTT 3, and the forbidden ones of its bridges, in a topic of their own.
//!
//! That version has no refusal. Its client repeats a message until it is acknowledged, and its later messages wait. Other brokers
//! acknowledge such a message and drop it. Here, an acknowledged message is always on the disk.

use std::time::Duration;

use ottla_engine::MQTT_REFUSED_TOPIC;
use ottla_mqtt_protocol::Publish;
use ottla_records::{NewHeader, NewRecord};
use tokio::time::timeout;

use crate::{
    commit::Commit,
    permissions::Identity,
    record::{Origin, with_record},
    server::{Server, create_topic},
};

/// How long a message waits for the topic. In a cluster, its shard must move first.
const TOPIC_WAIT_MAX: Duration = Duration::from_secs(10);

/// Why a refused message is not set aside.
pub(crate) enum NotSetAside {
    /// [`Server::prepare_refused_topic`] must run first.
    NoTopic,
    /// The client may write nothing, or the topic does not take the message.
    Refused,
}

impl Server {
    /// Appends a refused message, with its sender and the reason.
    pub(crate) fn set_aside(
        &self,
        client: &Identity,
        message: &Publish<'_>,
        why: &str,
    ) -> Result<Commit, NotSetAside> {
        // Otherwise, a client without permissions could fill the disk.
        if !self.may_write_any(client) {
            return Err(NotSetAside::Refused);
        }
        let topics = self.broker().topics();
        let topic =
            topics.named(MQTT_REFUSED_TOPIC).filter(|it| self.term.has(it)).ok_or(NotSetAside::NoTopic)?;
        let notes = [
            ("mqtt.refused.reason", why),
            ("mqtt.refused.user", client.user()),
            ("mqtt.refused.client", client.client_id()),
        ];
        let notes = notes.map(|(key, value)| NewHeader { key, value: Some(value.as_bytes()) });
        with_record(message, message.topic, Origin::default(), self.broker().clock().wall(), |record| {
            let headers = [record.headers, &notes].concat();
            let run = self.outbox.push(topic, &NewRecord { headers: &headers, ..*record });
            run.map(|run| run.commit).map_err(|_| NotSetAside::Refused)
        })
    }

    /// Creates the topic if it is missing, and waits until the server may write to it.
    pub(crate) async fn prepare_refused_topic(&self) {
        let topic = match create_topic(self.broker(), MQTT_REFUSED_TOPIC).await {
            Ok(topic) => topic,
            Err(error) => return self.broker().failures().failed("keeping a refused MQTT message", &error),
        };
        let _ = timeout(TOPIC_WAIT_MAX, self.term.adoptions().wait_for(|()| self.term.has(&topic))).await;
    }
}

//! Records the connects and disconnects of clients in the topic `mqtt.events.topic`.

use ottla_records::NewRecord;

use crate::{
    hub::event::Event,
    server::{Server, create_topic},
};

/// The most events that wait while their topic is created again.
const WAITING_MAX: usize = 1000;

impl Server {
    /// Appends the events. They wait if their topic was deleted.
    pub(crate) fn publish_events(&self, events: &mut Vec<Event>) {
        let broker = self.broker();
        let topics = self.broker().topics();
        let Some(topic) = topics.named(&broker.settings().mqtt.events_topic) else {
            return events.truncate(WAITING_MAX);
        };
        for Event { client_id, json } in std::mem::take(events) {
            let (key, value) = (Some(client_id.as_bytes()), Some(json.as_bytes()));
            let record = NewRecord { timestamp: broker.clock().wall(), key, value, headers: &[] };
            if let Err(error) = self.outbox.push(topic, &record) {
                error.report(broker, &topic.name, "an MQTT event");
            }
        }
    }

    /// Creates the topic again if events wait for it.
    pub(crate) async fn create_events_topic(&self) {
        let has_waiting = self.hub.borrow().events.as_ref().is_some_and(|events| !events.is_empty());
        if has_waiting
            && let Err(error) = create_topic(self.broker(), &self.broker().settings().mqtt.events_topic).await
        {
            self.broker().failures().failed("recording an MQTT event", &error);
        }
    }
}

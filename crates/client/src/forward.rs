//! Turns a fetched record into one to send.

use crate::{
    consumer::{Header, Record, RecordRef},
    producer::{self, TopicName},
};

impl Record {
    /// A record for `topic` with the same key, value, headers and timestamp. The partitioner chooses its partition.
    ///
    /// Key, value and header values are not copied. So the result keeps the broker's response in the memory budget, like
    /// this record, until a producer accepts it.
    #[must_use]
    pub fn forward_to<Via>(&self, topic: impl TopicName<Via>) -> producer::Record {
        let payload = self.charged_payload();
        let share = |part| payload.slice_ref(part);
        let header = |Header { name, value }| producer::Header { name: name.into(), value: value.map(share) };
        producer::Record {
            key: self.key().map(share),
            value: self.value().map(share),
            headers: self.headers().map(header).collect(),
            timestamp: Some(self.timestamp()).filter(|timestamp| *timestamp >= 0),
            ..producer::Record::new(topic)
        }
    }
}

impl RecordRef<'_> {
    /// See [`Record::forward_to`].
    #[must_use]
    pub fn forward_to<Via>(&self, topic: impl TopicName<Via>) -> producer::Record {
        self.to_record().forward_to(topic)
    }
}

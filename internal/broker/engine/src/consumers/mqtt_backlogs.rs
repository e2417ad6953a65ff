//! How far the sessions of MQTT have come in the routed topics. The MQTT server tells that, so that the built-in retention can wait.

use std::{collections::BTreeMap, sync::Arc};

use ottla_records::{LogId, Offset};
use parking_lot::Mutex;

use crate::Topics;

#[derive(Default)]
pub struct MqttBacklogs {
    routed_topics: Mutex<Vec<Arc<str>>>,
    firsts: Mutex<BTreeMap<LogId, Offset>>,
}

impl MqttBacklogs {
    /// Sessions may wait for any record of these topics, while [`set`](Self::set) has not told otherwise.
    pub fn expect(&self, routed_topics: Vec<Arc<str>>) {
        *self.routed_topics.lock() = routed_topics;
    }

    /// Sets the first offset that any session can need in each log. It is empty while this broker does not run the MQTT server.
    pub fn set(&self, firsts: BTreeMap<LogId, Offset>) {
        *self.firsts.lock() = firsts;
    }

    /// `None` stands for an unknown position.
    pub(crate) fn positions(&self, topics: &Topics) -> BTreeMap<LogId, Option<Offset>> {
        let routed = self.routed_topics.lock();
        let logs = routed.iter().filter_map(|name| topics.named(name)).flat_map(|it| &it.partitions);
        let mut positions = BTreeMap::from_iter(logs.map(|log| (log.id(), None)));
        positions.extend(self.firsts.lock().iter().map(|(log, first)| (*log, Some(*first))));
        positions
    }
}

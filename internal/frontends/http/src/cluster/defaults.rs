//! The defaults for retention on each broker. A broker with values of its own applies them to the partitions that it leads.

use std::collections::BTreeMap;

use ottla_engine::{
    Broker,
    settings::{BrokerSettings, Brokers},
};
use ottla_health::retention::concerns_retention;
use ottla_monitor::{PEER_TIMEOUT, other_nodes};

use super::calls::{Question, ask_each};

/// The settings of some brokers, before and after a change.
pub(crate) struct Defaults {
    /// `None` stands for all.
    pub(crate) brokers: Option<Vec<i32>>,
    pub(crate) old: BrokerSettings,
    pub(crate) new: BrokerSettings,
}

/// The answer to [`Question::OwnRetention`].
pub(crate) fn own_retention(broker: &Broker) -> BTreeMap<String, String> {
    let mut own = broker.settings().to_stored(Brokers::This);
    own.retain(|name, _| concerns_retention(name));
    own
}

/// The settings of this broker alone, without a change.
pub(crate) fn of_this(broker: &Broker) -> Defaults {
    let settings = BrokerSettings::clone(&broker.settings());
    Defaults { brokers: Some(vec![settings.node_id]), old: settings.clone(), new: settings }
}

/// The settings of all brokers, without a change. Brokers with equal values share an entry.
pub(crate) async fn of_all(broker: &Broker) -> Vec<Defaults> {
    let settings = broker.settings();
    let others = other_nodes(broker);
    let mut questions = others.iter().map(|node| (*node, Question::OwnRetention));
    let answers = ask_each::<BTreeMap<String, String>>(broker, &mut questions, PEER_TIMEOUT).await;
    let mut answers = BTreeMap::from_iter(answers.parts);
    let mut by_values = BTreeMap::from([(Some(own_retention(broker)), vec![settings.node_id])]);
    for node in others {
        by_values.entry(answers.remove(&node)).or_default().push(node);
    }
    // A broker that does not answer may keep everything today, and may take every new value.
    let unlimited =
        ["log.retention.ms", "log.retention.bytes"].map(|name| (name.to_owned(), "-1".to_owned()));
    let unlimited = BTreeMap::from(unlimited);
    let differ = by_values.len() > 1;
    let defaults = |(own, brokers): (Option<BTreeMap<String, String>>, Vec<i32>)| Defaults {
        brokers: differ.then_some(brokers),
        old: settings.with_own(own.as_ref().unwrap_or(&unlimited)),
        new: settings.with_own(&own.unwrap_or_default()),
    };
    by_values.into_iter().map(defaults).collect()
}

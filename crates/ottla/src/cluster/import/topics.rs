//! Gives the cluster the topics of the source. Those of earlier runs stay if the source still has them.

use std::collections::{HashMap, HashSet};

use ottla_records::{LogId, TopicId};
use ottla_storage::{NewTopic, ORDER_TOPIC, ORDER_VIEW, TopicRow, TopicStore};

use super::{Result, copier::Copier};

impl Copier<'_> {
    /// Returns the cluster's logs of each topic.
    pub(super) fn match_topics(&self) -> Result<HashMap<TopicId, Vec<LogId>>> {
        let by_name = HashMap::<&str, _>::from_iter(self.source.topics.iter().map(|it| (&*it.name, it)));
        let mut earlier = self.runtime.block_on(self.import.stores().load())?;
        let original = |copy: &TopicRow| by_name.get(&*copy.name).copied().filter(|it| can_become(copy, it));
        let matching =
            HashSet::<String>::from_iter(earlier.iter().filter_map(original).map(|it| it.name.clone()));
        // An ordered topic and its view can only be created together.
        let is_outdated = |copy: &mut TopicRow| {
            partner(copy).into_iter().chain([&*copy.name]).any(|it| !matching.contains(it))
        };
        let outdated = Vec::from_iter(earlier.extract_if(.., is_outdated).map(|it| it.id));
        self.runtime.block_on(self.import.remove_topics(&outdated))?;

        let mut logs = HashMap::new();
        for copy in earlier {
            let topic = by_name[&*copy.name];
            logs.insert(topic.id, self.update_topic(copy, topic)?);
        }
        for topic in &self.source.topics {
            if !logs.contains_key(&topic.id) {
                let partner = partner(topic).and_then(|name| by_name.get(name).copied());
                logs.extend(self.create_topic(topic, partner)?.into_iter().map(|row| (row.id, row.logs)));
            }
        }
        Ok(logs)
    }

    /// Returns all logs of the copy.
    fn update_topic(&self, mut copy: TopicRow, topic: &TopicRow) -> Result<Vec<LogId>> {
        let stores = self.import.stores();
        let has_settings = copy.settings == topic.settings
            || self.runtime.block_on(stores.set_settings(topic.id, topic.settings.clone(), u64::MAX))?;
        if copy.logs.len() < topic.logs.len() {
            let added = self.runtime.block_on(stores.add_partitions(topic.id, topic.logs.len() as u32))?;
            copy.logs.extend(added.into_iter().flatten());
        }
        if !has_settings || copy.logs.len() != topic.logs.len() {
            return Err(format!("another program has changed the cluster's topic {}", topic.name).into());
        }
        Ok(copy.logs)
    }

    /// Creates a topic, together with its partner.
    fn create_topic(&self, topic: &TopicRow, partner: Option<&TopicRow>) -> Result<Vec<TopicRow>> {
        let new = |row: &TopicRow| {
            let TopicRow { id, name, settings, logs, .. } = row.clone();
            NewTopic { id, name, partitions: logs.len() as u32, settings, replicas: None }
        };
        let stores = self.import.stores();
        let (ordered, view) = match partner {
            Some(view) if topic.settings.contains_key(ORDER_VIEW) => (topic, view),
            Some(ordered) => (ordered, topic),
            None => return Ok(vec![self.runtime.block_on(stores.create(new(topic)))?]),
        };
        Ok(self.runtime.block_on(stores.create_ordered(new(ordered), new(view)))?.into())
    }
}

/// Whether new settings and more partitions can make the copy equal to the topic.
fn can_become(copy: &TopicRow, topic: &TopicRow) -> bool {
    copy.id == topic.id && copy.logs.len() <= topic.logs.len() && partner(copy) == partner(topic)
}

/// The view of an ordered topic, or the ordered topic of a view.
fn partner(topic: &TopicRow) -> Option<&str> {
    [ORDER_VIEW, ORDER_TOPIC].iter().find_map(|name| topic.settings.get(*name)).map(String::as_str)
}

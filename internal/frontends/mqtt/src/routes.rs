//! Routes decide the Kafka topic and the key for each MQTT topic.

use std::{
    borrow::Cow,
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use ottla_mqtt_protocol::{FilterTree, names};
use thiserror::Error;

/// Sends the messages that match a filter to a Kafka topic.
#[derive(Clone, Debug, PartialEq)]
pub struct Route {
    pub(crate) given_filter: String,
    pub(crate) given_key: Option<String>,
    /// It has `+` for each named level.
    filter: String,
    pub(crate) topic: Arc<str>,
    /// `None` means the whole MQTT topic.
    key: Option<Vec<KeyPart>>,
}

#[derive(Clone, Debug, PartialEq)]
enum KeyPart {
    Text(String),
    Level(usize),
}

/// The reasons why a route is invalid.
#[derive(Debug, Eq, Error, PartialEq)]
pub enum RouteError {
    #[error("invalid filter: +, # and {{NAME}} must each be a whole level, and # must be the last one")]
    Filter,
    /// Two levels have the same name.
    #[error("the filter has {{{0}}} twice")]
    Twice(String),
    /// The key names a level that the filter does not have.
    #[error("the key has {{{0}}}, but the filter does not")]
    UnknownLevel(String),
    /// The key has an unmatched brace.
    #[error("the key has a brace without its partner")]
    Brace,
    #[error("invalid Kafka topic: {0}")]
    Topic(String),
}

impl Route {
    /// A route. A level of the filter may be `{NAME}`. That matches like `+`, and the key can use it.
    pub fn new(filter: &str, topic: &str, key: Option<&str>) -> Result<Self, RouteError> {
        let given_filter = filter.to_owned();
        let given_key = key.map(str::to_owned);
        let levels = Vec::from_iter(filter.split('/'));
        let names = Vec::from_iter(levels.iter().map(|level| level.strip_prefix('{')?.strip_suffix('}')));
        let filter =
            Vec::from_iter(levels.iter().zip(&names).map(|(level, name)| name.map_or(*level, |_| "+")))
                .join("/");
        if !names::is_text(&filter) || !names::is_filter(&filter) || filter.contains(['{', '}']) {
            return Err(RouteError::Filter);
        }
        let mut seen = BTreeSet::new();
        if let Some(twice) = names.iter().flatten().find(|name| !seen.insert(**name)) {
            return Err(RouteError::Twice(String::from(*twice)));
        }
        Ok(Self {
            given_filter,
            given_key,
            filter,
            topic: kafka_topic(topic)?,
            key: key.map(|key| key_parts(key, &names)).transpose()?,
        })
    }

    fn key<'a>(&self, name: &'a str) -> Cow<'a, str> {
        let Some(parts) = &self.key else { return name.into() };
        let mut key = String::new();
        for part in parts {
            key += match part {
                KeyPart::Text(text) => text,
                KeyPart::Level(index) => name.split('/').nth(*index).unwrap_or_default(),
            };
        }
        key.into()
    }
}

/// All routes. The first one that matches counts.
#[derive(Clone)]
pub struct Routes {
    pub(crate) routes: Vec<Route>,
    pub(crate) default_topic: Arc<str>,
    topics: BTreeSet<Arc<str>>,
    /// The position of each route, under its filter. A search needs the lock, because it writes to the tree's buffer.
    positions: Arc<Mutex<FilterTree<usize, ()>>>,
}

impl Routes {
    /// Routes, and the Kafka topic for the messages that match none.
    ///
    /// # Errors
    /// If that topic is invalid.
    pub fn new(routes: Vec<Route>, default_topic: &str) -> Result<Self, RouteError> {
        let default_topic = kafka_topic(default_topic)?;
        let topics = routes.iter().map(|route| &route.topic).chain([&default_topic]).cloned().collect();
        let mut positions = FilterTree::default();
        for (position, route) in routes.iter().enumerate() {
            positions.insert(&route.filter, position, ());
        }
        Ok(Self { routes, default_topic, topics, positions: Arc::new(Mutex::new(positions)) })
    }

    /// The Kafka topics.
    pub fn topics(&self) -> BTreeSet<&Arc<str>> {
        self.topics.iter().collect()
    }

    pub(crate) fn has_topic(&self, topic: &str) -> bool {
        self.topics.contains(topic)
    }

    /// Checks the topic for connects and disconnects. An empty name means none.
    ///
    /// # Errors
    /// If the name is invalid, or the topic has MQTT messages.
    pub fn check_events_topic(&self, name: &str) -> Result<(), RouteError> {
        if !name.is_empty() && self.topics().contains(&kafka_topic(name)?) {
            return Err(RouteError::Topic(format!("{name} has MQTT messages; choose another")));
        }
        Ok(())
    }

    /// The Kafka topic for an MQTT topic.
    pub(crate) fn topic_of(&self, name: &str) -> &Arc<str> {
        self.find(name).map_or(&self.default_topic, |route| &route.topic)
    }

    /// The Kafka topic and the key for an MQTT topic.
    pub(crate) fn topic_and_key<'a>(&self, name: &'a str) -> (&Arc<str>, Cow<'a, str>) {
        self.find(name).map_or((&self.default_topic, name.into()), |route| (&route.topic, route.key(name)))
    }

    /// The Kafka topics that can have messages for a filter.
    pub(crate) fn topics_for(&self, filter: &str) -> Vec<&str> {
        let mut topics = Vec::new();
        for route in self.routes.iter().filter(|route| names::overlap(&route.filter, filter)) {
            topics.push(&*route.topic);
            if names::covers(&route.filter, filter) {
                return topics;
            }
        }
        topics.push(&self.default_topic);
        topics
    }

    fn find(&self, name: &str) -> Option<&Route> {
        let mut first = usize::MAX;
        let tree = self.positions.lock().unwrap_or_else(PoisonError::into_inner);
        tree.for_each_match(name, &mut |_, positions| {
            // The tree lets `+` match the level `#` of an invalid name.
            if let Some((&position, ())) = positions.first_key_value()
                && position < first
                && names::matches(&self.routes[position].filter, name)
            {
                first = position;
            }
        });
        self.routes.get(first)
    }
}

impl PartialEq for Routes {
    fn eq(&self, other: &Self) -> bool {
        self.routes == other.routes && self.default_topic == other.default_topic
    }
}

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Routes")
            .field("routes", &self.routes)
            .field("default_topic", &self.default_topic)
            .finish()
    }
}

impl fmt::Display for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Route { given_filter, given_key, topic, .. } in &self.routes {
            match given_key {
                Some(key) => write!(f, "{given_filter:?} to {topic} with the key {key:?}, ")?,
                None => write!(f, "{given_filter:?} to {topic}, ")?,
            }
        }
        write!(
            f,
            "{} to {}",
            if self.routes.is_empty() { "everything" } else { "the rest" },
            self.default_topic
        )
    }
}

fn kafka_topic(name: &str) -> Result<Arc<str>, RouteError> {
    ottla_engine::validate(name).map_err(|error| RouteError::Topic(error.to_string()))?;
    match ottla_engine::is_internal(name) || name == ottla_engine::MQTT_REFUSED_TOPIC {
        true => Err(RouteError::Topic(format!("{name} is internal"))),
        false => Ok(name.into()),
    }
}

/// `names` has the name of each level of the filter.
fn key_parts(mut key: &str, names: &[Option<&str>]) -> Result<Vec<KeyPart>, RouteError> {
    let mut parts = Vec::new();
    loop {
        let text = key.split('{').next().filter(|text| !text.contains('}')).ok_or(RouteError::Brace)?;
        parts.push(KeyPart::Text(text.into()));
        let Some(rest) = key.get(text.len() + 1..) else { return Ok(parts) };
        let (name, rest) = rest.split_once('}').ok_or(RouteError::Brace)?;
        let index = names.iter().position(|it| *it == Some(name));
        parts.push(KeyPart::Level(index.ok_or_else(|| RouteError::UnknownLevel(name.into()))?));
        key = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes() -> Routes {
        let machines = Route::new("plants/{plant}/machines/{id}/#", "machines", Some("{id} in {plant}!"));
        Routes::new(vec![machines.unwrap(), Route::new("plants/#", "plants", None).unwrap()], "mqtt").unwrap()
    }

    #[test]
    fn the_first_match_decides_topic_and_key() {
        for (name, topic, key) in [
            ("plants/ulm/machines/7/heat", "machines", "7 in ulm!"),
            ("plants/ulm/gate", "plants", "plants/ulm/gate"),
            ("lamps/7", "mqtt", "lamps/7"),
        ] {
            assert_eq!(routes().topic_and_key(name), (&topic.into(), key.into()));
        }
    }

    #[test]
    fn the_tree_finds_the_route_that_a_search_in_order_finds() {
        let filters = ["a/b/c", "a/+", "+/b", "a/{x}", "a/b/#", "$a/#", "+/+/c", "a/#", "/+", "+", "#"];
        let mut list = Vec::from_iter(
            filters.iter().enumerate().map(|(at, it)| Route::new(it, &format!("t{at}"), None).unwrap()),
        );
        for _ in 0..2 {
            for _ in 0..list.len() {
                list.rotate_left(1);
                for count in 0..=list.len() {
                    let routes = Routes::new(list[..count].to_vec(), "mqtt").unwrap();
                    for name in ["a", "b", "a/", "/", "a/b", "b/b", "a/b/c", "b/b/c", "a/b/c/d", "$a/b", "$b"]
                    {
                        let expected = list[..count].iter().find(|it| names::matches(&it.filter, name));
                        assert_eq!(routes.find(name), expected, "{name} with {routes}");
                    }
                }
            }
            list.reverse();
        }
    }

    #[test]
    fn a_filter_touches_only_the_topics_that_can_have_its_messages() {
        for (filter, topics) in [
            ("plants/+/machines/7", &["machines"][..]),
            ("plants/ulm/#", &["machines", "plants"]),
            ("+/gate", &["plants", "mqtt"]),
            ("lamps/#", &["mqtt"]),
        ] {
            assert_eq!(routes().topics_for(filter), topics);
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (filter, topic, key, error) in [
            ("a/#/b", "t", None, RouteError::Filter),
            ("a/x{b}", "t", None, RouteError::Filter),
            ("{a}/{a}", "t", None, RouteError::Twice("a".into())),
            ("{a}", "t", Some("{b}"), RouteError::UnknownLevel("b".into())),
            ("{a}", "t", Some("{a"), RouteError::Brace),
            ("{a}", "t", Some("a}"), RouteError::Brace),
            ("a", "__mqtt_refused", None, RouteError::Topic("__mqtt_refused is internal".into())),
            ("a", "__mqtt_state", None, RouteError::Topic("__mqtt_state is internal".into())),
        ] {
            assert_eq!(Route::new(filter, topic, key).unwrap_err(), error);
        }
    }
}

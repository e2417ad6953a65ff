//! Ordered topics: a topic with `order.view` has a view, which is a read-only topic with all its records in one order.
//!
//! The view is an ordinary log. The storage appends a copy of each batch and marker to it; see [`Produced::order_view`]. So
//! reads, groups and retention treat it like any other. The two topics are created and deleted in one change.
//!
//! [`Produced::order_view`]: ottla_storage::Produced::order_view

use std::{collections::BTreeMap, sync::Arc};

use ottla_security::{Operation, ResourceKind};
use ottla_storage::{
    CreateTopicError, NewTopic, ORDER_TOPIC, ORDER_VIEW, StateStoreError, Storage, StoredSettings, TopicRow,
    TopicState,
};

use super::{Catalog, CreateError};
use crate::{
    LiveSettings, Topic, Topics,
    metadata::{
        internal_topics,
        topics::{Order, fresh_id},
    },
    names,
    settings::{BrokerSettings, TopicSettings},
};

impl Catalog {
    /// The second topic for which this operation needs the same permission. Reading a view reveals the records of its topic,
    /// and deleting an ordered topic deletes its view.
    pub fn also_affected(&self, operation: Operation, kind: ResourceKind, name: &str) -> Option<Arc<str>> {
        let other = match (kind, operation) {
            (ResourceKind::Topic, Operation::Read) => Topics::viewed_by,
            (ResourceKind::Topic, Operation::Delete) => Topics::view_of,
            _ => return None,
        };
        let topics = self.topics();
        let topic = topics.named(name).filter(|topic| !matches!(topic.order, Order::None))?;
        Some(other(&topics, topic)?.name.clone())
    }

    /// The settings that the view would get if the topic were created now, with these settings and partitions.
    pub(super) fn first_view_settings(
        &self,
        topic: &Topic,
        given: &TopicSettings,
        partitions: usize,
    ) -> TopicSettings {
        given.of_view(&topic.name, partitions as u32, &self.env.settings())
    }

    /// Gives the view of a topic its new retention, before the topic gets these settings and partitions. Returns `false` if
    /// another broker has changed the view in the meantime.
    pub(super) async fn adapt_view_retention(
        &self,
        topic: &Topic,
        given: &TopicSettings,
        partitions: usize,
    ) -> Result<bool, StateStoreError> {
        let Some(view) = self.topics().view_of(topic).cloned() else { return Ok(true) };
        let old = self.first_view_settings(topic, &topic.given, topic.partitions.len());
        let new = self.first_view_settings(topic, given, partitions);
        let next = view.given.following_topic(&old, &new, &self.env.settings());
        Ok(next == view.given || self.replace_settings(&view, next).await?)
    }

    /// Lets all views keep as much as their topics, before the broker gets these settings.
    pub(crate) async fn prepare_views(&self, new: &BrokerSettings) -> Result<bool, StateStoreError> {
        let topics = self.topics();
        let old = self.env.settings();
        for topic in topics.all() {
            let Some(view) = topics.view_of(topic) else { continue };
            let next = view.given.following_defaults(&topic.given, topic.partitions.len(), [&old, new]);
            if next != view.given && !self.replace_settings(view, next).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Stores an ordered topic and its view. Returns the topic's row, and the view with its log.
    pub(super) async fn store_ordered(
        &self,
        topic: NewTopic,
        settings: &TopicSettings,
        view_name: &str,
    ) -> Result<(TopicRow, Arc<Topic>), CreateTopicError> {
        let given = settings.of_view(&topic.name, topic.partitions, &self.env.settings());
        let view = NewTopic {
            id: fresh_id(&*self.env.random),
            name: view_name.into(),
            partitions: 1,
            settings: given.to_stored(),
            replicas: topic.replicas,
        };
        let [topic, view] = self.env.storage.topics().create_ordered(topic, view).await?;
        Ok((topic, Arc::new(Topic::open(&*self.env.storage, &self.env.settings(), view, given))))
    }
}

/// Does the work of [`Catalog::prepare_views`] at a start with other defaults than the `earlier` ones. It must precede the opening of
/// the logs, which could delete records at once. Returns `false` if another broker has made a change in the meantime.
pub(crate) async fn prepare_stored_views(
    storage: &dyn Storage,
    earlier: &StoredSettings,
    configured: &BrokerSettings,
) -> Result<bool, StateStoreError> {
    let seen = match storage.cluster() {
        Some(cluster) => cluster.versions().await?.topics,
        None => 0,
    };
    let mut rows = storage.topics().load().await?;
    let is_of_pair =
        |row: &TopicRow| [ORDER_VIEW, ORDER_TOPIC].iter().any(|it| row.settings.contains_key(*it));
    rows.retain(|row| row.state == TopicState::Live && is_of_pair(row));
    if rows.is_empty() {
        return Ok(true);
    }
    let mut old = BrokerSettings::default();
    for (name, text) in earlier {
        let _unknown_to_this_release = old.apply(name, text);
    }
    let old = LiveSettings::load(storage, old).await?.broker();
    let new = LiveSettings::load(storage, configured.clone()).await?.broker();
    let by_name = BTreeMap::from_iter(rows.iter().map(|row| (&row.name, row)));
    for view in &rows {
        if let Some(topic) = view.settings.get(ORDER_TOPIC).and_then(|name| by_name.get(name))
            && let (Ok(given), Ok(of_topic)) =
                (TopicSettings::of_stored(&view.settings), TopicSettings::of_stored(&topic.settings))
            && let next = given.following_defaults(&of_topic, topic.logs.len(), [&old, &new])
            && next != given
            && !storage.topics().set_settings(view.id, next.to_stored(), seen).await?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Checks `order.view` and `order.topic` for a new topic. Returns the name of its view, which may still be taken.
pub(super) fn check_order<'a>(
    topic: &str,
    settings: &'a TopicSettings,
) -> Result<Option<&'a str>, CreateError> {
    let refuse = |why: String| Err(CreateError::View(why));
    if settings.viewed_name().is_some() {
        return refuse(format!(
            "only the broker sets {ORDER_TOPIC}: create the ordered topic with {ORDER_VIEW} instead"
        ));
    }
    let Some(view) = settings.view_name() else { return Ok(None) };
    if let Err(error) = names::validate(view) {
        refuse(format!("{ORDER_VIEW} must be a name for the new view: {error}"))
    } else if names::metric_name(view) == names::metric_name(topic) {
        refuse(format!("{ORDER_VIEW} must differ from the name of the topic; '.' and '_' count as equal"))
    } else if internal_topics::is_internal(view) || internal_topics::is_internal(topic) {
        refuse("an internal topic can neither have a view nor be one".into())
    } else {
        Ok(Some(view))
    }
}

/// The error for a view whose name is taken. With [`CreateError::Exists`], clients would assume that the ordered topic exists.
pub(super) fn view_name_taken(view: &str) -> CreateError {
    CreateError::View(format!(
        "{ORDER_VIEW} must name a new topic, but '{view}' is taken. If a client has created it by asking for it, stop that \
         client and delete the topic"
    ))
}

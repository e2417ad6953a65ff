//! Ordered topics: a topic with `order.view` has a view, which is a read-only topic with all its records in one order.
//!
//! The view is an ordinary log. The storage appends a twin of each batch and marker to it; see [`Produced::order_view`]. So
//! reads, groups and retention treat it like any other. The two topics are created and deleted in one change.
//!
//! [`Produced::order_view`]: ottla_storage::Produced::order_view

use std::sync::{Arc, OnceLock};

use ottla_lean::SortedMap;
use ottla_security::{Operation, ResourceKind};
use ottla_storage::{
    CreateTopicError, Log, NewTopic, ORDER_TOPIC, ORDER_VIEW, StateStoreError, Storage, StoredSettings,
    TopicRow, TopicState,
};

use crate::{
    Broker, CreateError, ProduceError, Topic, TopicRequest, Topics,
    client_settings::ClientSettings,
    internal, names,
    settings::{BrokerSettings, TopicSettings},
    topics::fresh_id,
};

/// Tells whether a topic is plain, ordered, or a view.
#[derive(Clone, Debug)]
pub(crate) enum Order {
    None,
    /// An ordered topic. It has the log of its view once both are in a snapshot.
    Topic(OnceLock<Arc<dyn Log>>),
    View,
}

impl Order {
    pub(crate) fn of(settings: &TopicSettings) -> Self {
        match (settings.view_name(), settings.viewed_name()) {
            (Some(_), _) => Self::Topic(OnceLock::new()),
            (None, Some(_)) => Self::View,
            (None, None) => Self::None,
        }
    }
}

impl Topic {
    /// Whether it is the view of an ordered topic.
    pub fn is_view(&self) -> bool {
        matches!(self.order, Order::View)
    }

    /// Checks that clients can write to the topic.
    ///
    /// # Errors
    /// If it is internal or a view.
    pub fn check_writable(&self) -> Result<(), ProduceError> {
        match &self.order {
            _ if self.is_internal => Err(ProduceError::Internal),
            Order::View => Err(ProduceError::View(self.given.viewed_name().unwrap_or_default().into())),
            Order::Topic(view) if view.get().is_none() => Err(ProduceError::ViewMissing),
            _ => Ok(()),
        }
    }

    /// The log that gets the twins of the topic's batches.
    pub(crate) fn order_view(&self) -> Option<Arc<dyn Log>> {
        match &self.order {
            Order::Topic(view) => view.get().cloned(),
            Order::None | Order::View => None,
        }
    }
}

impl Topics {
    /// The view of an ordered topic.
    pub fn view_of(&self, topic: &Topic) -> Option<&Arc<Topic>> {
        self.named(topic.given.view_name()?).filter(|view| view.given.viewed_name() == Some(&topic.name))
    }

    /// The ordered topic of a view.
    pub fn viewed_by(&self, view: &Topic) -> Option<&Arc<Topic>> {
        self.named(view.given.viewed_name()?).filter(|topic| topic.given.view_name() == Some(&view.name))
    }

    /// Gives an ordered topic the log of its view. `added` is either of the two.
    pub(crate) fn link_view(&self, added: &Topic) {
        let topic = self.viewed_by(added).map_or(added, |topic| topic);
        if let (Order::Topic(link), Some(log)) =
            (&topic.order, self.view_of(topic).and_then(|view| view.partition(0)))
        {
            link.get_or_init(|| log.clone());
        }
    }
}

impl TopicRequest {
    /// The name of the view that the request would create too. The client needs the permission for both names.
    pub fn view_name(&self) -> Option<&str> {
        self.settings.iter().rfind(|(name, _)| name == ORDER_VIEW)?.1.as_deref().map(str::trim)
    }
}

impl Broker {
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
    pub(crate) fn first_view_settings(
        &self,
        topic: &Topic,
        given: &TopicSettings,
        partitions: usize,
    ) -> TopicSettings {
        given.of_view(&topic.name, partitions as u32, &self.settings())
    }

    /// Lets the view of a topic keep more records, before the topic gets these settings and partitions. Returns `false` if
    /// another broker has changed the view in the meantime.
    pub(crate) async fn extend_view_retention(
        &self,
        topic: &Topic,
        given: &TopicSettings,
        partitions: usize,
    ) -> Result<bool, StateStoreError> {
        let Some(view) = self.topics().view_of(topic).cloned() else { return Ok(true) };
        let old = self.first_view_settings(topic, &topic.given, topic.partitions.len());
        let (new, broker) = (self.first_view_settings(topic, given, partitions), self.settings());
        let next = view.given.following((&old, &broker), (&new, &broker));
        Ok(next == view.given || self.replace_settings(&view, next).await?)
    }

    /// The same for all views, before the broker gets these settings.
    pub(crate) async fn prepare_views(&self, new: &BrokerSettings) -> Result<bool, StateStoreError> {
        let (topics, old) = (self.topics(), self.settings());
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
    pub(crate) async fn store_ordered(
        &self,
        topic: NewTopic,
        settings: &TopicSettings,
        view_name: &str,
    ) -> Result<(TopicRow, Arc<Topic>), CreateTopicError> {
        let given = settings.of_view(&topic.name, topic.partitions, &self.settings());
        let view = NewTopic {
            id: fresh_id(&**self.random()),
            name: view_name.into(),
            partitions: 1,
            settings: given.to_stored(),
            replicas: topic.replicas,
        };
        let [topic, view] = self.storage().topics().create_ordered(topic, view).await?;
        Ok((topic, Arc::new(Topic::open(self.storage(), &self.settings(), view, given))))
    }
}

/// Does the work of [`Broker::prepare_views`] at a start with other defaults than the `earlier` ones. It must precede the opening of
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
    let old = ClientSettings::load(storage, old).await?.broker();
    let new = ClientSettings::load(storage, configured.clone()).await?.broker();
    let by_name = SortedMap::from_iter(rows.iter().map(|row| (&row.name, row)));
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
pub(crate) fn check_order<'a>(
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
    } else if internal::is_internal(view) || internal::is_internal(topic) {
        refuse("an internal topic can neither have a view nor be one".into())
    } else {
        Ok(Some(view))
    }
}

/// The error for a view whose name is taken. With [`CreateError::Exists`], clients would assume that the ordered topic exists.
pub(crate) fn view_name_taken(view: &str) -> CreateError {
    CreateError::View(format!(
        "{ORDER_VIEW} must name a new topic, but '{view}' is taken. If a client has created it by asking for it, stop that \
         client and delete the topic"
    ))
}

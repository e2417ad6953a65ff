//! Checks and stores new topics. The store gets many before it answers the first, so they share its syncs. They are
//! published together.

use std::{collections::HashMap, panic::resume_unwind, sync::Arc};

use futures_util::future::join_all;
use ottla_storage::{CreateTopicError, NewTopic, StateStoreError};
use tokio::task::JoinSet;

use super::{
    Catalog, CreateError, TopicOutcome, TopicRequest,
    memory::new_topic_bytes,
    ordered::{check_order, view_name_taken},
};
use crate::{PARTITIONS_MAX, Topic, Topics, metadata::topics::fresh_id, names, settings::TopicSettings};

/// How many topics are stored at the same time. The store writes them in one transaction.
const STORED_AT_ONCE: usize = 1000;

/// A topic that passed the checks: the request, the number of partitions, and the settings.
type Checked = (TopicRequest, u32, TopicSettings);

impl Catalog {
    /// Checks a request to create a topic. Returns the number of partitions and the settings that the topic
    /// would get.
    pub fn check_create(&self, request: &TopicRequest) -> Result<(u32, TopicSettings), CreateError> {
        self.creation_checker()(request)
    }

    /// The same for several requests. Each is checked as if the earlier ones had created their topics.
    pub fn creation_checker(&self) -> impl FnMut(&TopicRequest) -> Result<(u32, TopicSettings), CreateError> {
        let mut claimed = Claimed::default();
        move |request| self.claim(request, &mut claimed)
    }

    /// The [replication factor](Topic::replicas) to store for a new topic. `None` if nobody has chosen one.
    pub fn chosen_replicas(&self, asked: Option<i16>) -> Option<i16> {
        let settings = self.env.settings();
        asked.or(settings.given("default.replication.factor").map(|_| settings.default_replication_factor))
    }

    /// Creates topics, each with its own outcome.
    pub(crate) async fn create_batch(&self, requests: &[TopicRequest]) -> Vec<TopicOutcome<CreateError>> {
        let mut claimed = Claimed::default();
        let storing = join_all(requests.iter().map(|request| {
            let checked = self.claim(request, &mut claimed);
            async move {
                let (partitions, settings) = checked?;
                self.check_known_to_all(&TopicSettings::default(), &settings).await?;
                self.store_new(request, partitions, settings).await
            }
        }));
        let outcomes = storing.await;
        if outcomes.iter().any(Result::is_ok) {
            let created = outcomes.iter().flatten().flat_map(|(topic, view)| view.iter().chain([topic]));
            self.publish(|topics| topics.insert(created.cloned()));
        }
        outcomes.into_iter().map(|outcome| Ok(outcome?.0)).collect()
    }

    pub(crate) fn check_all(
        &self,
        requests: Vec<TopicRequest>,
    ) -> Result<Vec<Checked>, (usize, CreateError)> {
        let mut claimed = Claimed::default();
        let check = |(index, request): (usize, TopicRequest)| {
            let (partitions, settings) =
                self.check_beside(&request, &claimed).map_err(|error| (index, error))?;
            claimed.add(&request.name, partitions, &settings);
            self.check_declared_memory(claimed.held_bytes).map_err(|error| (index, error))?;
            Ok((request, partitions, settings))
        };
        requests.into_iter().enumerate().map(check).collect()
    }

    pub(crate) async fn store_all(
        self: &Arc<Self>,
        checked: Vec<Checked>,
    ) -> Result<(), (usize, CreateError)> {
        let mut created = Vec::with_capacity(checked.len());
        let mut failed = None;
        let mut storing = JoinSet::new();
        let mut checked = checked.into_iter().enumerate();
        loop {
            while storing.len() < STORED_AT_ONCE
                && failed.is_none()
                && let Some((index, (request, partitions, settings))) = checked.next()
            {
                let catalog = self.clone();
                storing.spawn(async move {
                    let stored = catalog.store_new(&request, partitions, settings).await;
                    stored.map_err(|error| (index, error))
                });
            }
            match storing.join_next().await {
                Some(Ok(Ok((topic, view)))) => created.extend(view.into_iter().chain([topic])),
                Some(Ok(Err(error))) => failed = Some(error),
                Some(Err(error)) => match error.try_into_panic() {
                    Ok(panic) => resume_unwind(panic),
                    Err(_) => {
                        failed = Some((0, StateStoreError::Failed("the broker is stopping".into()).into()))
                    }
                },
                None => break,
            }
        }
        // Publish the stored topics, even if others failed.
        self.publish(|topics| topics.insert(created));
        failed.map_or(Ok(()), Err)
    }

    /// Checks a request as if the `claimed` topics existed, and adds it to them.
    fn claim(
        &self,
        request: &TopicRequest,
        claimed: &mut Claimed,
    ) -> Result<(u32, TopicSettings), CreateError> {
        let (partitions, settings) = self.check_beside(request, claimed)?;
        settings.check_lengths()?;
        self.check_throttled_growth(claimed.throttled_bytes, settings.throttled_bytes())
            .map_err(CreateError::Limit)?;
        let more = claimed.held_bytes + new_topic_bytes(&request.name, partitions, &settings);
        self.check_new_topic_memory(&request.name, more)?;
        claimed.add(&request.name, partitions, &settings);
        Ok((partitions, settings))
    }

    /// Checks a request as if the `claimed` topics existed, without the limits that only clients have.
    fn check_beside(
        &self,
        request: &TopicRequest,
        claimed: &Claimed,
    ) -> Result<(u32, TopicSettings), CreateError> {
        let name = &request.name;
        let topics = self.topics();
        names::validate(name)?;
        match claimed.holder(&topics, name) {
            Some(other) if other == name => return Err(CreateError::Exists(name.clone())),
            Some(other) => return Err(CreateError::Collision(name.clone(), other.to_owned())),
            None => {}
        }
        let taken = topics.partitions() + claimed.partitions + usize::from(request.view_name().is_some());
        let (partitions, settings) = self.check_new(request, PARTITIONS_MAX.saturating_sub(taken))?;
        match check_order(name, &settings)? {
            Some(view) if claimed.holder(&topics, view).is_some() => Err(view_name_taken(view)),
            _ => Ok((partitions, settings)),
        }
    }

    /// Checks everything but the name. `left` is the number of partitions that the broker can still have.
    fn check_new(&self, request: &TopicRequest, left: usize) -> Result<(u32, TopicSettings), CreateError> {
        let given = request.settings.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
        let settings = TopicSettings::validate(given)?;
        settings.refuse_own_target(&request.name)?;
        self.check_supported(&TopicSettings::default(), &settings)?;
        let partitions = match request.partitions {
            None => self.env.settings().num_partitions,
            Some(wanted) => match u32::try_from(wanted) {
                Ok(wanted) if wanted > 0 => wanted,
                _ => return Err(CreateError::Partitions("a topic has at least one partition".into())),
            },
        };
        if partitions as usize > left {
            let what =
                format!("the broker supports at most {PARTITIONS_MAX} partitions, and {left} are left");
            return Err(CreateError::Partitions(what));
        }
        self.check_replication(request)?;
        Ok((partitions, settings))
    }

    fn check_replication(&self, request: &TopicRequest) -> Result<(), CreateError> {
        let wanted = self.replication_wanted(request);
        if wanted < 1 {
            return Err(CreateError::ReplicationFactor("a replication factor is at least 1".into()));
        }
        let brokers = self.env.ownership.view().nodes.len();
        if usize::from(wanted.unsigned_abs()) > brokers && self.env.settings().strict_replication {
            let what = format!(
                "replication factor {wanted} is larger than the number of brokers, which is {brokers}"
            );
            return Err(CreateError::ReplicationFactor(what));
        }
        Ok(())
    }

    fn replication_wanted(&self, request: &TopicRequest) -> i16 {
        request.replication_factor.unwrap_or(self.env.settings().default_replication_factor)
    }

    /// Stores a checked topic and opens its logs. Returns it, and its view if it has one. Clients do not see them yet.
    async fn store_new(
        &self,
        request: &TopicRequest,
        partitions: u32,
        settings: TopicSettings,
    ) -> Result<(Arc<Topic>, Option<Arc<Topic>>), CreateError> {
        let new = NewTopic {
            id: fresh_id(&*self.env.random),
            name: request.name.clone(),
            partitions,
            settings: settings.to_stored(),
            replicas: self.chosen_replicas(request.replication_factor),
        };
        let (row, view) = match settings.view_name() {
            Some(view) => self.store_ordered(new, &settings, view).await.map(|(row, view)| (row, Some(view))),
            None => self.env.storage.topics().create(new).await.map(|row| (row, None)),
        }
        .map_err(|error| match error {
            CreateTopicError::Exists(name) if name == request.name => CreateError::Exists(name),
            CreateTopicError::Exists(view) => view_name_taken(&view),
            CreateTopicError::Store(error) => CreateError::Store(error),
        })?;
        let topic = Arc::new(Topic::open(&*self.env.storage, &self.env.settings(), row, settings));
        tracing::debug!(topic = &*topic.name, partitions = topic.partitions.len(), "created a topic");
        self.env.notices.without_effect(&topic.name, &topic.given);
        let wanted = self.replication_wanted(request);
        if wanted > 1 && self.env.ownership.owns_all_shards() {
            self.env.notices.fewer_replicas(&topic.name, wanted);
        }
        Ok((topic, view))
    }
}

/// The names, partitions and memory that earlier topics of a batch have taken.
#[derive(Default)]
struct Claimed {
    /// The names, by the form in which colliding ones are equal.
    names: HashMap<String, String>,
    partitions: usize,
    throttled_bytes: usize,
    held_bytes: usize,
}

impl Claimed {
    /// Adds a topic, and its view if it has one.
    fn add(&mut self, name: &str, partitions: u32, settings: &TopicSettings) {
        let view = settings.view_name();
        self.names.extend([name].into_iter().chain(view).map(|name| (names::metric_name(name), name.into())));
        self.partitions += partitions as usize + usize::from(view.is_some());
        self.throttled_bytes += settings.throttled_bytes();
        self.held_bytes += new_topic_bytes(name, partitions, settings);
    }

    /// The existing or claimed topic that has this name, or collides with it.
    fn holder<'a>(&'a self, topics: &'a Topics, name: &str) -> Option<&'a str> {
        let metric_name = names::metric_name(name);
        let existing = topics.named(name).or_else(|| topics.with_metric_name(&metric_name));
        existing.map(|topic| &*topic.name).or(self.names.get(&metric_name).map(String::as_str))
    }
}

//! The settings of groups.

use std::{sync::Arc, time::Duration};

use ottla_coordinator::{
    classic::ClassicSettings,
    consumer::{ConsumerSettings, EmbeddedProtocol},
    share::MemberSettings,
    streams::StreamsSettings,
};

use crate::{
    metadata::live_settings::OwnSettingsOfGroups,
    services::periodic,
    settings::{BrokerSettings, QueueSettings},
};

/// Reads the topic names from the metadata of a member of a classic consumer group. Returns `None` if the
/// metadata is invalid. The protocol adapter knows the format.
pub type SubscriptionTopics = fn(&[u8]) -> Option<Vec<Arc<str>>>;

/// The settings of groups, and the functions of the protocol adapter that they need.
#[derive(Clone, Debug)]
pub struct GroupSettings {
    pub classic: Arc<ClassicSettings>,
    /// The settings of KIP-848 groups that have none of their own.
    pub consumer: ConsumerSettings,
    /// The interval between checks for expired offsets (`offsets.retention.check.interval.ms`).
    pub expiry_interval: Duration,
    /// Reads the subscription of a member of a classic consumer group.
    pub subscription_topics: SubscriptionTopics,
    /// Reads and writes the data that consumers of classic groups exchange.
    pub embedded: EmbeddedProtocol,
    pub(super) broker: Arc<BrokerSettings>,
    /// The settings that clients gave to single groups.
    pub(super) own: OwnSettingsOfGroups,
}

impl GroupSettings {
    /// Derives the settings of groups from those of the broker.
    pub fn new(
        settings: &BrokerSettings,
        subscription_topics: SubscriptionTopics,
        embedded: EmbeddedProtocol,
    ) -> Self {
        let classic = ClassicSettings {
            initial_rebalance_delay: settings.group_initial_rebalance_delay,
            session_timeout_min: settings.group_session_timeout_min,
            session_timeout_max: settings.group_session_timeout_max,
            group_size_max: settings.group_max_size as usize,
            ..ClassicSettings::default()
        };
        let consumer = ConsumerSettings {
            session_timeout: settings.group_consumer_session_timeout,
            heartbeat_interval: settings.group_consumer_heartbeat_interval,
            max_size: settings.group_consumer_max_size as usize,
            assignors: settings.group_consumer_assignors.clone(),
            assignment_interval: settings.group_consumer_assignment_interval,
            epoch_min: 0,
        };
        Self {
            classic: Arc::new(classic),
            consumer,
            expiry_interval: periodic::offset_expiry(settings),
            subscription_topics,
            embedded,
            broker: Arc::new(settings.clone()),
            own: OwnSettingsOfGroups::default(),
        }
    }

    /// The settings after those of the broker changed.
    pub(super) fn renewed(&self, settings: &BrokerSettings) -> Self {
        let next = Self::new(settings, self.subscription_topics, self.embedded);
        Self { own: self.own.clone(), ..next }.with_lowest_epoch(self.consumer.epoch_min)
    }

    /// Sets the lowest generation or epoch that a group may begin.
    pub(super) fn with_lowest_epoch(mut self, epoch: i32) -> Self {
        Arc::make_mut(&mut self.classic).generation_min = epoch;
        self.consumer.epoch_min = epoch;
        self
    }

    /// The settings for the members of a share group.
    pub(super) fn share(&self, group: &str) -> MemberSettings {
        let own = self.own.read().get(group).cloned().unwrap_or_default();
        MemberSettings { epoch_min: self.consumer.epoch_min, ..QueueSettings::of(&own, &self.broker).members }
    }

    pub(super) fn is_work_queue(&self, group: &str) -> bool {
        self.own.read().get(group).is_some_and(|own| QueueSettings::of(own, &self.broker).is_work_queue)
    }

    pub(super) fn streams(&self, group: &str) -> StreamsSettings {
        let own = self.own.read().get(group).cloned().unwrap_or_default();
        StreamsSettings { epoch_min: self.consumer.epoch_min, ..own.streams(&self.broker) }
    }

    /// The settings of a KIP-848 group.
    pub(super) fn consumer(&self, group: &str) -> ConsumerSettings {
        let mut consumer = self.consumer.clone();
        if let Some(own) = self.own.read().get(group) {
            own.override_times(&mut consumer);
        }
        consumer
    }
}

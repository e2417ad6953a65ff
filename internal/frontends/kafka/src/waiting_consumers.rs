//! Notices a consumer that waits for its topic. Some clients join their group only when the topic exists, and others create it first.
//! So the only sign of their interest is one connection that asks for both the missing topic and the group's coordinator.
//!
//! An admin client can ask the same. So a connection that produces or administers takes its questions back.

use std::mem;

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::ApiKey;

use crate::{
    context::Context,
    missing_topics::{AskedGroup, MissingTopics},
};

/// How many missing topics a connection remembers.
const TOPICS_MAX: usize = 32;
/// A consumer sends none of these before it has joined its group.
const OF_OTHER_CLIENTS: [ApiKey; 10] = [
    ApiKey::PRODUCE,
    ApiKey::CREATE_TOPICS,
    ApiKey::DELETE_TOPICS,
    ApiKey::LIST_GROUPS,
    ApiKey::DESCRIBE_GROUPS,
    ApiKey::CONSUMER_GROUP_DESCRIBE,
    ApiKey::DELETE_GROUPS,
    ApiKey::OFFSET_FETCH,
    ApiKey::OFFSET_COMMIT,
    ApiKey::OFFSET_DELETE,
];

impl Context {
    pub(crate) fn note_coordinator_request(&self, group: &str) {
        let asked = &mut *self.session.missing_topics.borrow_mut();
        match &asked.group {
            AskedGroup::None => {
                asked.group = AskedGroup::One(group.into());
                asked.forget_old(self.broker().clock().monotonic());
                for (topic, _) in &asked.topics {
                    asked.has_reported |= self.report_missing(group, topic);
                }
            }
            AskedGroup::One(known) if **known == *group => {}
            _ => self.take_back(asked),
        }
    }

    pub(crate) fn note_missing_topic(&self, topic: &str, may_create: bool) {
        // The admin client of such a library asks in this way, and its consumer needs no help then.
        if !may_create && self.joins_without_its_topic() {
            return;
        }
        let asked = &mut *self.session.missing_topics.borrow_mut();
        let now = self.broker().clock().monotonic();
        asked.forget_old(now);
        if ottla_engine::validate(topic).is_err() || asked.topics.iter().any(|(known, _)| **known == *topic) {
            return;
        }
        if asked.topics.len() < TOPICS_MAX {
            asked.topics.push((topic.into(), now));
        }
        if let AskedGroup::One(group) = &asked.group {
            asked.has_reported |= self.report_missing(group, topic);
        }
    }

    /// Notes whether a request shows that its client is no waiting consumer.
    pub(crate) fn note_role(&self, api: ApiKey) {
        if OF_OTHER_CLIENTS.contains(&api) && (api == ApiKey::PRODUCE || !self.session.has_joined.get()) {
            self.take_back(&mut self.session.missing_topics.borrow_mut());
        }
    }

    fn take_back(&self, asked: &mut MissingTopics) {
        if let AskedGroup::One(group) = mem::replace(&mut asked.group, AskedGroup::NoConsumer)
            && asked.has_reported
        {
            self.broker().env().consumer_watch().outbox.note_no_consumer(&group, self.asker());
        }
    }

    /// Returns whether it has reported the topic.
    fn report_missing(&self, group: &str, topic: &str) -> bool {
        let counts = self.allows_silently(Operation::Read, ResourceKind::Group, group)
            && self.allows_silently(Operation::Read, ResourceKind::Topic, topic);
        if counts {
            self.broker().env().consumer_watch().outbox.note_missing_topic(group, self.asker(), topic);
        }
        counts
    }

    fn asker(&self) -> (i32, u64) {
        (self.identity.node_id, self.session.connection.id)
    }
}

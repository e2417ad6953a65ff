//! Notices a consumer that waits for its topic. Some clients join their group only when the topic exists, and others create it first.
//! So the only sign of their interest is one connection that asks for both the missing topic and the group's coordinator.

use std::time::Duration;

use ottla_engine::rules::{Operation, ResourceKind};

use crate::context::Context;

/// How long a connection remembers a missing topic, and how many.
const MEMORY_TIME: Duration = Duration::from_secs(10);
const TOPICS_MAX: usize = 32;

/// The questions of one connection.
#[derive(Debug, Default)]
pub(crate) struct MissingTopics {
    group: AskedGroup,
    /// With the time of the question.
    topics: Vec<(Box<str>, Duration)>,
}

#[derive(Debug, Default)]
enum AskedGroup {
    #[default]
    None,
    One(Box<str>),
    /// The client is no single consumer.
    Several,
}

impl MissingTopics {
    fn forget_old(&mut self, now: Duration) {
        self.topics.retain(|(_, at)| now < *at + MEMORY_TIME);
    }
}

impl Context {
    pub(crate) fn note_coordinator_request(&self, group: &str) {
        let mut asked = self.session.missing_topics.borrow_mut();
        match &asked.group {
            AskedGroup::None => {
                asked.group = AskedGroup::One(group.into());
                asked.forget_old(self.broker().clock().monotonic());
                asked.topics.iter().for_each(|(topic, _)| self.report_interest(group, topic));
            }
            AskedGroup::One(known) if **known == *group => {}
            _ => asked.group = AskedGroup::Several,
        }
    }

    pub(crate) fn note_missing_topic(&self, topic: &str) {
        let (mut asked, now) = (self.session.missing_topics.borrow_mut(), self.broker().clock().monotonic());
        asked.forget_old(now);
        if ottla_engine::validate(topic).is_err() || asked.topics.iter().any(|(known, _)| **known == *topic) {
            return;
        }
        if asked.topics.len() < TOPICS_MAX {
            asked.topics.push((topic.into(), now));
        }
        if let AskedGroup::One(group) = &asked.group {
            self.report_interest(group, topic);
        }
    }

    fn report_interest(&self, group: &str, topic: &str) {
        if self.allows_silently(Operation::Read, ResourceKind::Group, group)
            && self.allows_silently(Operation::Read, ResourceKind::Topic, topic)
        {
            self.broker().env().consumer_watch().note_missing_topic(group, topic);
        }
    }
}

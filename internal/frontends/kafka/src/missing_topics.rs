//! Notices a consumer that waits for its topic. Some clients join their group only when the topic exists, and others create it first.
//! So the only sign of their interest is one connection that asks for both the missing topic and the group's coordinator.
//! With a pattern, it asks for all topics.

use std::time::Duration;

use ottla_records::LogId;

/// How long a connection remembers a missing topic, and how many.
const MEMORY_TIME: Duration = Duration::from_secs(10);
const TOPICS_MAX: usize = 32;

/// The questions of one connection.
#[derive(Debug, Default)]
pub(crate) struct MissingTopics {
    group: AskedGroup,
    /// With the time of the question.
    topics: Vec<(Box<str>, Duration)>,
    /// The newest log at its first question for all topics.
    newest_log: Option<LogId>,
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
    /// Calls `report` with the group and each topic that its consumer waits for.
    pub(crate) fn note_group(&mut self, group: &str, now: Duration, report: impl Fn(&str, &str)) {
        match &self.group {
            AskedGroup::None => {
                self.group = AskedGroup::One(group.into());
                self.forget_old(now);
                self.topics.iter().for_each(|(topic, _)| report(group, topic));
            }
            AskedGroup::One(known) if **known == *group => {}
            _ => self.group = AskedGroup::Several,
        }
    }

    /// Calls `report` with the group and the topic, if the group's consumer waits for it.
    pub(crate) fn note_topic(&mut self, topic: &str, now: Duration, report: impl Fn(&str, &str)) {
        self.forget_old(now);
        if ottla_engine::validate(topic).is_err() || self.topics.iter().any(|(known, _)| **known == *topic) {
            return;
        }
        if self.topics.len() < TOPICS_MAX {
            self.topics.push((topic.into(), now));
        }
        if let AskedGroup::One(group) = &self.group {
            report(group, topic);
        }
    }

    pub(crate) fn note_all_topics(&mut self, newest_log: LogId) {
        self.newest_log.get_or_insert(newest_log);
    }

    /// If the consumer may wait with a pattern: its group, and the newest log that is older than its wait.
    pub(crate) fn pattern(&self) -> Option<(&str, LogId)> {
        let AskedGroup::One(group) = &self.group else { return None };
        Some((group, self.newest_log?))
    }

    fn forget_old(&mut self, now: Duration) {
        self.topics.retain(|(_, at)| now < *at + MEMORY_TIME);
    }
}

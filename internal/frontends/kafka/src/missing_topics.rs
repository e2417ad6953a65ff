//! The questions by which a connection shows that it [waits for a topic](crate::waiting_consumers).

use std::time::Duration;

/// How long a connection remembers a missing topic.
const MEMORY_TIME: Duration = Duration::from_secs(10);

/// The questions of one connection.
#[derive(Debug, Default)]
pub(crate) struct MissingTopics {
    pub(crate) group: AskedGroup,
    /// With the time of the question.
    pub(crate) topics: Vec<(Box<str>, Duration)>,
    /// Whether it has reported a topic to its group.
    pub(crate) has_reported: bool,
}

#[derive(Debug, Default)]
pub(crate) enum AskedGroup {
    #[default]
    None,
    One(Box<str>),
    /// The client is no single consumer.
    NoConsumer,
}

impl MissingTopics {
    pub(crate) fn forget_old(&mut self, now: Duration) {
        self.topics.retain(|(_, at)| now < *at + MEMORY_TIME);
    }
}

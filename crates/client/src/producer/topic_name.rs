//! [`TopicName`]: the types that can name the topic of a record.

use std::sync::Arc;

/// The name of a topic: `&str`, `String`, `&String`, `Arc<str>`, `&Arc<str>`, or anything else that converts into an
/// `Arc<str>`.
///
/// The compiler infers `Via`. It only keeps the implementations from overlapping.
pub trait TopicName<Via> {
    /// Converts the name. An `Arc<str>` is not copied.
    fn into_topic_name(self) -> Arc<str>;
}

impl<T: Into<Arc<str>>> TopicName<()> for T {
    fn into_topic_name(self) -> Arc<str> {
        self.into()
    }
}

impl TopicName<String> for &String {
    fn into_topic_name(self) -> Arc<str> {
        self.as_str().into()
    }
}

impl TopicName<Arc<str>> for &Arc<str> {
    fn into_topic_name(self) -> Arc<str> {
        self.clone()
    }
}

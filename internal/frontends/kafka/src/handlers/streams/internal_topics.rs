//! Creates the internal topics of an application as if its member had sent CreateTopics, with the same permissions and quotas.

use std::time::Duration;

use ottla_engine::coordinator::streams::InternalTopics;
use ottla_protocol::{
    ErrorCode, Str,
    messages::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
};
use tokio::time::timeout;

use crate::{
    context::Context,
    handlers::create_topics::{self, REQUEST_PARTITIONS_MAX},
};

/// How long a heartbeat waits for the outcome. A creation that has begun continues, and later heartbeats begin the rest.
const PATIENCE: Duration = Duration::from_secs(2);

/// Returns the text of the status for the member.
pub(super) async fn create(context: &Context, missing: &InternalTopics) -> String {
    let mut request = CreateTopicsRequest::default();
    let mut partitions = 0;
    for (name, topic) in missing {
        let count = topic.partitions.unwrap_or_default();
        partitions += u64::from(count);
        if partitions > REQUEST_PARTITIONS_MAX && !request.topics.is_empty() {
            break;
        }
        let configs = topic.settings.iter().map(|(name, value)| CreatableTopicConfig {
            name: Str::from(&**name),
            value: Some(Str::from(&**value)),
            ..Default::default()
        });
        request.topics.push(CreatableTopic {
            name: Str::from(&**name),
            num_partitions: count as i32,
            replication_factor: topic.replication_factor.unwrap_or(-1),
            configs: configs.collect(),
            ..Default::default()
        });
    }
    let results = timeout(PATIENCE, create_topics::create(context, &request)).await.unwrap_or_default();
    match results
        .into_iter()
        .find(|it| !matches!(it.error_code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS))
    {
        Some(it) => format!(
            "the internal topic {} cannot be created: {}",
            it.name,
            it.error_message.unwrap_or_default()
        ),
        None => format!(
            "the broker is creating internal topics: {}",
            Vec::from_iter(missing.keys().cloned()).join(", ")
        ),
    }
}

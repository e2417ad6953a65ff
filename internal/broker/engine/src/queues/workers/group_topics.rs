//! Finds the topics that a share group reads. It keeps the answer, so that a request for a job rarely needs the store.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use ottla_records::TopicId;
use ottla_storage::StateStoreError;
use tokio::time::Instant;

use crate::Env;

/// After this time, one request reads the topics again. The other requests use the old answer meanwhile.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long the answer stays for a group without requests.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// Has only groups that exist, each with the start of its last read.
#[derive(Default)]
pub(super) struct GroupTopics(RefCell<BTreeMap<String, (Instant, Vec<TopicId>)>>);

impl GroupTopics {
    pub(super) async fn get(&self, env: &Env, group: &str) -> Result<Vec<TopicId>, StateStoreError> {
        let now = Instant::now();
        if let Some((read_at, topics)) = self.0.borrow_mut().get_mut(group) {
            if now < *read_at + REFRESH_INTERVAL {
                return Ok(topics.clone());
            }
            *read_at = now;
        } else if group.is_empty() {
            // The empty name belongs to schedules.
            return Ok(Vec::new());
        }
        let rows = env.storage.groups().shares(group, None).await?;
        let mut topics = Vec::from_iter(rows.iter().map(|row| row.key.partition.topic));
        topics.dedup();
        let mut known = self.0.borrow_mut();
        known.insert(group.into(), (now, topics.clone()));
        known.retain(|_, (read_at, topics)| !topics.is_empty() && now < *read_at + UNUSED_MAX);
        Ok(topics)
    }
}

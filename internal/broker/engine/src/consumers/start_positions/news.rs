//! Takes a broker's observations of a group's consumers to the group's coordinator.

use std::{collections::BTreeMap, mem, sync::Arc};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::{Ownership, consumers::fetch_positions::Fetcher};

/// The call that brings news to a coordinator. The JSON of the group's id and its news follows.
pub(crate) const NEWS_CALL: &[u8] = b"news ";

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum News {
    /// A consumer of the group has asked for this topic, which did not exist.
    MissingTopic(Arc<str>),
    /// A consumer of the group has asked for all topics. It did so first when this log was the newest.
    AllTopics { fetcher: Fetcher, newest_log: u64 },
    /// A member has begun at this offset.
    Began { topic: [u8; 16], partition: i32, offset: i64 },
}

/// The news by group, in their order.
type Batch = BTreeMap<Arc<str>, Vec<News>>;

#[derive(Default)]
pub(crate) struct Outbox {
    /// With their size.
    waiting: Mutex<(Batch, usize)>,
    added: Notify,
    bytes_max: usize,
}

impl Outbox {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn add(&self, group: &str, news: News) {
        let (batch, bytes) = &mut *self.waiting.lock();
        if *bytes >= self.bytes_max {
            return;
        }
        *bytes += size_of::<News>() + if let News::MissingTopic(name) = &news { name.len() } else { 0 };
        match batch.get_mut(group) {
            Some(earlier) => earlier.push(news),
            None => {
                *bytes += group.len() + 4 * size_of::<News>();
                batch.insert(group.into(), vec![news]);
            }
        }
        self.added.notify_one();
    }

    /// Follows a [`NEWS_CALL`]. It passes nothing on, because two brokers can each take the other for the coordinator.
    pub(crate) fn add_from_peer(&self, body: &[u8], ownership: &Ownership) {
        if let Ok((group, news)) = serde_json::from_slice::<(String, Vec<News>)>(body)
            && ownership.coordinates(&group)
        {
            news.into_iter().for_each(|it| self.add(&group, it));
        }
    }

    /// Waits for news, and takes all.
    pub(crate) async fn take(&self) -> Batch {
        loop {
            let (batch, _) = mem::take(&mut *self.waiting.lock());
            if !batch.is_empty() {
                return batch;
            }
            self.added.notified().await;
        }
    }
}

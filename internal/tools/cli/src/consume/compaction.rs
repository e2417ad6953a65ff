//! Lets a read of compacted topics get the keys that compaction moves past its end.
//!
//! If a producer writes a key again during the read, compaction may remove the unread older record. So a read that has crossed a gap
//! goes on with the newer records. It takes only those with keys that it lacks, because its own output may be among the others.

use std::{
    collections::{BTreeSet, HashSet},
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use ottla_client::{Admin, admin::ConfigResource, consumer::Record};

/// How often a read goes on with newer records. Without a limit, it would never end on a busy topic.
pub(crate) const RENEWALS_MAX: u8 = 3;
/// The hashes of so many keys take about 36 MiB.
const KEYS_MAX: usize = 3_000_000;

/// The keys that a read has found in its compacted topics.
#[derive(Default)]
pub(super) struct FoundKeys {
    topics: BTreeSet<Arc<str>>,
    hasher: RandomState,
    /// Those from before the last renewal.
    earlier: HashSet<u64>,
    current: HashSet<u64>,
    renewals: u8,
}

impl FoundKeys {
    /// A topic whose settings the user may not read counts as not compacted.
    pub(super) async fn of_topics(admin: &Admin, mut topics: BTreeSet<Arc<str>>) -> Self {
        const POLICY: &str = "cleanup.policy";
        let resources = topics.iter().map(|it| ConfigResource::topic(&**it));
        let described = admin.describe_named_configs(resources, &[POLICY]).await.unwrap_or_default();
        let mut policies =
            described.into_iter().map(|(_, settings)| settings.ok()?.get(POLICY)?.value.clone());
        topics.retain(|_| policies.next().flatten().is_some_and(|it| it.contains("compact")));
        Self { topics, ..Self::default() }
    }

    pub(super) fn is_compacted(&self, topic: &str) -> bool {
        self.topics.contains(topic)
    }

    /// Notes the key of a record. Returns `false` if it was found before the last renewal.
    pub(super) fn add(&mut self, record: &Record) -> bool {
        if !self.is_compacted(record.topic()) {
            return true;
        }
        let hash = self.hasher.hash_one((record.topic(), record.partition(), record.key()));
        let is_new = !self.earlier.contains(&hash);
        if is_new && !self.is_full() {
            self.current.insert(hash);
        }
        is_new
    }

    /// Returns `false` if the read must end instead.
    pub(super) fn renew(&mut self) -> bool {
        if self.renewals == RENEWALS_MAX || self.is_full() {
            return false;
        }
        self.renewals += 1;
        self.earlier.extend(std::mem::take(&mut self.current));
        true
    }

    fn is_full(&self) -> bool {
        self.earlier.len() + self.current.len() >= KEYS_MAX
    }
}

//! Counts the open dead letters of each queue. A count continues the last one, unless the mark has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::Arc,
};

use ottla_operator::{Bound, OpenLetters};
use ottla_records::Record;
use tokio::{
    sync::OnceCell,
    time::{Instant, timeout_at},
};

use super::{
    context::{Delivery, Tally},
    copies, letter,
    marks::Mark,
    resend::ResendError,
};
use crate::{Topic, consumers::StoredGroups, topics::read::Isolation};

/// The open letters of all queues that keep them, in the partitions that this broker leads. The coordinator of a queue
/// adds the letters that wait because their topic cannot take them. It returns by the deadline.
pub async fn count_open_letters(delivery: &Delivery, deadline: Instant) -> BTreeMap<Arc<str>, OpenLetters> {
    let mut groups = delivery.groups_with_letter_topics();
    let mut stored = StoredGroups::share_groups(delivery.env.storage.groups());
    // The count of a group that this misses is unknown.
    while let Ok(Ok(Some(group))) = timeout_at(deadline, stored.next()).await {
        groups.insert(group.id);
    }
    count_letters_of(delivery, groups, deadline).await
}

/// The same for these groups.
pub(crate) async fn count_letters_of(
    delivery: &Delivery,
    groups: BTreeSet<Arc<str>>,
    deadline: Instant,
) -> BTreeMap<Arc<str>, OpenLetters> {
    let mut counts = BTreeMap::new();
    let blocked = OnceCell::new();
    for group in groups {
        let Some(letters) = delivery.letter_topic(&group) else { continue };
        let mut count = match letters.topic {
            Some(topic) => delivery.count_letters(&group, &topic, deadline).await.0,
            None => OpenLetters::default(),
        };
        // The waiting letters count as one more partition, so the total is unknown without them.
        count.partitions += 1;
        if delivery.env.ownership.coordinates(&group)
            && let Some(blocked) = blocked.get_or_init(|| delivery.blocked_letters(deadline)).await
        {
            count.letters += blocked.get(&group).unwrap_or(&0);
            count.counted_partitions += 1;
        }
        counts.insert(group, count);
    }
    delivery.tallies.lock().retain(|(group, _), _| counts.get(group).is_some_and(|it| it.partitions > 1));
    counts
}

impl Delivery {
    /// The groups that name a dead-letter topic, or have got one from the broker.
    pub(crate) fn groups_with_letter_topics(&self) -> BTreeSet<Arc<str>> {
        let settings = &self.env.live_settings;
        let named = settings.groups_with_settings().into_iter();
        let named = named.filter(|it| settings.queue_settings(it).dead_letters.is_some());
        named.chain(self.groups_with_default_topics()).collect()
    }

    /// The number of letters that their topic cannot take, by queue. `None` if the store does not answer.
    async fn blocked_letters(&self, deadline: Instant) -> Option<BTreeMap<Arc<str>, u64>> {
        let mut counts = BTreeMap::new();
        for summary in timeout_at(deadline, self.env.storage.groups().routes()).await.ok()?.ok()? {
            if summary.route.has_dead_letters() && self.target_of(&summary.route).is_err() {
                *counts.entry(summary.route.source).or_default() += summary.records;
            }
        }
        Some(counts)
    }

    /// The open letters of a queue in the partitions that this broker leads, and how far the count has come in each.
    pub async fn count_letters(
        &self,
        group: &Arc<str>,
        topic: &Topic,
        deadline: Instant,
    ) -> (OpenLetters, Vec<Bound>) {
        let mut count = OpenLetters { partitions: topic.partitions.len(), ..OpenLetters::default() };
        let led = Vec::from_iter(
            topic.partitions.iter().filter(|log| self.env.ownership.leads(log)).map(|log| log.bounds()),
        );
        // Most queues have no letters, and need no call to the store.
        if led.iter().all(|it| it.high_watermark.0 >= 0 && it.log_start == it.high_watermark) {
            return (OpenLetters { counted_partitions: led.len(), ..count }, Vec::new());
        }
        let mut bounds = Vec::new();
        let marks = timeout_at(deadline, self.marks(group, topic)).await;
        for mark in marks.into_iter().flatten().flatten() {
            let key = (group.clone(), topic.partitions[mark.partition].id());
            let mark_hash =
                BuildHasherDefault::<DefaultHasher>::default().hash_one((mark.offsets.start, &mark.handled));
            let known = self.tallies.lock().get(&key).copied();
            let mut tally = known
                .filter(|it| it.mark_hash == mark_hash && it.next <= mark.offsets.end)
                .unwrap_or(Tally { mark_hash, next: mark.offsets.start, letters: 0, newest: None });
            // The tally shows whether this has reached the end.
            let _ = timeout_at(deadline, self.extend(&mut tally, group, topic, &mark)).await;
            bounds.extend((tally.next > mark.offsets.start).then_some((key.1.0, tally.next)));
            self.tallies.lock().insert(key, tally);
            count.letters += tally.letters;
            count.newest = count.newest.max(tally.newest);
            count.counted_partitions += usize::from(tally.next >= mark.offsets.end);
        }
        (OpenLetters { is_partial: count.counted_partitions < led.len(), ..count }, bounds)
    }

    async fn extend(
        &self,
        tally: &mut Tally,
        group: &Arc<str>,
        topic: &Topic,
        mark: &Mark,
    ) -> Result<(), ResendError> {
        while tally.next < mark.offsets.end {
            let group = group.clone();
            let open = mark.clone();
            let time = move |it: &Record<'_>| {
                letter::read(it, open.partition, &group)
                    .filter(|it| open.is_open(it.offset))
                    .map(|_| it.timestamp)
            };
            let request = copies::step(tally.next..mark.offsets.end, Isolation::Committed);
            let page = self.reader.read(&topic.partitions[mark.partition], request, time).await?;
            tally.letters += page.items.len() as u64;
            tally.newest = tally.newest.max(page.items.into_iter().max());
            tally.next = page.unreadable.map_or(page.next, |it| it.offsets.end).0;
        }
        Ok(())
    }
}

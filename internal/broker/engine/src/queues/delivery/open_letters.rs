//! Counts the open dead letters of each queue. A count continues the last one, unless the mark has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

use ottla_operator::{Bound, OpenLetters};
use ottla_records::{LogId, Offset, Record};
use ottla_storage::{Log, StateStoreError};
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
use crate::{
    Topic,
    consumers::StoredGroups,
    topics::{
        losses::{self, Count, cause_of_deletion},
        read::Isolation,
    },
};

/// How long a review of the groups waits for the first count of a queue's letters.
const FIRST_COUNT_TIME: Duration = Duration::from_millis(200);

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
        let had_letters = |log: &Arc<dyn Log>| {
            self.tallies.lock().get(&(group.clone(), log.id())).is_some_and(|it| it.letters > 0)
        };
        if led.iter().all(|it| it.high_watermark.0 >= 0 && it.log_start == it.high_watermark)
            && !topic.partitions.iter().any(had_letters)
        {
            return (OpenLetters { counted_partitions: led.len(), ..count }, Vec::new());
        }
        let mut bounds = Vec::new();
        let marks = timeout_at(deadline, self.marks(group, topic)).await;
        for mark in marks.into_iter().flatten().flatten() {
            let key = (group.clone(), topic.partitions[mark.partition].id());
            let mut tally = self.tally(group, topic, &mark, deadline).await;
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

    /// For each partition of a queue's dead-letter topic, the offset before which no letter is open. It is unknown at a follower.
    pub(crate) async fn first_open_letters(
        &self,
        group: &Arc<str>,
    ) -> Result<BTreeMap<LogId, Option<Offset>>, StateStoreError> {
        let Some(topic) = self.letter_topic(group).and_then(|it| it.topic) else {
            return Ok(BTreeMap::new());
        };
        let mut firsts = BTreeMap::from_iter(topic.partitions.iter().map(|log| (log.id(), None)));
        // Only a count from before a deletion can tell its loss.
        let is_counted = |log: &Arc<dyn Log>| self.tallies.lock().contains_key(&(group.clone(), log.id()));
        if !topic.partitions.iter().any(is_counted) {
            self.count_letters(group, &topic, Instant::now() + FIRST_COUNT_TIME).await;
        }
        for mark in self.marks(group, &topic).await? {
            let log = topic.partitions[mark.partition].id();
            // The topic may also have the letters of other queues.
            let tally = self.tallies.lock().get(&(group.clone(), log)).copied();
            let empty = tally.filter(|it| it.letters == 0 && is_valid(it, &mark));
            firsts.insert(log, Some(Offset(empty.map_or(mark.offsets.start, |it| it.next))));
        }
        Ok(firsts)
    }

    /// The count that the next one can continue. If the log has lost open letters since the last count, this records their loss.
    async fn tally(&self, group: &Arc<str>, topic: &Topic, mark: &Mark, deadline: Instant) -> Tally {
        let log = &topic.partitions[mark.partition];
        let key = (group.clone(), log.id());
        let known = self.tallies.lock().get(&key).copied();
        if let Some(known) = known.filter(|it| is_valid(it, mark)) {
            return known;
        }
        let start = mark.offsets.start;
        let mut tally = Tally { mark_hash: hash_of(mark), start, next: start, letters: 0, newest: None };
        // While nobody changes the stored mark, only a deletion moves its start.
        if let Some(known) =
            known.filter(|it| it.mark_hash == tally.mark_hash && it.start < start && it.letters > 0)
        {
            let counted = Mark { offsets: start..known.next.min(mark.offsets.end), ..mark.clone() };
            let _ = timeout_at(deadline, self.extend(&mut tally, group, topic, &counted)).await;
            let is_partial = tally.next < counted.offsets.end;
            let records = if is_partial { 0 } else { known.letters.saturating_sub(tally.letters) };
            // Another count may have seen the same deletion meanwhile.
            let is_first = self.tallies.lock().insert(key, tally).is_some_and(|it| it.start == known.start);
            if let Some(cause) = cause_of_deletion(&**log, log.bounds().log_start).filter(|_| is_first) {
                losses::record(&self.env, Some(group), topic, cause, Count { records, is_partial }, i64::MAX);
            }
        }
        tally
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

fn hash_of(mark: &Mark) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(&mark.stored)
}

fn is_valid(tally: &Tally, mark: &Mark) -> bool {
    tally.mark_hash == hash_of(mark) && tally.start == mark.offsets.start && tally.next <= mark.offsets.end
}

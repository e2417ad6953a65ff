//! Sends each record with a key to the partition where the topic has that key. The rules are in `ottla-search`.
//!
//! The command reads nothing before a record needs it: the newest keys for the first key, and the whole topic for the first tombstone.
//! If a schedule passes its partitions on, the keys of its target count.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use ottla_client::{Admin, Kafka, Record, config::IsolationLevel, consumer};
use ottla_search::{KeyHash, KeyIndex, NewestKeys, PendingCopies, Placement, SeenKey, StrayKey};

use super::{
    Flags, record_bytes_max,
    sender::{self, Sender},
    settings::Settings,
};
use crate::{
    consume::range_reader::{RangeReader, Unread},
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    lookup, terminal,
};

/// The memory for stray keys. With 20 million of them, a partition gets one needless copy for 300 tombstones.
const FILTER_BYTES: usize = 32 << 20;
/// How often the command looks for new partitions.
const GROWTH_INTERVAL: Duration = Duration::from_secs(60);

/// Holds the hash that places the keys of the topic, and the index that finds their partitions for tombstones.
pub struct Keys {
    admin: Admin,
    topic: Arc<str>,
    /// Reads the topic, or the target of its schedule.
    reader: RangeReader,
    /// The placement has no partitions while the topic does not exist.
    placement: Placement,
    /// The hash is chosen once, so that the records of a key stay in order.
    has_hash: bool,
    counted_at: Instant,
    is_count_due: bool,
    /// `None` if that is unknown. In other topics, a record without a value deletes nothing.
    is_compacted: Option<bool>,
    index: Option<KeyIndex>,
    /// Whether the index was updated after the current input had arrived.
    is_current: bool,
    pending: PendingCopies,
    may_read: bool,
    has_explained_copies: bool,
}

impl Keys {
    /// `None` if the user has chosen the partition or the partitioner. Kafka's console producer keeps Java's rules.
    pub fn new(kafka: &Kafka, flags: &Flags, partitions: Option<i32>, context: &Context) -> Option<Self> {
        let has_partitioner =
            ["partitioner", "partitioner.class"].iter().any(|it| context.property(it).is_some());
        if has_partitioner || flags.partition.is_some() || flags.console.is_some() {
            return None;
        }
        let topic: Arc<str> = flags.topic.as_str().into();
        // A value in an open transaction may still be committed.
        let mut reader =
            RangeReader::new(kafka.clone(), topic.clone(), IsolationLevel::ReadUncommitted, context);
        // The producer's memory budget allows this size.
        reader.fetch_bytes = Some(record_bytes_max(context));
        Some(Self {
            admin: kafka.admin(),
            reader,
            topic,
            placement: Placement { hash: KeyHash::default(), partitions: partitions.unwrap_or(0) as usize },
            has_hash: false,
            counted_at: Instant::now(),
            is_count_due: false,
            is_compacted: None,
            index: None,
            is_current: false,
            pending: PendingCopies::default(),
            may_read: true,
            has_explained_copies: false,
        })
    }

    /// Call this after each read of the input. Its tombstones must also delete the keys that have reached the topic meanwhile.
    pub fn note_input(&mut self) {
        self.is_current = false;
        self.is_count_due = self.counted_at.elapsed() > GROWTH_INTERVAL;
    }

    /// Gives a record its partition, if it needs nothing else. Otherwise it must go through [`send`](Self::send).
    pub fn try_place(&self, record: &mut Record) -> bool {
        let Some(key) = record.key.as_deref() else { return true };
        let is_settled = self.has_hash || self.placement.partitions == 1;
        let is_simple = is_settled && !self.is_count_due && self.index.is_none() && record.value.is_some();
        if is_simple && record.partition.is_none() {
            record.partition = Some(self.placement.partition(key) as i32);
        }
        is_simple
    }

    /// Sends a record, and the copies of a tombstone.
    pub async fn send(&mut self, mut record: Record, sender: &mut Sender<'_>) -> Result {
        let Some(key) = record.key.as_deref() else { return sender.send(record).await };
        let has_value = record.value.is_some();
        if self.pending.must_wait(key, has_value) {
            Box::pin(sender.flush()).await?;
        }
        if record.partition.is_none() {
            let needs_index = !has_value && !self.is_current && self.is_compacted != Some(false);
            if needs_index || self.is_count_due || (!self.has_hash && self.placement.partitions > 1) {
                Box::pin(self.learn(needs_index, sender)).await?;
            }
            if let Some(index) = self.index.as_ref().filter(|_| !has_value) {
                for partition in index.copies(key, self.placement) {
                    self.pending.insert(key);
                    sender.send(Record { partition: Some(partition as i32), ..record.clone() }).await?;
                }
            }
            record.partition = (self.placement.partitions > 0).then(|| self.placement.partition(key) as i32);
        }
        if let (Some(index), Some(partition), true) = (&mut self.index, record.partition, has_value)
            && let Some(stray) = StrayKey::new(index.placement(), partition as usize, key)
        {
            index.add(stray);
        }
        sender.send(record).await
    }

    async fn learn(&mut self, needs_index: bool, sender: &mut Sender<'_>) -> Result {
        if needs_index || self.is_count_due {
            // The producer reports a topic that is missing or out of reach.
            if let Ok(topic) = lookup::topic(&self.admin, &self.topic).await {
                self.placement.partitions = topic.partitions.len();
            }
            self.counted_at = Instant::now();
            self.is_count_due = false;
        }
        self.is_current |= needs_index;
        if self.placement.partitions <= 1 {
            return Ok(());
        }
        if !self.has_hash {
            self.choose_hash(&sender.interrupt).await?;
        }
        if needs_index && self.is_compacted != Some(false) {
            self.update_index(sender).await?;
        }
        Ok(())
    }

    async fn choose_hash(&mut self, interrupt: &Interrupt) -> Result {
        let target = self.read_settings().await;
        let mut hash = None;
        if let Some(target) = &target {
            self.reader.turn_to(target.clone());
            hash = self.sample(interrupt).await?.hash();
        }
        if hash.is_none() {
            self.reader.turn_to(self.topic.clone());
            hash = self.sample(interrupt).await?.hash();
        }
        self.reader.turn_to(target.unwrap_or_else(|| self.topic.clone()));
        self.placement.hash = hash.unwrap_or_default();
        self.has_hash = true;
        Ok(())
    }

    /// Notes whether the records end in a compacted topic. Returns the target of a schedule, if they keep their partitions there.
    async fn read_settings(&mut self) -> Option<Arc<str>> {
        let own = Settings::of(&self.admin, &self.topic).await?;
        self.is_compacted = own.is_compacted;
        let name = own.schedule_target.filter(|_| own.keeps_partitions)?;
        if lookup::topic(&self.admin, &name).await.ok()?.partitions.len() != self.placement.partitions {
            return None;
        }
        self.is_compacted = Settings::of(&self.admin, &name).await?.is_compacted;
        Some(name.into())
    }

    async fn sample(&mut self, interrupt: &Interrupt) -> Result<NewestKeys> {
        let mut sample = NewestKeys::new(&self.reader.logs(self.placement.partitions).await?);
        while let Some(reads) = sample.next_reads() {
            let mut add = |it: consumer::Record| {
                let partition = it.partition() as usize;
                if let Some(key) =
                    SeenKey::new(partition, it.offset(), it.timestamp(), it.key(), it.value().is_some())
                {
                    sample.add(key);
                }
                Ok(())
            };
            match self.reader.read(&mut Unread::from_iter(reads), &mut add, interrupt).await {
                Ok(()) => continue,
                // Most producers may only write.
                Err(failure) if failure.exit == Exit::Denied => {}
                Err(failure) if failure.exit == Exit::Interrupted => return Err(sender::interrupted()),
                Err(mut failure) if sample.count() == 0 => {
                    failure.message = format!("cannot read the topic's newest keys: {}", failure.message);
                    return Err(failure
                        .hint("-X partitioner=murmur2_random hashes keys as Java does, without reading."));
                }
                Err(_) => {}
            }
            break;
        }
        Ok(sample)
    }

    async fn update_index(&mut self, sender: &mut Sender<'_>) -> Result {
        if self.index.is_none() {
            // The index must find the command's own earlier records too.
            sender.flush().await?;
            if sender.shows_progress {
                terminal::progress("Reading the topic to find the keys of the tombstones");
            }
        }
        let index = self.index.get_or_insert_with(|| KeyIndex::new(self.placement, FILTER_BYTES));
        if !self.may_read {
            return Ok(());
        }
        let Err(failure) =
            catch_up(index, &mut self.reader, self.placement.partitions, &sender.interrupt).await
        else {
            return Ok(());
        };
        if failure.exit == Exit::Interrupted {
            return Err(sender::interrupted());
        } else if failure.exit == Exit::Denied && self.is_compacted.is_none() {
            // In a topic without compaction, the copies would be duplicates in every partition.
            let why = "cannot place a null value: you may neither read the topic nor see if it is compacted";
            return Err(Failure::new(Exit::Denied, why)
                .hint("Name its partition with --partition, or ask for DescribeConfigs on the topic."));
        } else if failure.exit == Exit::Denied {
            index.unread(&[]);
            self.may_read = false;
        }
        if !std::mem::replace(&mut self.has_explained_copies, true) {
            terminal::note(&format!(
                "Each tombstone also goes to the partitions that the command cannot search for its key: {}",
                failure.message
            ));
        }
        Ok(())
    }
}

/// Gives the index the records that it has not seen.
async fn catch_up(
    index: &mut KeyIndex,
    reader: &mut RangeReader,
    partitions: usize,
    interrupt: &Interrupt,
) -> Result {
    for _ in 0..KeyIndex::PASSES {
        let logs = reader.logs(partitions).await;
        let mut unread = Unread::from_iter(index.unread(logs.as_deref().unwrap_or_default()));
        logs?;
        if unread.is_empty() {
            break;
        }
        let mut add = |record: consumer::Record| {
            if let (Some(key), Some(_)) = (record.key(), record.value())
                && let Some(stray) = StrayKey::new(index.placement(), record.partition() as usize, key)
            {
                index.add(stray);
            }
            Ok(())
        };
        let outcome = reader.read(&mut unread, &mut add, interrupt).await;
        for (partition, rest) in unread {
            index.advance(partition, rest.start);
        }
        outcome?;
    }
    Ok(())
}

//! [`ShareConsumer`]: the program's side of a member.

use std::{fmt, mem, sync::Arc};

use tokio::time::Instant;

use super::{acquired::Acquired, ledger::SharedLedger, member::Member, record::ShareRecord};
use crate::{
    budget::Reservation,
    consumer::{
        ConsumerBuilder,
        chunk::{OpenError, Opener},
        group::topic_names,
    },
    error::{Error, ErrorKind},
    kafka::Kafka,
};

/// A member of a share group. The members read the same partitions, and acknowledge single records: see [the
/// guide](crate::guide::queues). Create it with [`ConsumerBuilder::subscribe_shared`].
///
/// Dropping it closes it in the background, which a program that ends does not wait for. Prefer [`close`](Self::close).
pub struct ShareConsumer {
    kafka: Kafka,
    shared: Arc<SharedLedger>,
    opener: Opener,
    /// The records that are being read.
    current: Option<Acquired>,
    /// The memory for their next batch, after a wait.
    granted: Option<Reservation>,
    /// The error that has closed the consumer.
    fatal: Option<Error>,
}

enum Next {
    Record(ShareRecord),
    /// The next batch needs this many bytes, and its locks expire at this time.
    NeedsSpace(usize, Instant),
    Nothing,
}

/// # Share groups
impl ConsumerBuilder {
    /// The most records that a [`ShareConsumer`] acquires from one broker at a time, from 1 to 2^31 - 1. The program must
    /// finish them before their locks expire, so choose a low number for slow work. Default: 500.
    pub fn max_acquired_records(mut self, records: usize) -> Self {
        self.max_acquired_records = records;
        self
    }

    /// The most records that a [`ShareConsumer`] holds from all brokers together, from 1. It then fetches only as many records as
    /// the program has finished, so a pool of that many workers holds no record that it cannot start. Default: no limit.
    ///
    /// If several brokers lead its partitions, an idle consumer with this limit asks each of them ten times a second.
    pub fn max_unfinished_records(mut self, records: usize) -> Self {
        self.max_unfinished_records = Some(records);
        self
    }

    /// Builds a member of the share group [`group_id`](Self::group_id) that reads these topics. It joins in the background.
    /// Requires Kafka 4.2.
    ///
    /// The group's own settings decide where it starts, and whether it reads aborted transactions. So
    /// [`offset_reset`](Self::offset_reset) and [`isolation_level`](Self::isolation_level) have no effect.
    ///
    /// # Errors
    /// The same as [`subscribe`](Self::subscribe).
    pub fn subscribe_shared<N: AsRef<str>>(
        self,
        topics: impl IntoIterator<Item = N>,
    ) -> Result<ShareConsumer, Error> {
        let Self { kafka, config, max_acquired_records, max_unfinished_records } = self;
        config.validate(kafka.config())?;
        let records_max = checked_limit(max_acquired_records)?;
        if max_unfinished_records == Some(0) {
            return Err(Error::new(ErrorKind::Config, "max_unfinished_records must be at least 1"));
        }
        let member = Member::new(&kafka, config, topic_names(topics)?, records_max, max_unfinished_records)?;
        let opener =
            Opener::new(member.consuming.clone(), kafka.counters().clone(), member.config.check_crcs);
        let shared = member.shared.clone();
        kafka.running()?.drivers.add(member.run())?;
        Ok(ShareConsumer { kafka, shared, opener, current: None, granted: None, fatal: None })
    }
}

impl ShareConsumer {
    /// Waits for a record, also during an outage. Dropping the future loses nothing.
    ///
    /// # Errors
    /// After these errors you can call it again, because the consumer keeps trying:
    /// - `Auth`, `Broker`, `UnsupportedVersion`: a broker refuses the member, for example because the id belongs to a
    ///   consumer group.
    /// - `DataCorruption`: a batch is damaged. Its records are released.
    ///
    /// If a batch exceeds the memory budget (`Config`) or needs a codec that is not enabled (`UnsupportedVersion`), the
    /// consumer closes, so that other members get the records. Every later call returns that error.
    pub async fn recv(&mut self) -> Result<ShareRecord, Error> {
        let mut changes = self.shared.to_reader.subscribe();
        loop {
            match self.next()? {
                Next::Record(record) => return Ok(record),
                Next::Nothing => {
                    let mut ledger = self.shared.ledger.lock();
                    if ledger.arrived.is_empty() && !mem::replace(&mut ledger.wants_records, true) {
                        self.shared.to_driver.send_replace(());
                    }
                }
                Next::NeedsSpace(bytes, expires_at) => {
                    self.granted = self.opener.consuming().try_reserve(bytes);
                    if self.granted.is_none() {
                        // The records behind this batch may hold the memory that it needs.
                        let behind = mem::take(&mut self.shared.ledger.lock().arrived);
                        behind.into_iter().for_each(|mut it| it.release(&self.shared));
                        self.granted = tokio::select! {
                            space = self.opener.consuming().claim(bytes) => Some(space),
                            _ = changes.changed() => None,
                            () = self.kafka.running()?.runtime.sleep_until(expires_at) => None,
                        };
                    }
                    continue;
                }
            }
            let _ = changes.changed().await;
        }
    }

    /// Returns a record that has arrived already. It fetches nothing, so use it after [`recv`](Self::recv) to collect a
    /// batch.
    ///
    /// # Errors
    /// The same as [`recv`](Self::recv).
    pub fn try_recv(&mut self) -> Result<Option<ShareRecord>, Error> {
        Ok(if let Next::Record(record) = self.next()? { Some(record) } else { None })
    }

    /// Changes [`max_acquired_records`](ConsumerBuilder::max_acquired_records) for the fetches that start from now on. A running
    /// fetch keeps its limit; [`recv_remaining`](Self::recv_remaining) waits for it.
    ///
    /// # Errors
    /// `Config` if the number is not from 1 to 2^31 - 1.
    pub fn set_max_acquired_records(&mut self, records: usize) -> Result<(), Error> {
        self.shared.ledger.lock().records_max = checked_limit(records)?;
        Ok(())
    }

    /// Lets no further fetch start until the next [`recv`](Self::recv). Otherwise a `recv` that was dropped still gets records.
    pub fn stop_fetching(&mut self) {
        self.shared.ledger.lock().stop_fetching();
    }

    /// Stops fetching, and returns a record that has arrived or that a running fetch brings. `None` if there is no more. Use it
    /// before [`close`](Self::close), so that no record loses a delivery unread. Dropping the future loses nothing.
    ///
    /// # Errors
    /// The same as [`recv`](Self::recv).
    pub async fn recv_remaining(&mut self) -> Result<Option<ShareRecord>, Error> {
        let mut changes = self.shared.to_reader.subscribe();
        loop {
            let is_fetching = {
                let mut ledger = self.shared.ledger.lock();
                ledger.stop_fetching();
                ledger.leaders.values().any(|it| it.is_fetching)
            };
            let record = self.try_recv()?;
            if record.is_some() || !is_fetching {
                return Ok(record);
            }
            let _ = changes.changed().await;
        }
    }

    /// Returns the errors of acknowledgements so far, at most one for each partition. Unlike [`commit`](Self::commit), it does
    /// not wait. The next commit reports only later results.
    pub fn take_acknowledgement_errors(&mut self) -> Vec<Error> {
        mem::take(&mut self.shared.ledger.lock().results).into_values().filter_map(Result::err).collect()
    }

    /// How many accepts the brokers have confirmed so far. Call [`commit`](Self::commit) first to include the latest ones.
    pub fn confirmed_accepts(&self) -> u64 {
        self.shared.ledger.lock().accepted
    }

    /// Like [`confirmed_accepts`](Self::confirmed_accepts), for rejects.
    pub fn confirmed_rejects(&self) -> u64 {
        self.shared.ledger.lock().rejected
    }

    /// Why a broker could not read a partition in its last fetch, for example because the log is damaged. The consumer keeps
    /// trying, so check this before you conclude that the queue is empty.
    pub fn storage_error(&self) -> Option<Error> {
        let ledger = self.shared.ledger.lock();
        ledger.leaders.values().filter(|it| !it.partitions.is_empty()).find_map(|it| it.storage_error.clone())
    }

    /// Waits until the brokers have answered all acknowledgements so far, for at most
    /// [`call_timeout`](crate::KafkaBuilder::call_timeout). Returns a result for each partition that had any since the last
    /// commit, sorted by topic and partition. Dropping the future loses nothing.
    ///
    /// After an error, the group may get some of the partition's records again. The kind is `Fenced` if a lock had expired,
    /// `Retriable` if the connection or the leader was lost, and `Timeout` if there is no answer yet.
    pub async fn commit(&mut self) -> Vec<(Arc<str>, i32, Result<(), Error>)> {
        let count = self.shared.change(|ledger| {
            // A fetch would delay the answer until records arrive.
            ledger.stop_fetching();
            ledger.is_committing = true;
            ledger.count
        });
        self.wait(|shared| shared.ledger.lock().unfinished(count).next().is_none()).await;
        self.take_results(count)
    }

    /// The partitions from which the member fetches at the moment, sorted. Other members may have the same ones.
    pub fn assignment(&self) -> Vec<(Arc<str>, i32)> {
        let ledger = self.shared.ledger.lock();
        let keys = ledger.leaders.values().flat_map(|it| it.partitions.values());
        let mut partitions: Vec<_> = keys.map(|key| key.to_pair()).collect();
        partitions.sort();
        partitions
    }

    /// Sends the remaining acknowledgements, and leaves the group. The broker releases all unfinished records, and
    /// their delivery counts. Acknowledging one of them later has no effect.
    ///
    /// # Errors
    /// The first error that [`commit`](Self::commit) would have returned.
    pub async fn close(mut self) -> Result<(), Error> {
        self.stop();
        self.wait(|shared| shared.ledger.lock().has_ended).await;
        self.take_results(u64::MAX).into_iter().try_for_each(|(.., result)| result)
    }

    fn next(&mut self) -> Result<Next, Error> {
        loop {
            let now = Instant::now();
            let mut ledger = self.shared.ledger.lock();
            if let Some(error) = self.fatal.clone().or_else(|| ledger.error.take()) {
                self.fatal = ledger.is_closing.then(|| error.clone());
                return Err(error);
            } else if ledger.has_ended {
                return Err(Error::new(ErrorKind::Closed, "the runtime that the client ran on has ended"));
            }
            // Other members may have the records of an expired lock or of an old session.
            while !self
                .current
                .as_ref()
                .is_some_and(|it| now < it.expires_at && ledger.is_current(&it.origin))
            {
                self.current = ledger.arrived.pop_front();
                self.granted = None;
                ledger.asked_at = now;
                if self.current.is_none() {
                    break;
                }
            }
            drop(ledger);
            let Some(current) = &mut self.current else { return Ok(Next::Nothing) };
            match current.next(&self.shared, &mut self.opener, &mut self.granted) {
                Ok(Some(record)) => return Ok(Next::Record(record)),
                Ok(None) => self.current = None,
                Err(OpenError::NeedsSpace(bytes)) => return Ok(Next::NeedsSpace(bytes, current.expires_at)),
                Err(OpenError::Bad(error)) => {
                    let error = error.about(&current.origin.key.topic, Some(current.origin.key.partition));
                    if error.kind() == ErrorKind::DataCorruption {
                        current.release(&self.shared);
                        self.current = None;
                    } else {
                        // Releasing would use up the attempts of records that have no fault.
                        self.fatal = Some(error.clone());
                        self.stop();
                    }
                    return Err(error);
                }
            }
        }
    }

    fn stop(&mut self) {
        self.current = None;
        self.granted = None;
        self.shared.change(|ledger| {
            ledger.is_closing = true;
            ledger.arrived.clear();
        });
    }

    /// Waits for a condition, until the deadline of a call.
    async fn wait(&mut self, holds: impl Fn(&SharedLedger) -> bool) {
        let Ok(running) = self.kafka.running() else { return };
        let deadline = self.kafka.deadline();
        let mut changes = self.shared.to_reader.subscribe();
        while !holds(&self.shared) && !self.shared.ledger.lock().has_ended {
            tokio::select! {
                _ = changes.changed() => {}
                () = running.runtime.sleep_until(deadline) => return,
            }
        }
    }

    fn take_results(&self, count: u64) -> Vec<(Arc<str>, i32, Result<(), Error>)> {
        let mut ledger = self.shared.ledger.lock();
        ledger.is_committing = false;
        for key in Vec::from_iter(ledger.unfinished(count).cloned()) {
            let what = format!("the acknowledgements for {key} were not confirmed in time");
            ledger.finish(&key, Err(Error::new(ErrorKind::Timeout, what)));
        }
        mem::take(&mut ledger.results).into_iter().map(|(key, it)| (key.topic, key.partition, it)).collect()
    }
}

impl Drop for ShareConsumer {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Debug for ShareConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareConsumer").field("assignment", &self.assignment()).finish_non_exhaustive()
    }
}

fn checked_limit(records: usize) -> Result<i32, Error> {
    i32::try_from(records).ok().filter(|it| *it > 0).ok_or_else(|| {
        let what = format!("max_acquired_records, {records}, must be from 1 to {}", i32::MAX);
        Error::new(ErrorKind::Config, what)
    })
}

//! [`GroupConsumer`]: the public interface of a member.

use std::{
    collections::BTreeMap,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::Stream;
use tokio::sync::oneshot;

use super::{
    by_hand::by_partition,
    commits::{has_ended, has_lost_partitions},
    mailbox::Notice,
    member::{Handle, Member},
    subscription::Subscription,
};
use crate::{
    consumer::{
        Ack, Consumer, Event, Rebalance, Record, Records, StartAt, Watermarks,
        partition::Key,
        progress::Progress,
        reader::{Responses, if_ready, within},
    },
    error::{Error, ErrorKind},
};

type Callback = Box<dyn FnMut(&Rebalance) + Send>;

/// A member of a consumer group. Create it with [`subscribe`](crate::consumer::ConsumerBuilder::subscribe). [The
/// guide](crate::guide::groups) has examples.
///
/// The group commits only records that you [acknowledge](Self::ack). So each record is processed at least once.
///
/// # Errors
///
/// Partitions have the same errors as with a [`Consumer`]. The following ones end the member, and every later call returns
/// them again.
///
/// | kind | what happened |
/// |---|---|
/// | `Config` | the broker or the other members refuse a setting |
/// | `Auth` | the broker refused the credentials or the group before the first join. Later, the client keeps trying |
/// | `Fenced` | another member has the same `group_instance_id`. With KIP-848, the new member first waits for two sessions |
/// | `UnsupportedVersion` | the broker is too old for KIP-848 or for static members |
///
/// # Dropping
///
/// Dropping the member does not block: it commits and leaves in the background. Before the process ends, call
/// [`close`](Self::close) instead. Dropping the future of a call loses no record.
pub struct GroupConsumer {
    pub(super) consumer: Consumer,
    pub(super) member: Handle,
    pub(super) partitions: BTreeMap<Key, Arc<Progress>>,
    /// The partitions that were announced as `Revoking`. The background work waits until the sender is dropped.
    revoking: Option<(Vec<Key>, oneshot::Sender<()>)>,
    on_rebalance: Option<Callback>,
    ended: Option<Error>,
}

impl GroupConsumer {
    pub(super) fn start(consumer: Consumer, subscription: Subscription) -> Result<Self, Error> {
        let member = Member::start(&consumer, subscription)?;
        Ok(Self {
            consumer,
            member,
            partitions: BTreeMap::new(),
            revoking: None,
            on_rebalance: None,
            ended: None,
        })
    }

    /// Calls a function for each [`Rebalance`], within the call that receives. If you must await something or seek, use
    /// [`next_event`](Self::next_event) instead.
    pub fn on_rebalance(&mut self, callback: impl FnMut(&Rebalance) + Send + 'static) {
        self.on_rebalance = Some(Box::new(callback));
    }

    /// Replaces the subscription by these topics.
    ///
    /// # Errors
    /// `Config`: there is no topic, or a name is invalid.
    pub fn subscribe<N: AsRef<str>>(&mut self, topics: impl IntoIterator<Item = N>) -> Result<(), Error> {
        self.member.subscription.send_replace(Subscription::topics(topics)?);
        Ok(())
    }

    /// Returns the next record of any assigned partition. Waits until there is one, without a time limit.
    ///
    /// # Errors
    /// See [`GroupConsumer`].
    pub async fn recv(&mut self) -> Result<Record, Error> {
        poll_fn(|context| self.poll_recv(context)).await
    }

    /// Returns the next record if one has been fetched already.
    ///
    /// # Errors
    /// See [`GroupConsumer`].
    pub fn try_recv(&mut self) -> Result<Option<Record>, Error> {
        if_ready(|context| self.poll_recv(context))
    }

    /// Like [`recv`](Self::recv), but returns `None` after the timeout. It needs no runtime.
    ///
    /// # Errors
    /// See [`GroupConsumer`].
    pub async fn recv_timeout(&mut self, timeout: Duration) -> Result<Option<Record>, Error> {
        within(self.consumer.kafka.clone(), timeout, self.recv()).await
    }

    /// Returns the next records, all from one partition. [`Records::ack`] acknowledges them. [Batches
    /// grow](crate::guide::consuming#batches) if the program falls behind.
    ///
    /// # Errors
    /// See [`GroupConsumer`].
    pub async fn recv_batch(&mut self) -> Result<Records, Error> {
        let next = poll_fn(|context| {
            while self.prepare(context)?.is_some() {}
            self.consumer.poll_recv_batch(context, Responses::Many)
        });
        let records = next.await?;
        if self.consumer.config.group.auto_ack {
            records.ack();
        }
        Ok(records)
    }

    /// Like [`recv`](Self::recv), but also returns rebalances and the other events between the records.
    ///
    /// # Errors
    /// See [`GroupConsumer`].
    pub async fn next_event(&mut self) -> Result<Event, Error> {
        poll_fn(|context| self.poll_event(context)).await
    }

    /// Acknowledges a record and all earlier ones of its partition. Other tasks can call [`Record::ack`], which does the
    /// same.
    #[inline]
    pub fn ack(&self, record: &Record) -> Ack {
        record.ack()
    }

    /// Commits all acknowledged records now, and waits for the broker.
    ///
    /// # Errors
    /// - `Fenced`: the member has lost its partitions. It joins again by itself.
    /// - `Timeout`, or the broker's error for a partition.
    pub async fn commit(&mut self) -> Result<(), Error> {
        let committed = self.member.commits.acked(&self.consumer.control).await;
        committed.map_err(|error| self.explain(error))
    }

    /// Commits an offset for each topic and partition, and waits for the broker. Give the offset of the next record to
    /// read, so one more than the last processed one. Other partitions are not committed, and the position does not move.
    ///
    /// The records before the offset then count as acknowledged, and the others do not, even if they did before. So
    /// automatic commits keep the offset until you acknowledge a later record. That also holds if the request fails.
    ///
    /// # Errors
    /// - `Fenced`: the member does not own one of the partitions, or has given it up or moved its position during the call.
    ///   Or the offset is from a log that was truncated or replaced.
    /// - `Config`: an offset is negative.
    /// - `Timeout`, or the broker's error for a partition. Other partitions may have been committed.
    pub async fn commit_offsets<N: Into<Arc<str>>>(
        &mut self,
        offsets: impl IntoIterator<Item = (N, i32, i64)>,
    ) -> Result<(), Error> {
        let committed = self.member.commits.chosen(&self.consumer.control, by_partition(offsets)).await;
        committed.map_err(|error| self.explain(error))
    }

    /// The error that has ended the member, if that is why a call has failed.
    fn explain(&self, error: Error) -> Error {
        self.ended.clone().unwrap_or(error)
    }

    /// Commits all acknowledged records, and leaves the group. This takes at most 10 s.
    ///
    /// # Errors
    /// The commit failed, so the group will read some records again.
    pub async fn close(mut self) -> Result<(), Error> {
        self.finish_revoking();
        let all = self.assignment();
        if !all.is_empty() {
            let is_lost = self.partitions.values().any(|progress| progress.is_revoked());
            self.announce(if is_lost { Rebalance::Lost(all) } else { Rebalance::Revoking(all) });
        }
        let (answer, answered) = oneshot::channel();
        let _ = self.member.close.send(answer);
        answered.await.map_err(|_| self.ended.unwrap_or_else(has_ended))??;
        if self.consumer.config.group.auto_commit { check_committed(&self.partitions) } else { Ok(()) }
    }

    /// The assigned partitions. They change only while the program receives.
    pub fn assignment(&self) -> Vec<(Arc<str>, i32)> {
        self.consumer.assignment()
    }

    /// The committed offset of an assigned partition, if it has one.
    pub fn committed(&self, topic: &str, partition: i32) -> Option<i64> {
        self.partitions.get(&Key { topic: topic.into(), partition })?.committed()
    }

    /// See [`Consumer::position`].
    pub fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        self.consumer.position(topic, partition)
    }

    /// See [`Consumer::watermarks`].
    pub fn watermarks(&self, topic: &str, partition: i32) -> Option<Watermarks> {
        self.consumer.watermarks(topic, partition)
    }

    /// See [`Consumer::lag`].
    pub fn lag(&self, topic: &str, partition: i32) -> Option<i64> {
        self.consumer.lag(topic, partition)
    }

    /// See [`Consumer::storage_error`].
    pub fn storage_error(&self) -> Option<Error> {
        self.consumer.storage_error()
    }

    /// Continues a partition at another position. The next commit stores that position, even if it is earlier. Records
    /// that you received before can no longer be acknowledged. See [`Consumer::seek`] for logs that have changed.
    ///
    /// # Errors
    /// `UnknownTopic`: the partition is not assigned.
    pub fn seek(&mut self, topic: &str, partition: i32, to: StartAt) -> Result<(), Error> {
        self.consumer.seek(topic, partition, to)
    }

    /// Returns no more records of a partition until [`resume`](Self::resume), or until it is assigned again. Keep
    /// receiving, so that the member stays in its group.
    ///
    /// # Errors
    /// `UnknownTopic`: the partition is not assigned.
    pub fn pause(&mut self, topic: &str, partition: i32) -> Result<(), Error> {
        self.consumer.pause(topic, partition)
    }

    /// Continues a paused partition.
    ///
    /// # Errors
    /// `UnknownTopic`: the partition is not assigned.
    pub fn resume(&mut self, topic: &str, partition: i32) -> Result<(), Error> {
        self.consumer.resume(topic, partition)
    }

    #[inline]
    fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Result<Record, Error>> {
        loop {
            if let Event::Record(record) = ready!(self.poll_event(context))? {
                return Poll::Ready(Ok(record));
            }
        }
    }

    #[inline]
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<Event, Error>> {
        self.member.mailbox.note_receiving();
        let is_undisturbed = self.revoking.is_none() && !self.member.mailbox.has_notices();
        let event = if let Some(record) = is_undisturbed.then(|| self.consumer.next_record()).flatten() {
            Event::Record(record)
        } else if let Some(event) = self.prepare(context)? {
            event
        } else {
            ready!(self.consumer.poll_event(context))?
        };
        if let (Event::Record(record), true) = (&event, self.consumer.config.group.auto_ack) {
            record.ack();
        }
        Poll::Ready(Ok(event))
    }

    /// Does the group's part of receiving. Returns the next event of the group, if there is one.
    fn prepare(&mut self, context: &Context<'_>) -> Result<Option<Event>, Error> {
        self.member.mailbox.note_receiving();
        self.finish_revoking();
        self.take_notice(context)
    }

    /// Follows the next message of the background work. If there is none, the next one wakes the task.
    pub(super) fn take_notice(&mut self, context: &Context<'_>) -> Result<Option<Event>, Error> {
        while self.ended.is_none() {
            let Some(notice) = self.member.mailbox.take() else {
                self.member.mailbox.wait(context.waker());
                break;
            };
            let rebalance = match notice {
                Notice::Assign(new) => Rebalance::Assigned(
                    new.into_iter().map(|(key, progress)| self.add(key, progress)).collect(),
                ),
                Notice::Revoke(keys, stop) => Rebalance::Revoking(
                    self.revoking.insert((keys, stop)).0.iter().map(Key::to_pair).collect(),
                ),
                Notice::Lost if self.partitions.is_empty() => continue,
                Notice::Lost => {
                    let all: Vec<Key> = self.partitions.keys().cloned().collect();
                    self.remove(&all);
                    self.revoking = None;
                    Rebalance::Lost(all.iter().map(Key::to_pair).collect())
                }
                Notice::Retrying(error) => return Ok(Some(Event::Retrying(error))),
                Notice::Ended(error) => return Err(self.ended.insert(error).clone()),
            };
            return Ok(Some(self.announce(rebalance)));
        }
        self.ended.clone().map_or(Ok(None), Err)
    }

    /// The partitions that were announced as `Revoking`, sorted.
    pub(super) fn revoking(&self) -> &[Key] {
        self.revoking.as_ref().map_or(&[], |(keys, _)| keys)
    }

    /// Hands over the partitions that were announced as `Revoking`.
    pub(super) fn finish_revoking(&mut self) {
        if let Some((keys, _stopped)) = self.revoking.take() {
            self.remove(&keys);
        }
    }

    fn add(&mut self, key: Key, progress: Arc<Progress>) -> (Arc<str>, i32) {
        let start = self.consumer.start_at(progress.committed());
        self.consumer.assign_with(&key, start, |partition| partition.join_group(progress.clone()));
        self.partitions.insert(key.clone(), progress);
        (key.topic, key.partition)
    }

    fn remove(&mut self, keys: &[Key]) {
        keys.iter().filter_map(|key| self.partitions.remove(key)).for_each(|progress| progress.revoke());
        self.consumer.unassign(keys.iter().map(|key| (&*key.topic, key.partition)));
    }

    fn announce(&mut self, rebalance: Rebalance) -> Event {
        tracing::debug!(?rebalance, "the partitions of the member change");
        if let Some(callback) = &mut self.on_rebalance {
            callback(&rebalance);
        }
        Event::Rebalance(rebalance)
    }
}

/// A stream of records. It ends after an error that ends the member.
impl Stream for GroupConsumer {
    type Item = Result<Record, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.ended.is_some() {
            return Poll::Ready(None);
        }
        let next = ready!(self.poll_recv(context));
        if let Some(closed) = next.as_ref().err().filter(|error| error.kind() == ErrorKind::Closed) {
            self.ended = Some(closed.clone());
        }
        Poll::Ready(Some(next))
    }
}

impl fmt::Debug for GroupConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupConsumer")
            .field("group", &self.consumer.config.group.id)
            .field("partitions", &self.partitions.len())
            .finish_non_exhaustive()
    }
}

/// Checks that no partition was taken away before its acknowledged records were committed.
fn check_committed(partitions: &BTreeMap<Key, Arc<Progress>>) -> Result<(), Error> {
    if partitions.values().any(|progress| progress.is_revoked() && progress.to_commit().is_some()) {
        return Err(has_lost_partitions());
    }
    Ok(())
}

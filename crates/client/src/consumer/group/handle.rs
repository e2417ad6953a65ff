//! [`ConsumerHandle`]: commits, pauses and seeks from other tasks.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use super::{GroupConsumer, by_hand::by_partition, commits::Commits};
use crate::{
    consumer::{Consumer, StartAt, control::Control},
    error::{Error, ErrorKind},
};

/// Lets other tasks and threads commit, pause, resume and seek. Get it from [`GroupConsumer::handle`] or
/// [`Consumer::handle`], and clone it. [The guide](crate::guide::groups#other-tasks) has an example.
///
/// No call waits for the task that owns the consumer, so that task may be receiving or doing something else. Only commits
/// wait, and at most for [`call_timeout`](crate::KafkaBuilder::call_timeout).
///
/// A handle keeps neither the consumer nor its connections alive. After the consumer is closed or dropped, every call
/// fails with `Closed`.
#[derive(Clone)]
pub struct ConsumerHandle {
    control: Weak<Control>,
    /// `None` if the consumer is no member.
    commits: Option<Commits>,
}

impl Consumer {
    /// A handle with which other tasks can commit, pause, resume and seek.
    pub fn handle(&self) -> ConsumerHandle {
        ConsumerHandle { control: Arc::downgrade(&self.control), commits: None }
    }
}

impl GroupConsumer {
    /// A handle with which other tasks can commit, pause, resume and seek.
    pub fn handle(&self) -> ConsumerHandle {
        ConsumerHandle { commits: Some(self.member.commits.clone()), ..self.consumer.handle() }
    }
}

impl ConsumerHandle {
    /// Commits all acknowledged records of a member now, and waits for the broker.
    ///
    /// # Errors
    /// - The same as [`GroupConsumer::commit`].
    /// - `Config`: the consumer is no member, so it has no acknowledgements. Call [`commit_offsets`](Self::commit_offsets).
    pub async fn commit(&self) -> Result<(), Error> {
        let control = self.control()?;
        let Some(commits) = &self.commits else {
            let what = "only a member of a group has acknowledgements to commit; call commit_offsets";
            return Err(Error::new(ErrorKind::Config, what));
        };
        commits.acked(&control).await
    }

    /// Commits an offset for each topic and partition: that of the next record to read.
    ///
    /// # Errors
    /// The same as [`GroupConsumer::commit_offsets`], or as [`Consumer::commit`] if the consumer is no member.
    pub async fn commit_offsets<N: Into<Arc<str>>>(
        &self,
        offsets: impl IntoIterator<Item = (N, i32, i64)>,
    ) -> Result<(), Error> {
        let control = self.control()?;
        let offsets = by_partition(offsets);
        match &self.commits {
            Some(commits) => commits.chosen(&control, offsets).await,
            None => control.commit(offsets).await,
        }
    }

    /// Like [`GroupConsumer::pause`] or [`Consumer::pause`]. After this call, the consumer returns no record of the
    /// partition, except one that another thread is receiving at that moment.
    ///
    /// [`run`](GroupConsumer::run) first handles the records that it has taken: at most
    /// [`max_batch_records`](crate::consumer::ConsumerBuilder::max_batch_records).
    ///
    /// # Errors
    /// `UnknownTopic`: the partition is not assigned.
    pub fn pause(&self, topic: &str, partition: i32) -> Result<(), Error> {
        self.control()?.pause(topic, partition)
    }

    /// Continues a paused partition.
    ///
    /// # Errors
    /// `UnknownTopic`: the partition is not assigned.
    pub fn resume(&self, topic: &str, partition: i32) -> Result<(), Error> {
        self.control()?.resume(topic, partition)
    }

    /// Like [`GroupConsumer::seek`] or [`Consumer::seek`]. It takes effect as soon as a [`pause`](Self::pause) does.
    ///
    /// # Errors
    /// `UnknownTopic`: the partition is not assigned.
    pub fn seek(&self, topic: &str, partition: i32, to: StartAt) -> Result<(), Error> {
        self.control()?.seek(topic, partition, to)
    }

    /// The assigned partitions. There are none after the consumer is closed.
    pub fn assignment(&self) -> Vec<(Arc<str>, i32)> {
        self.control().map(|control| control.assignment()).unwrap_or_default()
    }

    fn control(&self) -> Result<Arc<Control>, Error> {
        // A commit that is under way keeps the control of a dropped consumer.
        let control = self.control.upgrade().filter(|control| !control.shared.state.lock().is_closed);
        control.ok_or_else(|| Error::new(ErrorKind::Closed, "the consumer is closed"))
    }
}

impl fmt::Debug for ConsumerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerHandle").field("is_member", &self.commits.is_some()).finish_non_exhaustive()
    }
}

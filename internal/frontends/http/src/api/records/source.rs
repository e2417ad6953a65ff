//! Gives each step of a search its topic, with readable partitions.

use std::sync::Arc;

use ottla_engine::{Followed, Topic, rules::Operation, topics::read::lookups_at_once};
use ottla_monitor::PEER_TIMEOUT;
use ottla_records::TopicId;
use tokio::time::timeout;

use super::options::{Options, Purpose};
use crate::{
    api::topics,
    cluster::owners::{Owners, TAKEOVER_PATIENCE},
    reply::Error,
    request::Request,
};

pub(super) struct Source {
    request: Request,
    topic: TopicId,
    /// The partitions that the search reads.
    pub(super) partitions: Vec<usize>,
    /// If the search also takes new partitions: the number of the next one.
    next_partition: Option<usize>,
    followed: Followed,
}

impl Source {
    /// Notes in `options` which partitions cannot be read.
    pub(super) async fn open(
        request: Request,
        topic: &Topic,
        options: &mut Options,
        purpose: Purpose,
    ) -> Result<Self, Error> {
        let mut partitions = options.partitions(topic)?;
        let mut followed = Followed::default();
        // A broker that was frozen may have lost its partitions, and would miss their newest records. The database no longer answers it.
        if !matches!(timeout(TAKEOVER_PATIENCE, request.broker().controller().catch_up()).await, Ok(Ok(()))) {
            return Err(Error::unavailable("the database does not answer this broker; try again"));
        }
        let mut lacking =
            followed.reach(request.broker().ownership(), topic, &partitions, PEER_TIMEOUT).await;
        lacking.sort();
        if let Some(first) = lacking.first() {
            let error = Owners::of(request.broker()).not_leader(topic, *first);
            let all = partitions.len();
            // A file cannot carry a warning. And any candidate for a key may have its newest record.
            if options.format.is_file() || purpose == Purpose::LastValue || lacking.len() == all {
                return Err(error);
            }
            options.warning = Some(format!(
                "the search leaves out {} of the {all} partitions: {}",
                lacking.len(),
                error.message
            ));
        }
        partitions.retain(|it| lacking.binary_search(it).is_err());
        options.left_out = lacking;
        let next_partition =
            (options.follows && options.partition.is_none()).then_some(topic.partitions.len());
        Ok(Self { request, topic: topic.id, partitions, next_partition, followed })
    }

    /// Finds the topic again, checks that the user may still read it, and waits for partitions that move.
    pub(super) async fn topic(&mut self) -> Result<Arc<Topic>, Error> {
        let broker = self.request.broker();
        let topic = topics::find(&self.request, Operation::Read, &self.request.names[0])?;
        if topic.id != self.topic {
            return Err(Error::not_found("the topic has been deleted"));
        }
        if let Some(next) = &mut self.next_partition {
            self.partitions.extend(*next..topic.partitions.len());
            *next = topic.partitions.len();
        }
        if let Some(log) = topic.partition(0) {
            broker.offsets_topic().begin_refresh(log);
        }
        match self
            .followed
            .reach(broker.ownership(), &topic, &self.partitions, TAKEOVER_PATIENCE)
            .await
            .first()
        {
            Some(partition) => Err(Owners::of(broker).not_leader(&topic, *partition)),
            None => Ok(topic),
        }
    }

    /// How many partitions a search reads at a time.
    pub(super) fn reads_at_once(&self) -> usize {
        lookups_at_once(self.request.broker().capabilities())
    }

    /// Whether a partition has moved since [`topic`](Self::topic) returned this one.
    pub(super) fn has_moved(&self, topic: &Topic) -> bool {
        !self.followed.lacking(self.request.broker().ownership(), topic, &self.partitions).is_empty()
    }
}

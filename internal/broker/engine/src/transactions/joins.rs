//! Adds partitions to a transaction for a producer that does not do so itself (KIP-890), although it writes to a cluster.
//!
//! Such a producer chose its protocol at a single broker, which has since moved into the cluster. Producers that start in a
//! cluster add their partitions in advance, which saves the call to the coordinator.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_coordinator::{assignor::TopicPartition, transaction::Adding};
use ottla_records::{PartitionIndex, ProducerInstance, TopicId};
use ottla_storage::{PeerService, Shard};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{BatchesError, TransactionError, Transactions};

/// The call that asks a coordinator to add partitions. A [`Join`] follows as JSON.
pub(crate) const JOIN_CALL: &[u8] = b"join transaction ";
/// The answer that makes the producer try again. Any other one is final, also the error of release 0.6.
const LATER: &[u8] = b"later";
/// The coordinator may first wait for the markers of the last transaction.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize, Serialize)]
struct Join {
    id: String,
    producer: i64,
    epoch: i16,
    /// The id of each topic, with the index of the partition.
    partitions: Vec<([u8; 16], i32)>,
}

impl Transactions {
    /// Asks the coordinator of an id to add partitions. A refusal is no error here, because the storage refuses the batches or the
    /// offsets of a partition that was not added.
    pub(super) async fn join_at_coordinator(
        self: &Arc<Self>,
        id: &str,
        sender: ProducerInstance,
        partitions: &[TopicPartition],
    ) -> Result<(), TransactionError> {
        if partitions.is_empty() {
            return Ok(());
        }
        let ownership = &self.env.ownership;
        let partitions = partitions.iter().map(|it| (it.topic.0, it.partition.0)).collect();
        let join = Join { id: id.into(), producer: sender.id.0, epoch: sender.epoch.0, partitions };
        let answer = if ownership.coordinates(id) {
            self.join(join).await
        } else {
            let node = ownership.view().leader(Shard::of_name(id)).node.ok_or(TransactionError::Moved)?;
            let body = [JOIN_CALL, json!(join).to_string().as_bytes()].concat();
            let answer = ownership.peers().ask(node, PeerService::Engine, body.into(), CALL_TIMEOUT).await;
            answer.map_err(|_| TransactionError::Moved)?
        };
        if answer == LATER { Err(TransactionError::Moved) } else { Ok(()) }
    }

    /// Answers a [`JOIN_CALL`].
    pub(crate) async fn answer_join(self: &Arc<Self>, body: &[u8]) -> Bytes {
        match serde_json::from_slice(body) {
            Ok(join) => self.join(join).await,
            Err(_) => Bytes::new(),
        }
    }

    async fn join(self: &Arc<Self>, Join { id, producer, epoch, partitions }: Join) -> Bytes {
        let sender = ProducerInstance::new(producer, epoch);
        let partition = |(topic, index)| TopicPartition::new(TopicId(topic), PartitionIndex(index));
        let partitions = partitions.into_iter().map(partition).collect();
        let added = self.add_to_transaction(&id, sender, partitions, Adding::InAdvance).await;
        match added.map_err(BatchesError::from) {
            Err(BatchesError::Resend(_)) => LATER.into(),
            Ok(_) | Err(BatchesError::Refused(_)) => Bytes::new(),
        }
    }
}

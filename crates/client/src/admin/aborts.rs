//! Aborting the transactions of other producers: through their coordinator, or in a single partition (KIP-664).

use ottla_protocol::messages::{
    init_producer_id::InitProducerIdRequest,
    write_txn_markers::{
        WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    },
};

use super::{
    Admin, ProducerDescription, check,
    split_request::{Answers, Partition, SplitRequest, flatten, partition_name},
};
use crate::{coordinator::Coordinator, error::Error, metadata::cluster::Cluster};

impl Admin {
    /// Aborts the open transaction of a transactional id, if it has one, and fences its producer. A commit that the
    /// coordinator has already accepted is completed. Requires Kafka 3.0.
    ///
    /// # Errors
    /// `Broker` with TRANSACTIONAL_ID_NOT_FOUND, `Auth` without the permission Write on the id, or `Timeout`.
    pub async fn abort_transaction(&self, id: &str) -> Result<(), Error> {
        // The next request would create an unknown id.
        let timeout = self.describe_transactions([id]).await?.remove(0).1?.timeout;
        let coordinator = Coordinator::of_transactions(&self.kafka, id);
        let request = |_| InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let attempt = || async {
            let told = coordinator.ask(0, request, |told| told.error_code).await?;
            check(told.error_code, None, || format!("aborting the transaction of {id}"))
        };
        coordinator.retry(self.kafka.deadline(), attempt).await
    }

    /// Aborts a transaction in one partition, without its coordinator. `producer` comes from
    /// [`describe_producers`](Self::describe_producers).
    ///
    /// Use this only for a transaction that no coordinator knows. Any other may still commit, and would then lack the
    /// records of this partition.
    ///
    /// # Errors
    /// `Auth` without the permission Alter or ClusterAction on the cluster, `Broker` if the description is outdated, or
    /// `Timeout`.
    pub async fn abort_hanging_transaction(
        &self,
        topic: &str,
        partition: i32,
        producer: &ProducerDescription,
    ) -> Result<(), Error> {
        self.ask_leaders::<WriteAbortMarker, _>([(topic.to_owned(), partition, producer.clone())])
            .await?
            .remove(0)
            .2
    }
}

struct WriteAbortMarker;

impl SplitRequest for WriteAbortMarker {
    type Key = Partition;
    type Question = ProducerDescription;
    type Request = WriteTxnMarkersRequest;
    type Answer = ();

    const VERSION_MIN: i16 = 0;

    fn name(key: &Partition) -> String {
        partition_name(key)
    }

    fn broker(cluster: &Cluster, (topic, partition): &Partition, _: u32) -> Result<i32, Error> {
        cluster.leader(topic, *partition)
    }

    fn request(part: &[(&Partition, &ProducerDescription)]) -> WriteTxnMarkersRequest {
        let markers = part.iter().map(|((topic, partition), producer)| WritableTxnMarker {
            producer_id: producer.id,
            producer_epoch: producer.epoch.try_into().unwrap_or(-1),
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: (&**topic).into(),
                partition_indexes: vec![*partition],
                ..Default::default()
            }],
            coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
            ..Default::default()
        });
        WriteTxnMarkersRequest { markers: markers.collect(), ..Default::default() }
    }

    fn answers(
        response: WriteTxnMarkersResponse,
        _: &[(&Partition, &ProducerDescription)],
    ) -> Result<Answers<Self>, Error> {
        let topics = response.markers.into_iter().flat_map(|marker| marker.topics);
        let answers = flatten(topics.map(|it| (it.name, it.partitions))).map(|(topic, told)| {
            let key = (topic, told.partition_index);
            let result = check(told.error_code, None, || {
                format!("aborting a transaction in {}", partition_name(&key))
            });
            (key, result)
        });
        Ok(answers.collect())
    }
}

//! A transactional producer that sends single requests.

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode,
    messages::{
        add_offsets_to_txn::*, add_partitions_to_txn::*, end_txn::*, init_producer_id::*, produce::*,
        txn_offset_commit::*, write_txn_markers::*,
    },
};
use ottla_records::{ProducerEpoch, ProducerId, Sequence};
use ottla_testing_internal::TestClient;

use crate::support::{Topic, builder, partitions, produce_request};

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Producer {
    pub name: &'static str,
    pub id: i64,
    pub epoch: i16,
}

impl Producer {
    pub fn start(client: &mut TestClient, name: &'static str) -> Self {
        Self { name, id: -1, epoch: -1 }.init(client, 5, 60_000).unwrap()
    }

    pub fn init(
        self,
        client: &mut TestClient,
        version: i16,
        transaction_timeout_ms: i32,
    ) -> Result<Self, ErrorCode> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.name.into()),
            transaction_timeout_ms,
            producer_id: self.id,
            producer_epoch: self.epoch,
            ..Default::default()
        };
        let answer = client.call(version, &request);
        checked(answer.error_code).map(|()| Self {
            id: answer.producer_id,
            epoch: answer.producer_epoch,
            ..self
        })
    }

    pub fn adding(self, version: i16, topic: &str, partitions: &[i32]) -> AddPartitionsToTxnRequest {
        let topics = vec![AddPartitionsToTxnTopic {
            name: topic.into(),
            partitions: partitions.to_vec(),
            ..Default::default()
        }];
        if version < 4 {
            return AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: self.name.into(),
                v3_and_below_producer_id: self.id,
                v3_and_below_producer_epoch: self.epoch,
                v3_and_below_topics: topics,
                ..Default::default()
            };
        }
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: self.name.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics,
            ..Default::default()
        };
        AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() }
    }

    pub fn add(
        self,
        client: &mut TestClient,
        version: i16,
        topic: &Topic,
        partitions: &[i32],
    ) -> Vec<ErrorCode> {
        added(client.call(version, &self.adding(version, topic.name, partitions)))
    }

    pub fn batch(self, sequence: i32) -> Bytes {
        builder(&["x"])
            .producer(ProducerId(self.id), ProducerEpoch(self.epoch), Sequence(sequence))
            .transactional()
            .build()
            .unwrap()
    }

    pub fn sending(self, version: i16, topic: &Topic, partition: i32, sequence: i32) -> ProduceRequest {
        ProduceRequest {
            transactional_id: Some(self.name.into()),
            ..produce_request(version, topic, &[(partition, self.batch(sequence))])
        }
    }

    /// Sends one record, and returns its offset.
    pub fn send(
        self,
        client: &mut TestClient,
        version: i16,
        topic: &Topic,
        partition: i32,
        sequence: i32,
    ) -> Result<i64, ErrorCode> {
        let request = self.sending(version, topic, partition, sequence);
        let answer = partitions(client.call(version, &request)).remove(0);
        checked(answer.error_code).map(|()| answer.base_offset)
    }

    pub fn adding_offsets(self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest {
            transactional_id: self.name.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: group.into(),
            ..Default::default()
        }
    }

    /// Commits an offset of partition 0.
    pub fn committing(self, group: &str, topic: &str, committed_offset: i64) -> TxnOffsetCommitRequest {
        let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topics =
            vec![TxnOffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }];
        TxnOffsetCommitRequest {
            transactional_id: self.name.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: group.into(),
            topics,
            ..Default::default()
        }
    }

    pub fn ending(self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.name.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
            ..Default::default()
        }
    }

    /// Returns the producer of the next transaction.
    pub fn end(self, client: &mut TestClient, version: i16, committed: bool) -> Result<Self, ErrorCode> {
        let answer = client.call(version, &self.ending(committed));
        checked(answer.error_code).map(|()| {
            if version < 5 {
                self
            } else {
                Self { id: answer.producer_id, epoch: answer.producer_epoch, ..self }
            }
        })
    }

    /// An operator's request for partition 0.
    pub fn marking(self, topic: &str, transaction_result: bool) -> WriteTxnMarkersRequest {
        let topics = vec![WritableTxnMarkerTopic {
            name: topic.into(),
            partition_indexes: vec![0],
            ..Default::default()
        }];
        let marker = WritableTxnMarker {
            producer_id: self.id,
            producer_epoch: self.epoch,
            transaction_result,
            topics,
            ..Default::default()
        };
        WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() }
    }
}

/// The codes of all partitions.
pub fn added(response: AddPartitionsToTxnResponse) -> Vec<ErrorCode> {
    let topics = response
        .results_by_transaction
        .into_iter()
        .flat_map(|it| it.topic_results)
        .chain(response.results_by_topic_v3_and_below);
    topics.flat_map(|it| it.results_by_partition).map(|it| it.partition_error_code).collect()
}

fn checked(code: ErrorCode) -> Result<(), ErrorCode> {
    if code == ErrorCode::NONE { Ok(()) } else { Err(code) }
}

//! The requests of a transactional producer to the coordinators. Each function makes one attempt.

use std::{sync::Arc, time::Duration};

use ottla_protocol::{
    ErrorCode, Request, Str,
    messages::{
        add_offsets_to_txn::AddOffsetsToTxnRequest,
        add_partitions_to_txn::{
            AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
        },
        end_txn::EndTxnRequest,
        init_producer_id::InitProducerIdRequest,
        txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
            TxnOffsetCommitResponse,
        },
    },
};
use ottla_records::{ProducerEpoch, ProducerId};
use tokio::time::Instant;

use crate::{
    coordinator::{self, ByPartition, Coordinator, by_topic, first_error},
    error::{Error, ErrorKind},
    kafka::Kafka,
    net::{
        cluster_id::{self, Incarnation},
        handshake,
        versions::Wanted,
    },
    producer::sequencer::Identity,
};

/// The first version of InitProducerId that raises the epoch without fencing a successor (KIP-360).
const RENEWS_FROM: i16 = 3;
/// The first version of TxnOffsetCommit that names the member (KIP-447).
const MEMBER_FROM: i16 = 3;
/// The pauses, in milliseconds, while the coordinator completes the previous transaction. That is the normal case,
/// and the usual backoff would take longer than a transaction.
const PAUSES_MS: [u64; 5] = [2, 4, 8, 16, 32];

/// The two protocols of KIP-890. Brokers tell them apart by the versions of three requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Protocol {
    /// The producer adds partitions and groups to a transaction. Transactions share an epoch.
    V1,
    /// The brokers add them, and each transaction has its own epoch.
    V2,
}

impl Protocol {
    pub(crate) fn produce_versions(self, least: i16) -> Wanted {
        self.versions(least, 12)
    }

    fn versions(self, least: i16, v2_from: i16) -> Wanted {
        match self {
            Self::V1 => Wanted { least, most: v2_from - 1 },
            Self::V2 => v2_from.into(),
        }
    }
}

/// Sends the requests of one transactional id.
pub(crate) struct Requests {
    pub(super) kafka: Kafka,
    pub(super) coordinator: Coordinator,
    pub(crate) id: Str,
    pub(crate) protocol: Protocol,
    timeout: Duration,
}

impl Requests {
    /// Asks the coordinator which protocol the cluster uses. `kafka` must be bound to one cluster.
    pub(super) async fn connect(kafka: &Kafka, id: &str, timeout: Duration) -> Result<Self, Error> {
        let coordinator = Coordinator::of_transactions(kafka, id);
        let attempt = || coordinator.ask(0, |_| handshake::request(), |told| told.error_code);
        let features = coordinator.retry(kafka.deadline(), attempt).await?.finalized_features;
        let is_v2 = features.iter().any(|it| &*it.name == "transaction.version" && it.max_version_level >= 2);
        let protocol = if is_v2 { Protocol::V2 } else { Protocol::V1 };
        Ok(Self { kafka: kafka.clone(), coordinator, id: id.into(), protocol, timeout })
    }

    /// The cluster that all requests go to.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.kafka.incarnation()
    }

    /// Gets the epoch after `current`. With [`Identity::NONE`], this fences all earlier producers.
    pub(super) async fn init(&self, current: Identity) -> Result<Identity, Error> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX),
            producer_id: current.id.0,
            producer_epoch: current.epoch.0,
            ..Default::default()
        };
        let told = self.ask(&self.coordinator, RENEWS_FROM.into(), request, |told| told.error_code).await?;
        Ok(Identity { id: ProducerId(told.producer_id), epoch: ProducerEpoch(told.producer_epoch) })
    }

    pub(super) async fn add_partitions(
        &self,
        producer: Identity,
        partitions: &[(Arc<str>, i32)],
    ) -> Result<(), Error> {
        let topic = |(name, partitions)| AddPartitionsToTxnTopic { name, partitions, ..Default::default() };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: producer.id.0,
            v3_and_below_producer_epoch: producer.epoch.0,
            v3_and_below_topics: by_topic(partitions.iter().cloned()).map(topic).collect(),
            ..Default::default()
        };
        let code = |told: &AddPartitionsToTxnResponse| {
            let partitions =
                told.results_by_topic_v3_and_below.iter().flat_map(|it| &it.results_by_partition);
            let codes = partitions.map(|it| it.partition_error_code);
            // One partition has the cause, and the others were not attempted.
            first_error(codes.clone().filter(|code| *code != ErrorCode::OPERATION_NOT_ATTEMPTED).chain(codes))
        };
        // Later versions are for brokers.
        self.ask(&self.coordinator, Wanted { least: 0, most: 3 }, request, code).await.map(drop)
    }

    pub(super) async fn add_group(&self, producer: Identity, group: &Coordinator) -> Result<(), Error> {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            group_id: group.group(),
            ..Default::default()
        };
        self.ask(&self.coordinator, 0.into(), request, |told| told.error_code).await.map(drop)
    }

    pub(super) async fn send_offsets(
        &self,
        producer: Identity,
        group: &Coordinator,
        member: coordinator::Identity,
        offsets_and_epochs: &ByPartition<(i64, Option<i32>)>,
    ) -> Result<(), Error> {
        let partition = |((topic, partition_index), (committed_offset, epoch)): (_, (i64, Option<i32>))| {
            (
                topic,
                TxnOffsetCommitRequestPartition {
                    partition_index,
                    committed_offset,
                    committed_leader_epoch: epoch.unwrap_or(-1),
                    ..Default::default()
                },
            )
        };
        let topic =
            |(name, partitions)| TxnOffsetCommitRequestTopic { name, partitions, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: group.group(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            generation_id: member.generation,
            member_id: member.member_id,
            group_instance_id: member.instance_id,
            topics: by_topic(offsets_and_epochs.clone().into_iter().map(partition)).map(topic).collect(),
            ..Default::default()
        };
        let code = |told: &TxnOffsetCommitResponse| {
            first_error(told.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code))
        };
        self.ask(group, self.protocol.versions(MEMBER_FROM, 5), request, code).await.map(drop)
    }

    /// Commits or aborts. Returns the identity for the next transaction, if the coordinator has changed it.
    pub(super) async fn end(&self, producer: Identity, committed: bool) -> Result<Option<Identity>, Error> {
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            committed,
            ..Default::default()
        };
        let versions = self.protocol.versions(0, 5);
        match self.ask(&self.coordinator, versions, request, |told| told.error_code).await {
            Ok(told) => {
                let next =
                    Identity { id: ProducerId(told.producer_id), epoch: ProducerEpoch(told.producer_epoch) };
                Ok((told.producer_id >= 0).then_some(next))
            }
            // No transaction is open. Either the coordinator has aborted it, or it has never heard of it.
            Err(error) if error.code() == Some(ErrorCode::INVALID_TXN_STATE) => {
                if committed {
                    Err(fenced(error))
                } else {
                    Ok(None)
                }
            }
            Err(error) => Err(error),
        }
    }

    async fn ask<R: Request + Clone>(
        &self,
        coordinator: &Coordinator,
        versions: Wanted,
        request: R,
        code: fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, Error> {
        let mut pauses = PAUSES_MS.map(Duration::from_millis).into_iter();
        loop {
            let told = match coordinator.ask(versions, |_| request.clone(), code).await {
                Err(error) if cluster_id::is_replaced(&error) => return Err(fenced_by_new_cluster()),
                told => told?,
            };
            match (code(&told), pauses.next()) {
                (ErrorCode::NONE, _) => return Ok(told),
                (ErrorCode::CONCURRENT_TRANSACTIONS, Some(pause)) => {
                    self.kafka.running()?.runtime.sleep_until(Instant::now() + pause).await;
                }
                (code, _) => return Err(classify(code, coordinator.refusal::<R>(code, None))),
            }
        }
    }
}

/// Gives a refusal the kind that it has in a transaction. There, `Fenced` is only about the producer.
pub(crate) fn classify(code: ErrorCode, refusal: Error) -> Error {
    match code {
        ErrorCode::PRODUCER_FENCED
        | ErrorCode::INVALID_PRODUCER_EPOCH
        | ErrorCode::INVALID_PRODUCER_ID_MAPPING => fenced(refusal),
        ErrorCode::TRANSACTION_ABORTABLE
        | ErrorCode::INVALID_TXN_STATE
        | ErrorCode::UNKNOWN_PRODUCER_ID
        | ErrorCode::UNKNOWN_MEMBER_ID
        | ErrorCode::FENCED_INSTANCE_ID
        | ErrorCode::FENCED_MEMBER_EPOCH => refusal.with_kind(ErrorKind::Abortable),
        ErrorCode::INVALID_TRANSACTION_TIMEOUT => {
            let what = "transaction_timeout (transaction.timeout.ms) exceeds the broker's transaction.max.timeout.ms";
            Error::because(ErrorKind::Config, what, refusal)
        }
        // The member either learns its new generation soon, or loses its partitions.
        ErrorCode::ILLEGAL_GENERATION | ErrorCode::STALE_MEMBER_EPOCH | ErrorCode::REBALANCE_IN_PROGRESS => {
            refusal.with_kind(ErrorKind::Retriable)
        }
        // The coordinator may not know a new topic yet.
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => refusal.with_kind(ErrorKind::Retriable),
        _ => refusal,
    }
}

/// The producer does not take its transactional id again by itself, because that could fence its successor.
pub(crate) fn fenced_by_new_cluster() -> Error {
    let what = "the producer is fenced, because its id comes from another cluster; build a new producer";
    Error::because(ErrorKind::Fenced, what, cluster_id::replaced())
}

fn fenced(refusal: Error) -> Error {
    let what = "the producer is fenced, because another one has its transactional id, or the transaction or \
                the id has timed out, or an operator has aborted the transaction";
    Error::because(ErrorKind::Fenced, what, refusal)
}

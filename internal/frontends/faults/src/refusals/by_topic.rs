//! Requests with an error for each topic or partition. The broker gets the parts that are not refused.

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Request, RequestFrame, Uuid,
    messages::{
        add_partitions_to_txn::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
            AddPartitionsToTxnTopicResult,
        },
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic, CreatePartitionsTopicResult},
        create_topics::{CreatableTopic, CreatableTopicResult, CreateTopicsRequest},
        fetch::{FetchPartition, FetchRequest, FetchTopic, FetchableTopicResponse, PartitionData},
        list_offsets::{
            ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsTopic,
            ListOffsetsTopicResponse,
        },
        metadata::MetadataRequest,
        offset_commit::{
            OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
            OffsetCommitResponsePartition, OffsetCommitResponseTopic,
        },
        txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
            TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
        },
    },
};

use super::{Refusals, Selection};
use crate::plan::{Plan, Unreadable};

/// A request that lists topics, and whose response lists them again.
pub(super) trait ByTopic: Request<Response: Default> + 'static {
    type Asked: Clone;
    type Answered: Send + 'static;

    fn asked(&mut self) -> &mut Vec<Self::Asked>;

    fn answered(response: &mut Self::Response) -> &mut Vec<Self::Answered>;

    fn name_and_id(topic: &Self::Asked) -> (&str, Uuid);

    fn refusal(topic: Self::Asked, error_code: ErrorCode) -> Self::Answered;

    /// Keeps some partitions of a topic, and returns whether anything is left. The default is for requests without partitions.
    fn retain(_topic: &mut Self::Asked, keep: impl Fn(Option<i32>) -> bool) -> bool {
        keep(None)
    }

    /// Adds a refusal to a response. Some clients keep only the last entry of a topic, so each topic appears once.
    fn merge(topics: &mut Vec<Self::Answered>, refused: Self::Answered) {
        topics.push(refused);
    }

    /// Makes the broker answer the rest at once, as it does when a part fails.
    fn stop_waiting(&mut self) {}
}

pub(super) fn names_any<R: ByTopic>(frame: &RequestFrame, selection: &Selection) -> Result<bool, Unreadable> {
    Ok(frame.request::<R>()?.asked().iter().any(|topic| split::<R>(topic, selection).0.is_some()))
}

pub(super) fn refuse<R: ByTopic>(frame: &RequestFrame, refusals: &Refusals) -> Result<Plan, Unreadable> {
    let mut request = frame.request::<R>()?;
    let mut refused = Vec::new();
    for (code, selection) in refusals {
        for topic in std::mem::take(request.asked()) {
            let (selected, rest) = split::<R>(&topic, selection);
            refused.extend(selected.map(|topic| R::refusal(topic, *code)));
            request.asked().extend(rest);
        }
    }
    let has_refused = !refused.is_empty();
    let add_refused = move |response: &mut R::Response| {
        refused.into_iter().for_each(|topic| R::merge(R::answered(response), topic));
    };
    if has_refused {
        if request.asked().is_empty() {
            let mut response = <R::Response>::default();
            add_refused(&mut response);
            return Plan::respond(&frame.header, &response);
        }
        request.stop_waiting();
    }
    Plan::edit(&frame.header, &request, add_refused)
}

/// The selected part of a topic, and the rest.
fn split<R: ByTopic>(topic: &R::Asked, selection: &Selection) -> (Option<R::Asked>, Option<R::Asked>) {
    let part = |is_selected: bool| {
        let mut part = topic.clone();
        R::retain(&mut part, |index| selection.has(R::name_and_id(topic), index) == is_selected)
            .then_some(part)
    };
    (part(true), part(false))
}

/// A request without a list asks for all topics. In version 0, an empty list does so.
pub(super) fn metadata_names_any(frame: &RequestFrame, selection: &Selection) -> Result<bool, Unreadable> {
    Ok(frame.request::<MetadataRequest>()?.topics.is_none_or(|topics| {
        (topics.is_empty() && frame.header.api_version == 0)
            || topics.iter().any(|it| {
                selection.has((it.name.as_deref().unwrap_or_default(), it.topic_id), selection.partition())
            })
    }))
}

/// The broker gets the whole request, because the response also needs its list of brokers.
pub(super) fn refuse_metadata(
    frame: &RequestFrame,
    selection: &Selection,
    code: ErrorCode,
) -> Result<Plan, Unreadable> {
    let selection = selection.clone();
    Plan::edit(&frame.header, &frame.request::<MetadataRequest>()?, move |response| {
        for topic in &mut response.topics {
            let key = (topic.name.as_deref().unwrap_or_default(), topic.topic_id);
            if selection.has(key, None) {
                topic.error_code = code;
                topic.partitions = Vec::new();
            }
            for partition in
                topic.partitions.iter_mut().filter(|it| selection.has(key, Some(it.partition_index)))
            {
                partition.error_code = code;
                // Kafka never names a leader beside these errors, and some clients look only at the leader.
                if [ErrorCode::LEADER_NOT_AVAILABLE, ErrorCode::LISTENER_NOT_FOUND].contains(&code) {
                    partition.leader_id = -1;
                }
            }
        }
    })
}

impl ByTopic for FetchRequest {
    type Asked = FetchTopic;
    type Answered = FetchableTopicResponse;

    fn asked(&mut self) -> &mut Vec<Self::Asked> {
        &mut self.topics
    }

    fn answered(response: &mut Self::Response) -> &mut Vec<Self::Answered> {
        &mut response.responses
    }

    fn name_and_id(topic: &Self::Asked) -> (&str, Uuid) {
        (&topic.topic, topic.topic_id)
    }

    fn refusal(
        FetchTopic { topic, topic_id, partitions, .. }: FetchTopic,
        error_code: ErrorCode,
    ) -> Self::Answered {
        let refuse = |asked: &FetchPartition| PartitionData {
            partition_index: asked.partition,
            error_code,
            high_watermark: -1,
            records: Bytes::new().into(),
            ..Default::default()
        };
        let partitions = partitions.iter().map(refuse).collect();
        FetchableTopicResponse { topic, topic_id, partitions, ..Default::default() }
    }

    fn stop_waiting(&mut self) {
        self.max_wait_ms = 0;
    }

    fn retain(topic: &mut Self::Asked, keep: impl Fn(Option<i32>) -> bool) -> bool {
        topic.partitions.retain(|it| keep(Some(it.partition)));
        !topic.partitions.is_empty()
    }

    fn merge(topics: &mut Vec<Self::Answered>, refused: Self::Answered) {
        match topics.iter_mut().find(|it| it.topic == refused.topic && it.topic_id == refused.topic_id) {
            Some(topic) => topic.partitions.extend(refused.partitions),
            None => topics.push(refused),
        }
    }
}

impl ByTopic for ListOffsetsRequest {
    type Asked = ListOffsetsTopic;
    type Answered = ListOffsetsTopicResponse;

    fn asked(&mut self) -> &mut Vec<Self::Asked> {
        &mut self.topics
    }

    fn answered(response: &mut Self::Response) -> &mut Vec<Self::Answered> {
        &mut response.topics
    }

    fn name_and_id(topic: &Self::Asked) -> (&str, Uuid) {
        (&topic.name, Uuid::default())
    }

    fn refusal(topic: Self::Asked, error_code: ErrorCode) -> Self::Answered {
        let refuse = |asked: &ListOffsetsPartition| ListOffsetsPartitionResponse {
            partition_index: asked.partition_index,
            error_code,
            ..Default::default()
        };
        let partitions = topic.partitions.iter().map(refuse).collect();
        ListOffsetsTopicResponse { name: topic.name, partitions, ..Default::default() }
    }

    fn retain(topic: &mut Self::Asked, keep: impl Fn(Option<i32>) -> bool) -> bool {
        topic.partitions.retain(|it| keep(Some(it.partition_index)));
        !topic.partitions.is_empty()
    }

    fn merge(topics: &mut Vec<Self::Answered>, refused: Self::Answered) {
        match topics.iter_mut().find(|it| it.name == refused.name) {
            Some(topic) => topic.partitions.extend(refused.partitions),
            None => topics.push(refused),
        }
    }
}

impl ByTopic for OffsetCommitRequest {
    type Asked = OffsetCommitRequestTopic;
    type Answered = OffsetCommitResponseTopic;

    fn asked(&mut self) -> &mut Vec<Self::Asked> {
        &mut self.topics
    }

    fn answered(response: &mut Self::Response) -> &mut Vec<Self::Answered> {
        &mut response.topics
    }

    fn name_and_id(topic: &Self::Asked) -> (&str, Uuid) {
        (&topic.name, topic.topic_id)
    }

    fn refusal(topic: Self::Asked, error_code: ErrorCode) -> Self::Answered {
        let refuse = |asked: &OffsetCommitRequestPartition| OffsetCommitResponsePartition {
            partition_index: asked.partition_index,
            error_code,
            ..Default::default()
        };
        let partitions = topic.partitions.iter().map(refuse).collect();
        OffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions,
            ..Default::default()
        }
    }

    fn retain(topic: &mut Self::Asked, keep: impl Fn(Option<i32>) -> bool) -> bool {
        topic.partitions.retain(|it| keep(Some(it.partition_index)));
        !topic.partitions.is_empty()
    }

    fn merge(topics: &mut Vec<Self::Answered>, refused: Self::Answered) {
        match topics.iter_mut().find(|it| it.name == refused.name && it.topic_id == refused.topic_id) {
            Some(topic) => topic.partitions.extend(refused.partitions),
            None => topics.push(refused),
        }
    }
}

impl ByTopic for TxnOffsetCommitRequest {
    type Asked = TxnOffsetCommitRequestTopic;
    type Answered = TxnOffsetCommitResponseTopic;

    fn asked(&mut self) -> &mut Vec<Self::Asked> {
        &mut self.topics
    }

    fn answered(response: &mut Self::Response) -> &mut Vec<Self::Answered> {
        &mut response.topics
    }

    fn name_and_id(topic: &Self::Asked) -> (&str, Uuid) {
        (&topic.name, topic.topic_id)
    }

    fn refusal(topic: Self::Asked, error_code: ErrorCode) -> Self::Answered {
        let refuse = |asked: &TxnOffsetCommitRequestPartition| TxnOffsetCommitResponsePartition {
            partition_index: asked.partition_index,
            error_code,
            ..Default::default()
        };
        let partitions = topic.partitions.iter().map(refuse).collect();
        TxnOffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions,
            ..Default::default()
        }
    }

    fn retain(topic: &mut Self::Asked, keep: impl Fn(Option<i32>) -> bool) -> bool {
        topic.partitions.retain(|it| keep(Some(it.partition_index)));
        !topic.partitions.is_empty()
    }

    fn merge(topics: &mut Vec<Self::Answered>, refused: Self::Answered) {
        match topics.iter_mut().find(|it| it.name == refused.name && it.topic_id == refused.topic_id) {
            Some(topic) => topic.partitions.extend(refused.partitions),
            None => topics.push(refused),
        }
    }
}

/// Only brokers send the versions from 4 on.
impl ByTopic for AddPartitionsToTxnRequest {
    type Asked = AddPartitionsToTxnTopic;
    type Answered = AddPartitionsToTxnTopicResult;

    fn asked(&mut self) -> &mut Vec<Self::Asked> {
        &mut self.v3_and_below_topics
    }

    fn answered(response: &mut Self::Response) -> &mut Vec<Self::Answered> {
        &mut response.results_by_topic_v3_and_below
    }

    fn name_and_id(topic: &Self::Asked) -> (&str, Uuid) {
        (&topic.name, Uuid::default())
    }

    fn refusal(topic: Self::Asked, partition_error_code: ErrorCode) -> Self::Answered {
        let refuse = |partition_index| AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code,
            ..Default::default()
        };
        let results_by_partition = topic.partitions.into_iter().map(refuse).collect();
        AddPartitionsToTxnTopicResult { name: topic.name, results_by_partition, ..Default::default() }
    }

    fn retain(topic: &mut Self::Asked, keep: impl Fn(Option<i32>) -> bool) -> bool {
        topic.partitions.retain(|it| keep(Some(*it)));
        !topic.partitions.is_empty()
    }

    fn merge(topics: &mut Vec<Self::Answered>, refused: Self::Answered) {
        match topics.iter_mut().find(|it| it.name == refused.name) {
            Some(topic) => topic.results_by_partition.extend(refused.results_by_partition),
            None => topics.push(refused),
        }
    }
}

impl ByTopic for CreateTopicsRequest {
    type Asked = CreatableTopic;
    type Answered = CreatableTopicResult;

    fn asked(&mut self) -> &mut Vec<Self::Asked> {
        &mut self.topics
    }

    fn answered(response: &mut Self::Response) -> &mut Vec<Self::Answered> {
        &mut response.topics
    }

    fn name_and_id(topic: &Self::Asked) -> (&str, Uuid) {
        (&topic.name, Uuid::default())
    }

    fn refusal(topic: Self::Asked, error_code: ErrorCode) -> Self::Answered {
        CreatableTopicResult { name: topic.name, error_code, ..Default::default() }
    }
}

impl ByTopic for CreatePartitionsRequest {
    type Asked = CreatePartitionsTopic;
    type Answered = CreatePartitionsTopicResult;

    fn asked(&mut self) -> &mut Vec<Self::Asked> {
        &mut self.topics
    }

    fn answered(response: &mut Self::Response) -> &mut Vec<Self::Answered> {
        &mut response.results
    }

    fn name_and_id(topic: &Self::Asked) -> (&str, Uuid) {
        (&topic.name, Uuid::default())
    }

    fn refusal(topic: Self::Asked, error_code: ErrorCode) -> Self::Answered {
        CreatePartitionsTopicResult { name: topic.name, error_code, ..Default::default() }
    }
}

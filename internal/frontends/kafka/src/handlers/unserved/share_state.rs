//! Refuses the requests by which Kafka's brokers store the state of share groups (83 to 87). Their responses have an error
//! only for each partition. The five APIs differ only in the fields of a partition.

use ottla_protocol::{ApiKey, ErrorCode, Message, Request, RequestFrame, Response, Str, TaggedFields, Uuid};

use crate::{
    context::Call,
    reply::{Frame, RequestError, frame},
};

/// Defines the module of one API, from the further fields of a partition in its request and in its response.
macro_rules! refused_api {
    ($module:ident, $key:ident, { $($asked:tt)* }, { $($answered:tt)* }) => {
        pub(super) mod $module {
            use super::*;

            pub(in super::super) fn refuse(request: &RequestFrame, call: Call) -> Result<Frame, RequestError> {
                // A message for each partition would make the response far larger than the request.
                let partition = |asked: &Partition| RefusedPartition {
                    index: asked.index,
                    error_code: ErrorCode::INVALID_REQUEST,
                    ..Default::default()
                };
                let topics = request.request::<StateRequest>()?.topics.into_iter().map(|topic| RefusedTopic {
                    id: topic.id,
                    partitions: topic.partitions.iter().map(partition).collect(),
                    ..Default::default()
                });
                let refusal = Refusal { topics: topics.collect(), ..Default::default() };
                Ok(frame(call.correlation_id, call.version, &refusal)?)
            }

            #[derive(Message)]
            #[kafka(data, versions = "0-1", flexible = "0+")]
            struct StateRequest {
                group_id: Str,
                topics: Vec<Topic>,
                unknown_tagged_fields: TaggedFields,
            }

            impl Request for StateRequest {
                const API_KEY: ApiKey = ApiKey::$key;
                type Response = Refusal;
            }

            #[derive(Message)]
            struct Topic {
                id: Uuid,
                partitions: Vec<Partition>,
                unknown_tagged_fields: TaggedFields,
            }

            #[derive(Message)]
            struct Partition {
                index: i32,
                $($asked)*
                unknown_tagged_fields: TaggedFields,
            }

            #[derive(Message)]
            #[kafka(data, versions = "0-1", flexible = "0+")]
            struct Refusal {
                topics: Vec<RefusedTopic>,
                unknown_tagged_fields: TaggedFields,
            }

            impl Response for Refusal {
                const API_KEY: ApiKey = ApiKey::$key;
            }

            #[derive(Message)]
            struct RefusedTopic {
                id: Uuid,
                partitions: Vec<RefusedPartition>,
                unknown_tagged_fields: TaggedFields,
            }

            #[derive(Message)]
            struct RefusedPartition {
                index: i32,
                error_code: ErrorCode,
                error_message: Str,
                $($answered)*
                unknown_tagged_fields: TaggedFields,
            }
        }
    };
}

refused_api!(initialize, INITIALIZE_SHARE_GROUP_STATE, { state_epoch: i32, start_offset: i64, }, {});
refused_api!(read, READ_SHARE_GROUP_STATE, { leader_epoch: i32, }, {
    state_epoch: i32,
    start_offset: i64,
    batches: Vec<StateBatch>,
});
refused_api!(write, WRITE_SHARE_GROUP_STATE, {
    state_epoch: i32,
    leader_epoch: i32,
    start_offset: i64,
    #[kafka(versions = "1+")]
    delivery_complete_count: i32,
    batches: Vec<StateBatch>,
}, {});
refused_api!(delete, DELETE_SHARE_GROUP_STATE, {}, {});
refused_api!(summary, READ_SHARE_GROUP_STATE_SUMMARY, { leader_epoch: i32, }, {
    state_epoch: i32,
    leader_epoch: i32,
    start_offset: i64,
    #[kafka(versions = "1+")]
    delivery_complete_count: i32,
});

#[derive(Message)]
struct StateBatch {
    first_offset: i64,
    last_offset: i64,
    delivery_state: i8,
    delivery_count: i16,
    unknown_tagged_fields: TaggedFields,
}

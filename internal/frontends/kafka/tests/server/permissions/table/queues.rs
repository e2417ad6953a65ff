//! The permissions for the requests about share groups.

use ottla_engine::rules::{
    Operation::{Delete, Describe, Read},
    ResourceKind::{Group, Topic},
};
use ottla_protocol::{
    ApiKey,
    messages::{
        alter_share_group_offsets::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestTopic},
        delete_share_group_offsets::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic},
        describe_share_group_offsets::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
            DescribeShareGroupOffsetsRequestTopic,
        },
        share_acknowledge::ShareAcknowledgeRequest,
        share_fetch::{self, ShareFetchRequest},
        share_group_describe::ShareGroupDescribeRequest,
        share_group_heartbeat::ShareGroupHeartbeatRequest,
    },
};

use super::{NO_GROUP_PERMISSION, NO_TOPIC_PERMISSION};
use crate::permissions::{Entry, TOPIC};

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        api: ApiKey::SHARE_GROUP_HEARTBEAT,
        from: 1,
        needs: &[
            ((Read, Group, "queue"), NO_GROUP_PERMISSION),
            ((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let subscribed_topic_names = Some(vec![it.topic()]);
            let request = ShareGroupHeartbeatRequest {
                group_id: "queue".into(),
                member_id: "m".into(),
                subscribed_topic_names,
                ..Default::default()
            };
            let code = it.call(&request).error_code;
            it.call(&ShareGroupHeartbeatRequest { member_epoch: -1, ..request });
            Some(code)
        },
    },
    Entry {
        api: ApiKey::SHARE_GROUP_DESCRIBE,
        from: 1,
        needs: &[((Describe, Group, "queue"), NO_GROUP_PERMISSION)],
        ask: |it| {
            let request = ShareGroupDescribeRequest { group_ids: vec!["queue".into()], ..Default::default() };
            Some(it.call(&request).groups[0].error_code)
        },
    },
    Entry {
        api: ApiKey::SHARE_FETCH,
        from: 1,
        needs: &[((Read, Group, "queue"), NO_GROUP_PERMISSION), ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            it.topic_from(0);
            let topics = vec![share_fetch::FetchTopic {
                topic_id: it.topic.id,
                partitions: vec![Default::default()],
                ..Default::default()
            }];
            let answer = it.call(&ShareFetchRequest {
                group_id: Some("queue".into()),
                member_id: Some("m".into()),
                topics,
                ..Default::default()
            });
            Some(answer.responses.first().map_or(answer.error_code, |it| it.partitions[0].error_code))
        },
    },
    Entry {
        api: ApiKey::SHARE_ACKNOWLEDGE,
        from: 1,
        needs: &[((Read, Group, "queue"), NO_GROUP_PERMISSION)],
        ask: |it| {
            Some(
                it.call(&ShareAcknowledgeRequest {
                    group_id: Some("queue".into()),
                    member_id: Some("m".into()),
                    share_session_epoch: 7,
                    ..Default::default()
                })
                .error_code,
            )
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_SHARE_GROUP_OFFSETS,
        from: 0,
        needs: &[
            ((Describe, Group, "queue"), NO_GROUP_PERMISSION),
            ((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let topics = Some(vec![DescribeShareGroupOffsetsRequestTopic {
                topic_name: it.topic(),
                partitions: vec![0],
                ..Default::default()
            }]);
            let groups = vec![DescribeShareGroupOffsetsRequestGroup {
                group_id: "queue".into(),
                topics,
                ..Default::default()
            }];
            let group =
                it.call(&DescribeShareGroupOffsetsRequest { groups, ..Default::default() }).groups.remove(0);
            Some(group.topics.first().map_or(group.error_code, |it| it.partitions[0].error_code))
        },
    },
    Entry {
        api: ApiKey::ALTER_SHARE_GROUP_OFFSETS,
        from: 0,
        needs: &[((Read, Group, "queue"), NO_GROUP_PERMISSION), ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            let topics = vec![AlterShareGroupOffsetsRequestTopic {
                topic_name: it.topic(),
                partitions: vec![Default::default()],
                ..Default::default()
            }];
            let answer = it.call(&AlterShareGroupOffsetsRequest {
                group_id: "queue".into(),
                topics,
                ..Default::default()
            });
            Some(answer.responses.first().map_or(answer.error_code, |it| it.partitions[0].error_code))
        },
    },
    Entry {
        api: ApiKey::DELETE_SHARE_GROUP_OFFSETS,
        from: 0,
        needs: &[
            ((Delete, Group, "queue"), NO_GROUP_PERMISSION),
            ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let topics =
                vec![DeleteShareGroupOffsetsRequestTopic { topic_name: it.topic(), ..Default::default() }];
            let answer = it.call(&DeleteShareGroupOffsetsRequest {
                group_id: "queue".into(),
                topics,
                ..Default::default()
            });
            Some(answer.responses.first().map_or(answer.error_code, |it| it.error_code))
        },
    },
];

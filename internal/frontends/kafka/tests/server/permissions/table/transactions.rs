//! The permissions for the requests about producers and transactions.

use ottla_engine::rules::{
    Operation::{Alter, ClusterAction, Describe, IdempotentWrite, Read, Write},
    ResourceKind::{Cluster, Group, Topic, TransactionalId},
};
use ottla_protocol::{
    ApiKey, Str,
    messages::{
        describe_producers::{self, DescribeProducersRequest},
        describe_transactions::DescribeTransactionsRequest,
        init_producer_id::InitProducerIdRequest,
        list_transactions::ListTransactionsRequest,
    },
};

use super::{
    LEFT_OUT, NO_CLUSTER_PERMISSION, NO_GROUP_PERMISSION, NO_ID_PERMISSION, NO_TOPIC_PERMISSION, SEEN,
};
use crate::{
    permissions::{Answer, Asking, CLUSTER, Entry, GROUP, TOPIC},
    transactions::producer::{Producer, added},
};

const PRODUCER: Producer = Producer { name: "tx", id: 1, epoch: 0 };

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        api: ApiKey::INIT_PRODUCER_ID,
        from: 0,
        needs: &[((IdempotentWrite, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| init_producer_id(it, None),
    },
    Entry {
        api: ApiKey::INIT_PRODUCER_ID,
        from: 0,
        needs: &[((Write, Topic, "any"), NO_CLUSTER_PERMISSION)],
        ask: |it| init_producer_id(it, None),
    },
    Entry {
        api: ApiKey::INIT_PRODUCER_ID,
        from: 0,
        needs: &[((Write, TransactionalId, "tx"), NO_ID_PERMISSION)],
        ask: |it| init_producer_id(it, Some("tx".into())),
    },
    Entry {
        api: ApiKey::ADD_PARTITIONS_TO_TXN,
        from: 0,
        needs: &[
            ((Write, TransactionalId, "tx"), NO_ID_PERMISSION),
            ((Write, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            it.version = it.version.min(3);
            added(it.call(&PRODUCER.adding(it.version, it.topic.name, &[0]))).pop()
        },
    },
    Entry {
        api: ApiKey::ADD_PARTITIONS_TO_TXN,
        from: 4,
        needs: &[((ClusterAction, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&PRODUCER.adding(it.version, it.topic.name, &[0])).error_code),
    },
    Entry {
        api: ApiKey::ADD_OFFSETS_TO_TXN,
        from: 0,
        needs: &[
            ((Write, TransactionalId, "tx"), NO_ID_PERMISSION),
            ((Read, Group, GROUP), NO_GROUP_PERMISSION),
        ],
        ask: |it| Some(it.call(&PRODUCER.adding_offsets(it.group)).error_code),
    },
    Entry {
        api: ApiKey::END_TXN,
        from: 0,
        needs: &[((Write, TransactionalId, "tx"), NO_ID_PERMISSION)],
        ask: |it| Some(it.call(&PRODUCER.ending(true)).error_code),
    },
    Entry {
        api: ApiKey::WRITE_TXN_MARKERS,
        from: 0,
        needs: &[((Alter, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            Some(
                it.call(&PRODUCER.marking(it.topic.name, false)).markers[0].topics[0].partitions[0]
                    .error_code,
            )
        },
    },
    Entry {
        api: ApiKey::WRITE_TXN_MARKERS,
        from: 0,
        needs: &[((ClusterAction, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            Some(
                it.call(&PRODUCER.marking(it.topic.name, false)).markers[0].topics[0].partitions[0]
                    .error_code,
            )
        },
    },
    Entry {
        api: ApiKey::TXN_OFFSET_COMMIT,
        from: 0,
        needs: &[
            ((Write, TransactionalId, "tx"), NO_ID_PERMISSION),
            ((Read, Group, GROUP), NO_GROUP_PERMISSION),
            ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let mut request = PRODUCER.committing(it.group, "", 1);
            (request.topics[0].name, request.topics[0].topic_id) = it.topic_from(6);
            Some(it.call(&request).topics[0].partitions[0].error_code)
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_TRANSACTIONS,
        from: 0,
        needs: &[((Describe, TransactionalId, "tx"), NO_ID_PERMISSION)],
        ask: |it| {
            let request =
                DescribeTransactionsRequest { transactional_ids: vec!["tx".into()], ..Default::default() };
            Some(it.call(&request).transaction_states[0].error_code)
        },
    },
    Entry {
        api: ApiKey::LIST_TRANSACTIONS,
        from: 0,
        needs: &[((Describe, TransactionalId, "tx"), LEFT_OUT)],
        ask: |it| it.call(&ListTransactionsRequest::default()).transaction_states.first().and(SEEN),
    },
    Entry {
        api: ApiKey::DESCRIBE_PRODUCERS,
        from: 0,
        needs: &[((Read, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            let name = it.topic();
            let partition_indexes = vec![0];
            let topic = describe_producers::TopicRequest { name, partition_indexes, ..Default::default() };
            let request =
                DescribeProducersRequest { topics: vec![topic], ..DescribeProducersRequest::default() };
            Some(it.call(&request).topics[0].partitions[0].error_code)
        },
    },
];

fn init_producer_id(it: &mut Asking<'_>, transactional_id: Option<Str>) -> Answer {
    let request = InitProducerIdRequest { transactional_id, ..InitProducerIdRequest::default() };
    Some(it.call(&request).error_code)
}

//! Rules for requests.

use std::time::Duration;

use ottla_kafka::Api;
use ottla_protocol::{
    Request,
    messages::{
        add_offsets_to_txn::AddOffsetsToTxnRequest,
        add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic},
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_topics::{DeleteTopicState, DeleteTopicsRequest},
        end_txn::EndTxnRequest,
        find_coordinator::FindCoordinatorRequest,
        heartbeat::HeartbeatRequest,
        init_producer_id::InitProducerIdRequest,
        join_group::JoinGroupRequest,
        leave_group::LeaveGroupRequest,
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
        produce::ProduceResponse,
        sync_group::SyncGroupRequest,
        txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic},
    },
};
use ottla_records::{ProducerEpoch, ProducerId, Sequence};
use ottla_storage::{Clock, SystemClock};

use super::*;

const CODE: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;

fn refusal(request: &str) -> Rule {
    Rule::error("NOT_ENOUGH_REPLICAS").request(request)
}

/// A broker with the topics `a` and `b`, and a client.
fn start() -> (Temporary, TestClient) {
    let temporary = with_faults(1);
    let mut client = client(&temporary, 0);
    metadata(&mut client, &["a", "b"]);
    (temporary, client)
}

#[test]
fn a_dropped_request_takes_effect_only_if_the_rule_says_after() {
    for (rule, records) in [(Rule::drop_before(), 0), (Rule::drop_after(), 1)] {
        let (temporary, mut first) = start();
        temporary.faults().add_rule(rule.request("Produce").count(1)).unwrap();
        let earlier = first.send(6, &list_end("b", 0));
        let _ = first.send(9, &produce(&["a"], 0));
        assert_eq!(first.receive(earlier).topics[0].partitions[0].offset, 0);
        first.expect_close();

        let mut second = client(&temporary, 0);
        assert_eq!(end_offset(&mut second, "a", 0), records);
        assert_eq!(try_produce(&mut second, "a", 0), ErrorCode::NONE);
    }
}

#[test]
fn a_delayed_request_holds_up_its_connection_but_no_other() {
    let (temporary, mut slow) = start();
    let faults = temporary.faults();
    let clock = SystemClock::new();
    faults.add_rule(Rule::delay(Duration::from_millis(200)).topic("a").count(1)).unwrap();
    assert_eq!(try_produce(&mut slow, "a", 0), ErrorCode::NONE);
    assert!(clock.monotonic() >= Duration::from_millis(200));

    let rule = faults.add_rule(Rule::delay(Duration::from_secs(3600)).request("produce")).unwrap();
    let (delayed, _) = (slow.send(9, &produce(&["a"], 0)), slow.send(6, &list_end("b", 0)));
    assert!(ottla_testing_internal::eventually(|| faults.rule(rule.id).unwrap().hits == 1));
    assert_eq!(end_offset(&mut client(&temporary, 0), "a", 0), 1);
    assert!(!slow.has_answer());
    http(&temporary, "DELETE", "faults/rules", &[], "");
    assert_eq!(slow.receive(delayed).responses[0].partition_responses[0].base_offset, 1);
}

#[test]
fn a_fetch_that_waits_carries_no_records_past_a_new_rule() {
    let (temporary, mut consumer) = start();
    let faults = temporary.faults();
    let request = fetch(&metadata(&mut consumer, &["a"]));
    let request = FetchRequest { min_bytes: 1, ..request };
    let counter = faults.add_rule(Rule::delay(Duration::ZERO).request("Fetch").count(1)).unwrap();
    let waiting = consumer.send(17, &request);
    assert!(ottla_testing_internal::eventually(|| faults.rule(counter.id).unwrap().hits == 1));

    faults.add_rule(refusal("Fetch").count(1)).unwrap();
    assert_eq!(try_produce(&mut client(&temporary, 0), "a", 0), ErrorCode::NONE);
    let answers = [consumer.receive(waiting), consumer.call(17, &request), consumer.call(17, &request)];
    let seen = answers.map(|it| it.responses[0].partitions[0].clone());
    let expected = [(ErrorCode::NONE, true), (CODE, true), (ErrorCode::NONE, false)];
    assert_eq!(seen.map(|it| (it.error_code, it.records.is_empty())), expected);
}

#[test]
fn a_rule_applies_only_to_its_client_broker_and_count() {
    let temporary = with_faults(2);
    let add = |rule: Value| http(&temporary, "POST", "faults/rules", &[], &rule.to_string()).1["id"].clone();
    let other = add(json!({ "request": "Heartbeat", "error": "FENCED_INSTANCE_ID", "client": "other" }));
    let own = add(json!({ "request": "HEARTBEAT", "error": 19, "client": "test", "broker": 1, "count": 2 }));
    let is_refused =
        |broker| client(&temporary, broker).call(3, &HeartbeatRequest::default()).error_code == CODE;
    assert_eq!([0, 1, 0, 1, 1].map(is_refused), [false, true, false, true, false]);

    let hits = |method, id: &Value| {
        http(&temporary, method, &format!("faults/rules/{id}"), &[], "").1["hits"].clone()
    };
    assert_eq!(
        [hits("GET", &other), hits("DELETE", &own), hits("GET", &own)],
        [json!(0), json!(2), Value::Null]
    );
    http(&temporary, "DELETE", "faults/rules", &[], "");
    assert_eq!(hits("GET", &other), Value::Null);
}

#[test]
fn an_error_for_one_topic_leaves_the_others_alone() {
    let (temporary, mut client) = start();
    let topics = metadata(&mut client, &["a", "b"]);
    for request in ["Produce", "Fetch", "Metadata"] {
        temporary.faults().add_rule(refusal(request).topic("a")).unwrap();
    }
    let codes = |answer: ProduceResponse| {
        Vec::from_iter(answer.responses.iter().map(|it| it.partition_responses[0].error_code))
    };
    // The newest versions have the ids of topics instead of their names.
    let mut request = produce(&["a", "b"], 0);
    request
        .topic_data
        .iter_mut()
        .zip(&topics.topics)
        .for_each(|(data, topic)| data.topic_id = topic.topic_id);
    for version in [9, 13] {
        assert_eq!(codes(client.call(version, &request)), [ErrorCode::NONE, CODE]);
    }
    assert_eq!([end_offset(&mut client, "a", 0), end_offset(&mut client, "b", 0)], [0, 2]);
    for version in [11, 17] {
        let answer = client.call(version, &fetch(&topics));
        let parts = answer
            .responses
            .iter()
            .map(|it| (it.partitions[0].error_code, it.partitions[0].records.is_empty()));
        assert_eq!(Vec::from_iter(parts), [(ErrorCode::NONE, false), (CODE, true)]);
    }
    let answer = metadata(&mut client, &["a", "b"]);
    assert_eq!(Vec::from_iter(answer.topics.iter().map(|it| it.error_code)), [CODE, ErrorCode::NONE]);
    assert_eq!(answer.brokers, topics.brokers);
}

#[test]
fn an_error_for_one_partition_leaves_the_others_alone() {
    let temporary =
        Server::builder().set("num.partitions", 2).temporary().faults(true).start_blocking().unwrap();
    let faults = temporary.faults();
    let mut client = client(&temporary, 0);
    let topics = metadata(&mut client, &["a"]);
    let add = |rule: Rule, partition| faults.add_rule(rule.topic("a").partition(partition)).unwrap().id;
    let missing = add(Rule::drop_before(), 2);
    let rules = ["Produce", "Fetch", "ListOffsets", "OffsetCommit"].map(|request| add(refusal(request), 0));
    add(Rule::error("LEADER_NOT_AVAILABLE").request("Metadata"), 0);
    let expected = [(1, ErrorCode::NONE), (0, CODE)];

    let mut request = produce(&["a"], 0);
    request.topic_data[0].partition_data.append(&mut produce(&["a"], 1).topic_data[0].partition_data);
    let answered = client.call(9, &request).responses.remove(0).partition_responses;
    assert_eq!(Vec::from_iter(answered.iter().map(|it| (it.index, it.error_code))), expected);
    assert_eq!(try_produce(&mut client, "a", 1), ErrorCode::NONE);
    assert_eq!([0, 1].map(|partition| end_offset(&mut client, "a", partition)), [-1, 2]);
    for version in [11, 17] {
        let answered = client.call(version, &fetch(&topics)).responses.remove(0).partitions;
        assert_eq!(Vec::from_iter(answered.iter().map(|it| (it.partition_index, it.error_code))), expected);
    }

    let partition = |partition_index| OffsetCommitRequestPartition { partition_index, ..Default::default() };
    let topic = OffsetCommitRequestTopic {
        name: "a".into(),
        partitions: [0, 1].map(partition).into(),
        ..Default::default()
    };
    let request =
        OffsetCommitRequest { group_id: "readers".into(), topics: vec![topic], ..Default::default() };
    let answered = client.call(8, &request).topics.remove(0).partitions;
    assert_eq!(Vec::from_iter(answered.iter().map(|it| (it.partition_index, it.error_code))), expected);

    let topic = metadata(&mut client, &["a"]).topics.remove(0);
    let leaders = Vec::from_iter(topic.partitions.iter().map(|it| (it.leader_id, it.error_code)));
    assert_eq!(leaders, [(-1, ErrorCode::LEADER_NOT_AVAILABLE), (0, ErrorCode::NONE)]);
    assert_eq!(topic.error_code, ErrorCode::NONE);
    let hits = |id| faults.rule(id).unwrap().hits;
    assert_eq!((hits(missing), rules.map(hits)), (0, [1, 2, 1, 1]));
}

#[test]
fn a_request_without_acknowledgement_gets_no_answer_and_an_error_closes_its_connection() {
    let (temporary, mut client) = start();
    temporary.faults().add_rule(refusal("Produce").topic("a")).unwrap();
    let _ = client.send(9, &ProduceRequest { acks: 0, ..produce(&["b"], 0) });
    assert!(ottla_testing_internal::eventually(|| end_offset(&mut client, "b", 0) == 1));
    let _ = client.send(9, &ProduceRequest { acks: 0, ..produce(&["a"], 0) });
    client.expect_close();
}

#[test]
fn no_batch_overtakes_the_refused_first_batch_of_a_producer() {
    let (temporary, mut client) = start();
    let producer = client.call(4, &InitProducerIdRequest::default());
    temporary.faults().add_rule(refusal("Produce").count(1)).unwrap();
    let send = |sequence| {
        let id = ProducerId(producer.producer_id);
        let epoch = ProducerEpoch(producer.producer_epoch);
        let mut batch = BatchBuilder::new().producer(id, epoch, Sequence(sequence));
        batch.push(&NewRecord::default()).unwrap();
        let mut request = produce(&["a"], 0);
        request.topic_data[0].partition_data[0].records = batch.build().unwrap().into();
        client.call(9, &request).responses[0].partition_responses[0].error_code
    };
    let expected = [CODE, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode::NONE, ErrorCode::NONE];
    assert_eq!([0, 1, 0, 1].map(send), expected);
}

/// Checks that a request is refused in each version for which `request` has one. `code` finds the error in the response.
fn check_refused<R: Request>(
    (temporary, client): &mut (Temporary, TestClient),
    request: impl Fn(i16) -> Option<R>,
    code: impl Fn(i16, R::Response) -> ErrorCode,
) {
    let rule = temporary.faults().add_rule(refusal(&R::API_KEY.to_string())).unwrap();
    for version in Api::TABLE.iter().find(|api| api.key == R::API_KEY).unwrap().versions() {
        let Some(request) = request(version) else { continue };
        assert_eq!(code(version, client.call(version, &request)), CODE, "{} {version}", R::NAME);
    }
    assert!(temporary.faults().remove_rule(rule.id).unwrap().hits > 0);
}

fn default<R: Default>(_version: i16) -> Option<R> {
    Some(R::default())
}

#[test]
fn requests_for_topics_are_refused_in_every_version() {
    let both = &mut start();
    let topics = metadata(&mut both.1, &["a"]);
    check_refused(
        both,
        |_| Some(produce(&["a"], 0)),
        |_, it| it.responses[0].partition_responses[0].error_code,
    );
    check_refused(both, |_| Some(fetch(&topics)), |_, it| it.responses[0].partitions[0].error_code);
    check_refused(both, |_| Some(list_end("a", 0)), |_, it| it.topics[0].partitions[0].error_code);
    let all = |version| Some(MetadataRequest { topics: (version == 0).then(Vec::new), ..Default::default() });
    check_refused(both, all, |_, it| it.topics[0].error_code);

    let topics =
        vec![OffsetCommitRequestTopic { partitions: vec![Default::default()], ..Default::default() }];
    let commit = |_| Some(OffsetCommitRequest { topics: topics.clone(), ..Default::default() });
    check_refused(both, commit, |_, it| it.topics[0].partitions[0].error_code);
    let topics =
        vec![TxnOffsetCommitRequestTopic { partitions: vec![Default::default()], ..Default::default() }];
    let commit = |_| Some(TxnOffsetCommitRequest { topics: topics.clone(), ..Default::default() });
    check_refused(both, commit, |_, it| it.topics[0].partitions[0].error_code);
    let topics = vec![AddPartitionsToTxnTopic { partitions: vec![0], ..Default::default() }];
    let add = |version| {
        (version < 4)
            .then(|| AddPartitionsToTxnRequest { v3_and_below_topics: topics.clone(), ..Default::default() })
    };
    check_refused(both, add, |_, it| {
        it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    });

    let create =
        |_| Some(CreateTopicsRequest { topics: vec![CreatableTopic::default()], ..Default::default() });
    check_refused(both, create, |_, it| it.topics[0].error_code);
    let grow = |_| {
        Some(CreatePartitionsRequest { topics: vec![CreatePartitionsTopic::default()], ..Default::default() })
    };
    check_refused(both, grow, |_, it| it.results[0].error_code);
    let delete = |version| {
        let topics = Vec::from_iter(
            (version >= 6).then(|| DeleteTopicState { name: Some("a".into()), ..Default::default() }),
        );
        Some(DeleteTopicsRequest { topics, topic_names: vec!["a".into()], ..Default::default() })
    };
    check_refused(both, delete, |_, it| it.responses[0].error_code);
}

#[test]
fn requests_to_coordinators_are_refused_in_every_version() {
    let both = &mut start();
    check_refused(both, default::<JoinGroupRequest>, |_, it| it.error_code);
    check_refused(both, default::<SyncGroupRequest>, |_, it| it.error_code);
    check_refused(both, default::<HeartbeatRequest>, |_, it| it.error_code);
    check_refused(both, default::<LeaveGroupRequest>, |_, it| it.error_code);
    check_refused(both, default::<ConsumerGroupHeartbeatRequest>, |_, it| it.error_code);
    check_refused(both, default::<InitProducerIdRequest>, |_, it| it.error_code);
    check_refused(both, default::<AddOffsetsToTxnRequest>, |_, it| it.error_code);
    check_refused(both, default::<EndTxnRequest>, |_, it| it.error_code);

    let find = |version| {
        let coordinator_keys = Vec::from_iter((version >= 4).then(|| "readers".into()));
        Some(FindCoordinatorRequest { coordinator_keys, ..Default::default() })
    };
    check_refused(
        both,
        find,
        |version, it| if version < 4 { it.error_code } else { it.coordinators[0].error_code },
    );
    let topics = Some(vec![OffsetFetchRequestTopic { partition_indexes: vec![0], ..Default::default() }]);
    let fetch = |version| match version {
        ..8 => Some(OffsetFetchRequest { topics: topics.clone(), ..Default::default() }),
        8.. => Some(OffsetFetchRequest { groups: vec![Default::default()], ..Default::default() }),
    };
    check_refused(both, fetch, |version, it| match version {
        ..2 => it.topics[0].partitions[0].error_code,
        2..8 => it.error_code,
        8.. => it.groups[0].error_code,
    });
}

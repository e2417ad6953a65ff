//! Open transactions, and transactional ids.

use ottla_protocol::messages::{
    add_offsets_to_txn::AddOffsetsToTxnRequest,
    end_txn::EndTxnRequest,
    init_producer_id::{COPIED_IDS, CopiedId, InitProducerIdRequest},
};
use ottla_server::{Rule, Server};

use super::*;

#[test]
fn until_equal_names_the_transaction_that_it_waits_for() {
    let (_brokers, pair) = two_brokers(&[]);
    pair.check(
        "mkfifo input; ottla produce t -b $FROM --transactional-id a <input >/dev/null 2>&1 & exec 3>input
        echo open >&3; from consume t --from 0 -n 1 -X isolation.level=read_uncommitted >out; start --until-equal 3>&-; eventually 'grep offset.0 log'
        exec 3>&-; wait $pid; trap - EXIT; grep -m 1 ^Waiting log; same t",
        "Waiting: partition 0 of topic t has an open transaction in the source: transactional id \"a\", from offset 0\n1",
    );
}

#[test]
fn a_target_that_cannot_take_transactional_ids_is_announced_and_stops_no_switch() {
    let (from, to) = (source(&[]), Cluster::builder().start());
    Pair::new(from.address(), to.bootstrap_servers()).check(
        "from topic create t -p 1 >out; echo a | from produce t -q --transactional-id x
        once; mirror switch --quiet-for 1ms 2>out && head -1 out && tail -1 out",
        "warning: transactional ids cannot be copied (only an Ottla [..] --allowNonRestoredState\nThe target has everything, but see the warnings above.[..]",
    );
}

#[test]
fn a_target_that_does_not_say_whether_it_takes_transactional_ids_delays_the_switch() {
    let (from, to) = (source(&[]), Server::builder().temporary().faults(true).start_blocking().unwrap());
    let pair = Pair::new(from.address(), to.bootstrap());
    pair.check("from topic create t -p 1 >out; echo a | from produce t -q --transactional-id x; once", "");
    let rule = to.faults().add_rule(Rule::drop_before().request("InitProducerId")).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            pair.check("eventually 'grep ^Waiting:.target: switch'", "");
            to.faults().remove_rule(rule.id).unwrap();
        });
        pair.check(
            "mirror switch --quiet-for 1ms --timeout 3s --wait 1m 2>switch; grep -i 'transactional ids' switch",
            "Transactional ids copied: 1",
        );
    });
}

/// A transactional id with a producer id and an epoch.
#[derive(Clone, Copy)]
struct Transactional(&'static str, i64, i16);

impl Transactional {
    fn begin(broker: &TestBroker, id: &'static str) -> Self {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let told = broker.client().call(4, &request);
        let producer = Self(id, told.producer_id, told.producer_epoch);
        assert_eq!(producer.add(broker), ErrorCode::NONE);
        producer
    }

    fn add(self, broker: &TestBroker) -> ErrorCode {
        let Self(id, producer_id, producer_epoch) = self;
        let request = AddOffsetsToTxnRequest {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            group_id: "g".into(),
            ..Default::default()
        };
        broker.client().call(3, &request).error_code
    }

    fn end(self, broker: &TestBroker, version: i16, committed: bool) -> ErrorCode {
        let Self(id, producer_id, producer_epoch) = self;
        let request = EndTxnRequest {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            committed,
            ..Default::default()
        };
        broker.client().call(version, &request).error_code
    }
}

#[test]
fn a_commit_can_be_repeated_in_the_target_and_ids_in_use_there_stay() {
    let from = source(&[]);
    let dir = tempfile::tempdir().unwrap();
    let to = TestBroker::in_directory(dir.path(), &[]);
    let pair = Pair::new(from.address(), to.address());
    let [old, new, aborted, late, used] =
        ["old", "new", "aborted", "late", "used"].map(|id| Transactional::begin(&from, id));
    let ended = [
        old.end(&from, 3, true),
        new.end(&from, 5, true),
        aborted.end(&from, 5, false),
        used.end(&from, 3, true),
    ];
    assert_eq!(ended, [ErrorCode::NONE; 4]);
    pair.check("from topic create t -p 1 >out; once; tail -1 log", "Transactional ids copied: 5");
    assert_ne!(late.end(&to, 3, true), ErrorCode::NONE);

    let own = Transactional::begin(&to, "used");
    assert_eq!(late.end(&from, 3, true), ErrorCode::NONE);
    pair.check(
        "mirror switch --quiet-for 1ms 2>&1 | grep ids",
        "warning: [..] keep their state there: 1, such as \"used\"\nTransactional ids copied: 4",
    );
    drop(to);
    let to = TestBroker::in_directory(dir.path(), &[]);
    assert_eq!(used.end(&to, 3, true), ErrorCode::PRODUCER_FENCED);
    assert_eq!(own.end(&to, 3, true), ErrorCode::NONE);

    let next = source(&[]);
    Pair::new(to.address(), next.address()).check("once", "");
    for broker in [&to, &next] {
        assert_eq!([old, new, late].map(|it| it.end(broker, 3, true)), [ErrorCode::NONE; 3]);
        assert_ne!(aborted.end(broker, 3, true), ErrorCode::NONE);
    }
}

fn import(broker: &TestBroker, value: &[u8]) -> ErrorCode {
    let mut request = InitProducerIdRequest::default();
    request.unknown_tagged_fields.insert(COPIED_IDS, value.to_vec().into());
    broker.client().call(4, &request).error_code
}

fn committed(producer_id: i64, producer_epoch: i16) -> CopiedId {
    CopiedId { id: "a".into(), producer_id, producer_epoch, timeout_ms: 1000, is_committed: Some(true) }
}

#[test]
fn a_copied_producer_id_that_the_target_has_given_out_can_only_repeat_its_commit() {
    let to = TestBroker::start(&[]);
    let own = Transactional::begin(&to, "own");
    assert_eq!(import(&to, &CopiedId::encode([&committed(own.1, 2)])), ErrorCode::NONE);
    let fenced = ErrorCode::PRODUCER_FENCED;
    let none = ErrorCode::NONE;
    assert_eq!(
        [0, 1, 2, 3].map(|epoch| Transactional("a", own.1, epoch).end(&to, 3, true)),
        [fenced, none, none, fenced]
    );
    assert_eq!(Transactional("a", own.1, 2).add(&to), ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    assert_ne!(Transactional::begin(&to, "a").1, own.1);
    assert_eq!(own.end(&to, 3, false), none);
}

#[test]
fn invalid_copied_ids_are_refused() {
    let to = TestBroker::start(&[]);
    let valid = CopiedId::encode([&committed(1, 0)]);
    let cut = (1..valid.len()).map(|length| valid[..length].to_vec());
    let negative = CopiedId::encode([&committed(-1, 0)]).to_vec();
    for value in cut.chain([negative, vec![255; 30], valid.repeat(CopiedId::COUNT_MAX + 1)]) {
        assert_eq!(import(&to, &value), ErrorCode::INVALID_REQUEST);
    }
    assert_eq!(Transactional("a", 1, 0).end(&to, 3, true), ErrorCode::INVALID_PRODUCER_ID_MAPPING);
}

//! No job of a share group vanishes: retention can wait, losses raise conditions, and the lag counts only jobs.

use std::sync::Arc;

use ottla_protocol::{
    ErrorCode,
    messages::{
        alter_share_group_offsets::{
            AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
            AlterShareGroupOffsetsRequestTopic,
        },
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        delete_groups::DeleteGroupsRequest,
    },
};
use ottla_storage::{Clock, ManualClock, SystemClock};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually};

use crate::{
    delete_records::delete,
    share_groups::{ACCEPT, Member, REJECT, configure, progress, records},
    support::{batch, create, create_with, produce},
    transactions::producer::Producer,
};

const RELEASE: i8 = 2;
const QUICK_RETENTION: &[&str] = &["log.retention.check.interval.ms=20"];
const WAITING: [(&str, &str); 2] = [("retention.ms", "1"), ("retention.wait.for.queues", "true")];

#[test]
fn retention_waits_for_each_group_after_a_restart_and_in_added_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), QUICK_RETENTION);
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", 1, &WAITING);
    start_at(&mut client, "slow", 0);
    start_at(&mut client, "quick", 0);
    add_partition(&mut client);
    (0..2).for_each(|index| _ = produce(&mut client, 9, &topic, index, &batch(&["a", "b", "c"])));
    drop((client, broker));

    let broker = TestBroker::in_directory(dir.path(), QUICK_RETENTION);
    let mut client = broker.client();
    start_at(&mut client, "quick", 2);
    start_at(&mut client, "slow", 1);
    for (group, starts) in [("slow", [1, 0]), ("quick", [2, 0])] {
        assert!(eventually(|| log_starts(&broker) == starts), "{:?}", log_starts(&broker));
        assert_eq!(broker.measured("queue-deleted"), [""; 0]);
        client.call(2, &DeleteGroupsRequest { groups_names: vec![group.into()], ..Default::default() });
    }
    assert!(eventually(|| log_starts(&broker) == [3, 3]));
}

#[test]
fn a_schedule_does_not_release_the_jobs_of_a_group() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), QUICK_RETENTION);
    let mut client = broker.client();
    create(&mut client, "now", 1);
    let topic = create_with(&mut client, "t", 1, &[WAITING[0], WAITING[1], ("schedule.target", "now")]);
    start_at(&mut client, "q", 0);
    produce(&mut client, 9, &topic, 0, &batch(&["a", "b", "c"]));
    assert_eq!(records(&mut client, "now", 3), ["a", "b", "c"]);
    let mut member = Member::join(&broker, "m", &topic);
    assert_eq!(member.take(3), [(0, 2, 1)]);
    assert_eq!(member.answer(&[(0..=0, ACCEPT), (2..=2, ACCEPT)]), ErrorCode::NONE);
    assert!(eventually(|| log_starts(&broker) == [1]), "{:?}", log_starts(&broker));
}

#[test]
fn deleted_jobs_are_reported_once_without_a_worker() {
    let (broker, clock) = with_clock();
    let mut client = broker.client();
    let topic = create(&mut client, "t", 1);
    start_at(&mut client, "q", 0);
    add_partition(&mut client);
    (0..2).for_each(|index| _ = produce(&mut client, 9, &topic, index, &batch(&["a", "b", "c"])));
    delete(&mut client, 2, "t", &[(0, 2), (1, 1)]);
    assert_eq!(
        broker.measured("queue-deleted"),
        [
            r#"t-0 in group "q": deleted so far: 2, the last by a request"#,
            r#"t-1 in group "q": deleted so far: 1, the last by a request"#
        ]
    );
    assert_eq!(progress(&mut client), [(2, 1), (1, 2)]);
    start_at(&mut client, "later", 0);
    broker.expect_passing_case(&clock, "queue-deleted", "t-0");
    delete(&mut broker.client(), 2, "t", &[(1, 2)]);
    assert_eq!(
        broker.measured("queue-deleted"),
        [r#"t-1 in group "q": deleted so far: 2, the last by a request"#]
    );
}

#[test]
fn a_restart_keeps_the_report_of_deleted_jobs() {
    let dir = tempfile::tempdir().unwrap();
    let report = [r#"t-0 in group "q": deleted so far: 2"#];
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", 1, &[("retention.ms", "-1")]);
    start_at(&mut client, "q", 0);
    produce(&mut client, 9, &topic, 0, &batch(&["a", "b", "c"]));
    delete(&mut client, 2, "t", &[(0, 2)]);
    assert_eq!(broker.measured("queue-deleted"), report.map(|it| format!("{it}, the last by a request")));
    drop((client, broker));
    assert_eq!(TestBroker::in_directory(dir.path(), &[]).measured("queue-deleted"), report);
}

#[test]
fn without_dead_letters_a_rejected_job_is_a_note_and_an_exhausted_one_a_warning() {
    let (broker, clock) = with_clock();
    let mut client = broker.client();
    let topic = create(&mut client, "t", 1);
    configure(&mut client, &[("share.delivery.count.limit", "2"), ("errors.deadletterqueue.topic.name", "")]);
    produce(&mut client, 9, &topic, 0, &batch(&["a", "b"]));
    let mut member = Member::join(&broker, "m", &topic);
    member.take(2);
    member.answer(&[(0..=0, REJECT), (1..=1, RELEASE)]);
    broker.expect_case("undelivered-records", "workers have rejected jobs");
    assert_eq!(broker.measured("queue-dropped"), [""; 0]);
    assert_eq!(member.take(1), [(1, 1, 2)]);
    member.answer(&[(1..=1, RELEASE)]);
    broker.expect_passing_case(&clock, "queue-dropped", "dropped so far: 2");
    assert!(broker.broker().topics().named("dlq.q").is_none());
}

#[test]
fn the_lag_leaves_out_markers_and_the_aborted_records_that_the_group_skips() {
    for (isolation, jobs) in [("read_committed", 2), ("read_uncommitted", 4)] {
        let broker = TestBroker::start(&[]);
        let mut client = broker.client();
        let topic = create(&mut client, "t", 1);
        configure(&mut client, &[("share.isolation.level", isolation)]);
        start_at(&mut client, "q", 0);
        let mut producer = Producer::start(&mut client, "tx");
        for commits in [true, false, true, false] {
            producer.send(&mut client, 12, &topic, 0, 0).unwrap();
            producer = producer.end(&mut client, 5, commits).unwrap();
        }
        // The second count continues the first, and the last one must begin again.
        for (start, lag) in [(0, jobs), (4, jobs / 2), (7, 0), (1, jobs - 1)] {
            start_at(&mut client, "q", start);
            assert!(eventually(|| progress(&mut client) == [(start, lag)]), "{:?}", progress(&mut client));
        }
    }
}

fn with_clock() -> (TestBroker, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(SystemClock::new().wall().0));
    let setup = Setup { clock: clock.clone(), ..Setup::default() };
    (TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup), clock)
}

/// Sets the start of a group in partition 0 of `t`.
pub fn start_at(client: &mut TestClient, group: &str, start_offset: i64) {
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() }];
    let topics =
        vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions, ..Default::default() }];
    let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics, ..Default::default() };
    assert_eq!(client.call(0, &request).error_code, ErrorCode::NONE);
}

pub fn add_partition(client: &mut TestClient) {
    let topics =
        vec![CreatePartitionsTopic { name: "t".into(), count: 2, assignments: None, ..Default::default() }];
    let request = CreatePartitionsRequest { topics, timeout_ms: 60_000, ..Default::default() };
    assert_eq!(client.call(3, &request).results[0].error_code, ErrorCode::NONE);
}

pub fn log_starts(broker: &TestBroker) -> Vec<i64> {
    broker.broker().topics().named("t").unwrap().partitions.iter().map(|it| it.bounds().log_start.0).collect()
}

//! Jobs that fail: late accepts, crashes, outages, and more jobs in back-off than a window holds.

use ottla_engine::{coordinator::share::Counts, groups::share_rows};
use ottla_protocol::{ErrorCode, FAILURE_NOTES};
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{QueueChange, RouteSummary, ShareRow, gaps::Gaps};
use ottla_testing_internal::{TestBroker, eventually};

use crate::{
    share_groups::{ACCEPT, Member, RELEASE, acquired, configure, heartbeat, progress},
    support::{Topic, batch, create_with, produce},
};

const LONG_BACKOFF: (&str, &str) = ("share.retry.backoff.ms", "3600000");

fn wait<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn fill(broker: &TestBroker, jobs: usize, settings: &[(&str, &str)]) -> Topic {
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", 1, &[("retention.ms", "-1")]);
    vec!["x"; jobs].chunks(1000).for_each(|jobs| _ = produce(&mut client, 9, &topic, 0, &batch(jobs)));
    configure(&mut client, settings);
    topic
}

fn row(broker: &TestBroker) -> ShareRow {
    wait(broker.broker().storage().groups().shares("q", None)).unwrap().remove(0)
}

fn counts(broker: &TestBroker) -> Counts {
    share_rows::counts_of(&row(broker), Offset(0), &Gaps::NONE).unwrap_or_default()
}

fn routes(broker: &TestBroker) -> Vec<RouteSummary> {
    wait(broker.broker().storage().groups().routes()).unwrap()
}

/// Answers this many deliveries, and returns their sorted offsets.
fn work(member: &mut Member, count: usize, outcome: fn(i64) -> i8) -> Vec<i64> {
    let mut all = Vec::new();
    while all.len() < count {
        let offsets = Vec::from_iter(member.take(1000).into_iter().flat_map(|it| it.0..=it.1));
        assert!(!offsets.is_empty(), "after {} deliveries", all.len());
        let answers = Vec::from_iter(offsets.iter().map(|&it| (it..=it, outcome(it))));
        assert_eq!(member.answer(&answers), ErrorCode::NONE);
        all.extend(offsets);
    }
    all.sort_unstable();
    all
}

/// Leaves the jobs with even offsets in back-off, and most of them in pages.
fn fail_half(broker: &TestBroker, jobs: usize) -> (Topic, Member) {
    let topic = fill(broker, jobs, &[LONG_BACKOFF]);
    let mut member = Member::join(broker, "m", &topic);
    work(&mut member, jobs, |it| [RELEASE, ACCEPT][it as usize % 2]);
    assert!(eventually(|| row(broker).state.len() < 7000));
    (topic, member)
}

#[test]
fn a_late_accept_counts_once_and_only_in_a_work_queue() {
    for (is_on, code, accepted) in
        [("true", ErrorCode::NONE, 1), ("false", ErrorCode::INVALID_RECORD_STATE, 0)]
    {
        let broker = TestBroker::start(&["group.share.record.lock.duration.ms=1000"]);
        let mut member = Member::join(&broker, "m", &fill(&broker, 1, &[("share.work.queue.enable", is_on)]));
        assert_eq!(member.take(1), [(0, 0, 1)]);
        assert!(eventually(|| counts(&broker).retried == 1));
        assert_eq!(member.answer(&[(0..=0, ACCEPT)]), code);
        assert_eq!(member.answer(&[(0..=0, ACCEPT)]), ErrorCode::INVALID_RECORD_STATE);
        assert_eq!(counts(&broker).accepted, accepted);
    }
}

#[test]
fn many_jobs_stay_locked_for_longer_unless_the_coordinator_finds_their_worker_silent() {
    let broker = TestBroker::start(&[
        "group.share.record.lock.duration.ms=3000",
        "group.share.min.heartbeat.interval.ms=100",
        "group.share.heartbeat.interval.ms=100",
    ]);
    let topic = fill(&broker, 500, &[("share.work.queue.enable", "true"), LONG_BACKOFF]);
    let [mut quick, mut new] = ["quick", "new"].map(|id| Member::join(&broker, id, &topic));
    work(&mut quick, 21, |_| ACCEPT);
    let (first, last, _) = quick.take(500)[0];
    new.take(500);
    assert!(eventually(|| counts(&broker).retried > 0));
    assert_eq!(counts(&broker).retried, 1);
    let held = || wait(broker.broker().queues().progress("q")).unwrap()[0].in_flight;
    assert_eq!(held(), Some(last - first + 1));
    new.client.call(1, &heartbeat("new", &topic, 0));
    assert_eq!(held(), Some(0));
}

#[test]
fn a_worker_that_prefetches_gets_a_last_delivery_alone_after_a_crash() {
    let broker = TestBroker::start(&[]);
    let settings = [("share.delivery.count.limit", "2"), ("errors.deadletterqueue.topic.name", "dlq.t")];
    let topic = fill(&broker, 3, &settings);
    assert_eq!(Member::join(&broker, "first", &topic).take(500), [(0, 2, 1)]);
    let mut second = Member::join(&broker, "second", &topic);
    assert_eq!((second.take(500), second.take_now()), (vec![(0, 0, 2)], vec![]));
    drop(second);
    assert_eq!(work(&mut Member::join(&broker, "third", &topic), 2, |_| ACCEPT), [1, 2]);
    assert!(eventually(
        || counts(&broker) == Counts { accepted: 2, retried: 3, dead: 1, ..Counts::default() }
    ));
}

#[test]
fn an_outage_lasts_over_a_restart_and_its_probes_do_not_count() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let topic = fill(&broker, 50, &[("share.delivery.count.limit", "2")]);
    configure(&mut broker.client(), &[("share.work.queue.enable", "true"), LONG_BACKOFF]);
    work(&mut Member::join(&broker, "m", &topic), 50, |_| RELEASE);
    configure(&mut broker.client(), &[("share.retry.backoff.ms", "1")]);
    drop(broker);
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut member = Member::join(&broker, "m", &topic);
    assert_eq!(work(&mut member, 1, |_| RELEASE), [49]);
    assert_eq!(work(&mut member, 50, |_| ACCEPT), Vec::from_iter(0..50));
}

#[test]
fn more_jobs_wait_than_a_window_holds_and_each_returns_once_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let (topic, _) = fail_half(&broker, 50_000);
    wait(broker.broker().queues().cancel_unused_pages()).unwrap();
    drop(broker);
    let broker = TestBroker::in_directory(dir.path(), &[]);
    assert_eq!(progress(&mut broker.client()), [(0, 25_000)]);
    configure(&mut broker.client(), &[("share.retry.backoff.ms", "0")]);
    let again = work(&mut Member::join(&broker, "m", &topic), 25_000, |_| ACCEPT);
    assert!(again.into_iter().eq((0..50_000).step_by(2)));
    assert_eq!(counts(&broker), Counts { accepted: 50_000, retried: 25_000, ..Counts::default() });
    assert_eq!(routes(&broker), []);
}

#[test]
fn a_missing_page_repeats_its_jobs_and_loses_none() {
    let broker = TestBroker::start(&[]);
    let (_, mut member) = fail_half(&broker, 4000);
    let store = broker.broker().storage().groups();
    let route = routes(&broker).remove(0).route;
    let first = wait(store.pending_records(&route, TimestampMs(0), 0)).unwrap()[0].0;
    wait(store.change_queues(vec![QueueChange::Remove(route.to_row(), vec![first])])).unwrap();
    configure(&mut broker.client(), &[("share.retry.backoff.ms", "0")]);
    assert!(work(&mut member, 2128, |_| ACCEPT).into_iter().eq((0..256).chain((256..4000).step_by(2))));
    broker.expect_case("queue-repeats", "from offset 0 on");
}

#[test]
fn the_pages_of_a_deleted_row_are_deleted() {
    let broker = TestBroker::start(&[]);
    fail_half(&broker, 4000);
    let forget = QueueChange::Forget { group: Some("q".into()), topic: None };
    wait(broker.broker().storage().groups().change_queues(vec![forget])).unwrap();
    assert_eq!(routes(&broker).len(), 1);
    wait(broker.broker().queues().cancel_unused_pages()).unwrap();
    assert!(eventually(|| routes(&broker).is_empty()));
}

#[test]
fn a_released_job_that_has_not_started_keeps_its_delivery() {
    let broker = TestBroker::start(&[]);
    let mut member = Member::join(&broker, "m", &fill(&broker, 4, &[]));
    assert_eq!(member.take(4), [(0, 3, 1)]);
    let mut request = member.request(&[(0..=2, RELEASE), (3..=3, ACCEPT)], 4, 0);
    let notes = [1, 1, 3, i64::MAX].map(|offset| format!(r#"[{offset},{{"unstarted":true}}]"#)).concat();
    request.topics[0].partitions[0].unknown_tagged_fields.insert(FAILURE_NOTES, notes.into());
    let answer = member.client.call(2, &request).responses.remove(0).partitions.remove(0);
    assert_eq!(
        (answer.acknowledge_error_code, acquired(&answer)),
        (ErrorCode::NONE, vec![(0, 0, 2), (1, 1, 1), (2, 2, 2)])
    );
    assert_eq!(counts(&broker), Counts { accepted: 1, retried: 2, ..Counts::default() });
}

//! The resources of a member during an outage and after it is dropped.
//!
//! The client runs on the test's thread here, so that its tasks and log lines can be counted.

use std::cell::Cell;

use ottla_testing::{Action, ErrorCode, Filter};
use tokio::{runtime::Runtime, time};
use tracing::{Level, Metadata, Subscriber, span};

use super::*;

thread_local!(static LINES: Cell<u32> = const { Cell::new(0) });

/// Counts the log lines of each thread, down to level `INFO`.
struct LineCounter;

impl Subscriber for LineCounter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO
    }
    fn event(&self, _: &tracing::Event<'_>) {
        LINES.set(LINES.get() + 1);
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn outages_cost_little_and_a_dropped_member_leaves_nothing() {
    tracing::subscriber::set_global_default(LineCounter).unwrap();
    let outages = [
        (Filter::any(), Action::LoseRequest),
        (Filter::any(), Action::Hold),
        (Filter::any().node(1), Action::Fail(ErrorCode::NOT_COORDINATOR)),
        (Filter::api(ApiKey::HEARTBEAT), Action::Fail(ErrorCode::ILLEGAL_GENERATION)),
        (Filter::api(ApiKey::CONSUMER_GROUP_HEARTBEAT), Action::Fail(ErrorCode::FENCED_MEMBER_EPOCH)),
    ];
    thread::scope(|scope| {
        for (filter, action) in &outages {
            scope.spawn(|| in_each_mode(|mode| check(mode, filter, action)));
        }
    });
}

#[test]
fn a_member_that_is_dropped_while_it_joins_leaves_nothing() {
    for api in [ApiKey::FIND_COORDINATOR, ApiKey::JOIN_GROUP, ApiKey::SYNC_GROUP, ApiKey::OFFSET_FETCH] {
        let fake = GroupCluster::new(Mode::Eager, NEVER);
        let runtime = runtime();
        let _inside = runtime.enter();
        let held = fake.cluster.on_request(Filter::api(api), Action::Hold);
        let member = fake.consumer(fake.client().on_current_runtime()).subscribe([TOPIC]).unwrap();
        assert!(run_until(&runtime, || held.hits() > 0));
        drop(member);
        assert!(run_until(&runtime, || is_idle(&fake, &runtime)), "{api}");
    }
}

fn check(mode: Mode, filter: &Filter, action: &Action) {
    let fake = GroupCluster::new(mode, ms(900));
    let runtime = runtime();
    let _inside = runtime.enter();
    fake.cluster.move_leader(TOPIC, 0, 2);
    let client = fake.client().on_current_runtime().retry_backoff(ms(50), ms(1000));
    let mut member = fake.consumer(client).heartbeat_interval(ms(100)).subscribe([TOPIC]).unwrap();
    fake.append(1);
    let record = runtime.block_on(member.recv_timeout(PATIENCE)).unwrap().unwrap();

    let before = fake.cluster.counts();
    let begun = Instant::now();
    let outage = fake.cluster.on_request(filter.clone(), action.clone());
    record.ack();
    assert!(run_until(&runtime, || {
        // A member that loses its partition gets the record again.
        member.try_recv().unwrap().as_ref().map(Record::ack);
        begun.elapsed() > ms(2000)
    }));
    let after = fake.cluster.counts();
    let requests = after.requests.values().sum::<u64>() - before.requests.values().sum::<u64>();
    let opened = after.connections_opened - before.connections_opened;
    let cost = (requests, opened, after.connections_open, LINES.get());
    assert!(matches!(cost, (..200, ..100, ..12, ..16)), "{action:?}: {cost:?}, {after:?}");

    outage.remove();
    fake.append(1);
    assert!(run_until(&runtime, || {
        member.try_recv().unwrap().as_ref().map(Record::ack);
        fake.committed() == Some(2)
    }));
    drop(member);
    assert!(run_until(&runtime, || is_idle(&fake, &runtime) && fake.cluster.group_members(GROUP).is_empty()));
}

fn is_idle(fake: &GroupCluster, runtime: &Runtime) -> bool {
    runtime.metrics().num_alive_tasks() == 0 && fake.cluster.counts().connections_open == 0
}

fn run_until(runtime: &Runtime, mut holds: impl FnMut() -> bool) -> bool {
    let checks = async {
        while !holds() {
            time::sleep(ms(10)).await;
        }
    };
    runtime.block_on(time::timeout(PATIENCE, checks)).is_ok()
}

//! Faults of whole brokers and servers. The simulation itself injects those of single calls.

use std::sync::Arc;

use ottla_storage::{Node, Storage};
use ottla_storage_cluster::{JoinError, Options};
use ottla_testing_internal::within;
use tokio::time::{sleep, timeout};

use super::{
    Run,
    clients::write_once,
    history::Anomaly,
    neighbours::{TROUBLES, trouble},
};
use crate::simulation::broker::{Broker, millis};

/// The longest outage. Dead objects wait longer than this and a late call together.
const OUTAGE_MS: usize = 4500;
/// Clocks are wrong by up to seven hours. That makes runs old enough for segments, but expires no producer.
const CLOCK_ERROR_MS: usize = 7 * 3_600_000;

/// Starts a broker, as often as that takes.
pub(super) async fn start(run: &Run, place: usize) -> Arc<Broker> {
    let options = Options { node: Node { id: place as i32, ..Node::default() }, ..run.options.clone() };
    loop {
        let host = run.cluster.host();
        let (former, has_returned) = run.former_primary.lock().clone();
        // Without a bucket, the server does not start beside two primaries.
        host.set_other_server((has_returned && run.cluster.has_bucket()).then_some(former));
        match Broker::on(host, &run.topic, options.clone()).await {
            Ok(broker) => return run.brokers.lock()[place].insert(Arc::new(broker)).clone(),
            Err(JoinError::Database(_) | JoinError::Bucket(_)) => {}
            Err(error) => run.report(Anomaly::FalseStop, error.to_string()),
        }
        run.pause(300).await;
    }
}

pub(super) fn kill(run: &Run, place: usize) {
    let Some(broker) = run.brokers.lock()[place].take() else { return };
    broker.host.kill();
    broker.host.stop_reason().into_iter().for_each(|reason| run.report(Anomaly::FalseStop, reason));
}

/// Starts a broker, and gives it one fault after another. It runs when this returns.
pub(super) async fn afflict_broker(run: Arc<Run>, place: usize) {
    let mut broker = start(&run, place).await;
    loop {
        run.pause(4000).await;
        if !run.goes_on() {
            return;
        }
        run.history.lock().faults += 1;
        let host = broker.host.clone();
        let outage = run.pick(&[200, OUTAGE_MS, OUTAGE_MS]);
        match run.below(8) {
            fault @ 0..3 => {
                match fault {
                    0 => broker.storage.close().await.unwrap(),
                    1 => host.set_reaches_database(false),
                    _ => {}
                }
                kill(&run, place);
                run.pause(outage).await;
                broker = start(&run, place).await;
            }
            3 | 4 => {
                host.set_frozen(true);
                run.pause(OUTAGE_MS).await;
                host.set_frozen(false);
            }
            5 => {
                host.set_reaches_database(false);
                run.pause(outage).await;
                host.set_reaches_database(true);
            }
            6 => {
                host.set_reaches_bucket(false);
                run.pause(outage * 2).await;
                host.set_reaches_bucket(true);
            }
            _ => host.set_clock_error(run.below(2 * CLOCK_ERROR_MS) as i64 - CLOCK_ERROR_MS as i64),
        }
    }
}

/// Freezes a leader until another broker has taken over, and lets both write. Random faults rarely meet in this way.
pub(super) async fn wake_former_leader(run: &Arc<Run>) {
    let mut old = start(run, 0).await;
    let mut new = start(run, 1).await;
    let log = run.topic.logs[0];
    sleep(millis(1200)).await;
    if new.epoch(log).is_some() {
        std::mem::swap(&mut old, &mut new);
    }
    old.host.set_frozen(true);
    assert!(within(millis(10_000), async || new.epoch(log).is_some()).await);
    tokio::join!(write_once(run, &old, log, 8), async {
        write_once(run, &new, log, 9).await;
        sleep(millis(100)).await;
        old.host.set_frozen(false);
    });
    (0..2).for_each(|place| kill(run, place));
}

/// Starts a broker on a copy of the database. It must not join, even if the cluster stands still.
pub(super) async fn try_copy(run: Arc<Run>) {
    run.pause(4000).await;
    let copy = run.cluster.with_database(run.cluster.backup());
    // Before the first broker has joined, the bucket has no owner.
    if copy.has_brokers() && copy.has_bucket() {
        run.pause(3000).await;
        run.history.lock().faults += 1;
        let host = copy.host();
        if let Ok(Ok(_)) = timeout(millis(12_000), host.open(run.options.clone())).await {
            run.report(Anomaly::Damage, "a broker has joined a copy of the database".into());
        }
        host.kill();
    }
}

/// Lets the database fail over, sometimes with a former primary that returns, and lets the bucket fail for all.
pub(super) async fn afflict_all(run: Arc<Run>) {
    loop {
        run.pause(6000).await;
        if !run.goes_on() {
            return;
        }
        run.history.lock().faults += 1;
        if run.below(4) == 0 {
            isolate_primary(&run).await;
        } else if run.below(3) > 0 {
            for broker in run.brokers.lock().iter().flatten().filter(|_| run.below(2) == 0) {
                let (former, has_returned) = &mut *run.former_primary.lock();
                broker.host.set_other_server(Some(former.clone()));
                *has_returned = true;
            }
            run.cluster.fail_over();
        } else {
            let brokers = run.brokers.lock().clone();
            brokers.iter().flatten().for_each(|broker| broker.host.set_reaches_bucket(false));
            run.pause(OUTAGE_MS).await;
            brokers.iter().flatten().for_each(|broker| broker.host.set_reaches_bucket(true));
        }
    }
}

/// Cuts the primary and one broker off from the standby and the other brokers, until the standby takes over.
async fn isolate_primary(run: &Run) {
    let others = Vec::from_iter(run.brokers.lock().iter().flatten().skip(1).map(|it| it.host.clone()));
    run.cluster.set_has_standby(false);
    others.iter().for_each(|host| host.set_reaches_database(false));
    run.pause(OUTAGE_MS).await;
    run.cluster.fail_over();
    run.cluster.set_has_standby(true);
    others.iter().for_each(|host| host.set_reaches_database(true));
}

/// Lets a neighbour half work for some brokers or for all, sometimes for longer than the brokers' time limits.
pub(super) async fn afflict_neighbours(run: Arc<Run>) {
    loop {
        run.pause(3000).await;
        if !run.goes_on() {
            return;
        }
        run.history.lock().faults += 1;
        if run.below(TROUBLES.len()) == 0 {
            run.cluster.set_read_only(true);
            run.pause(OUTAGE_MS).await;
            run.cluster.set_read_only(false);
            continue;
        }
        let mut hosts = Vec::from_iter(run.brokers.lock().iter().flatten().map(|it| it.host.clone()));
        hosts.retain(|_| run.below(3) > 0);
        trouble(&hosts, run.pick(TROUBLES), millis(run.pick(&[500, 3000, 18_000]))).await;
    }
}

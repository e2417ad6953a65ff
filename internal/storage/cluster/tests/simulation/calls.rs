//! Calls between brokers, and heartbeats beside a busy thread.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::join_all;
use ottla_storage::{BoxFuture, PEER_BYTES_MAX, PeerError, PeerService, Storage};
use ottla_storage_sim::{Faults, SimCluster, SimHost};
use tokio::time::{Instant, sleep};

use super::broker::{Broker, batch, cluster, millis, options, seconds};

const PATIENCE: Duration = seconds(30);

async fn pair() -> (SimCluster, Broker, Broker) {
    let (cluster, topic) = cluster(64).await;
    let first = Broker::start(&cluster, &topic, options(1)).await;
    let second = Broker::start(&cluster, &topic, options(2)).await;
    sleep(seconds(2)).await;
    (cluster, first, second)
}

fn ask(broker: &Broker, body: impl Into<Bytes>) -> BoxFuture<Result<Bytes, PeerError>> {
    broker.cluster().ask(2, PeerService::Engine, body.into(), PATIENCE)
}

fn refused(why: &str) -> Result<Bytes, PeerError> {
    Err(PeerError::Unreachable(why.into()))
}

#[tokio::test(start_paused = true)]
async fn calls_arrive_in_order_without_being_polled_and_answers_find_their_callers() {
    let (cluster, first, second) = pair().await;
    assert_eq!(cluster.call_bytes(), 0, "an idle cluster makes no calls");
    let mut calls = second.cluster().serve(PeerService::Engine);
    let bodies = [0, 1, PEER_BYTES_MAX, 2].map(|len| Bytes::from(vec![7; len]));
    let asked = bodies.clone().map(|body| ask(&first, body));
    let mut arrived = Vec::new();
    for body in &bodies {
        let call = calls.recv().await.unwrap();
        assert_eq!((call.from, call.body.len()), (1, body.len()));
        arrived.push(call);
    }
    arrived.into_iter().rev().for_each(|call| call.answer.send(call.body).unwrap());
    assert!(join_all(asked).await == bodies.map(Ok));

    let began = Instant::now();
    let dropped = ask(&first, "");
    let oversized = ask(&first, "");
    drop(calls.recv().await);
    calls.recv().await.unwrap().answer.send(vec![0; PEER_BYTES_MAX + 1].into()).unwrap();
    assert_eq!((dropped.await, oversized.await), (Err(PeerError::Unanswered), Err(PeerError::Unanswered)));
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_missing_broker_is_not_asked() {
    let (cluster, topic) = cluster(1).await;
    let first = Broker::start(&cluster, &topic, options(1)).await;
    assert_eq!(ask(&first, "").await, refused("it is not running"));
    assert_eq!([1, 2].map(|node| first.cluster().is_member(node)), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn full_queues_refuse_calls_and_spare_other_services() {
    let (_cluster, first, second) = pair().await;
    assert_eq!(ask(&first, "").await, refused("it does not serve such calls now"));
    assert_eq!(ask(&first, vec![0; PEER_BYTES_MAX + 1]).await, refused("the call is too large"));
    let [mut stuck, mut other] =
        [PeerService::Engine, PeerService::Http].map(|it| second.cluster().serve(it));
    // Two fit into a queue, and one more may exceed it.
    let large = Bytes::from(vec![0; 3 << 20]);
    (0..3).for_each(|_| drop(ask(&first, large.clone())));
    assert_eq!(ask(&first, large.clone()).await, refused("too many calls wait for the database"));
    sleep(millis(1)).await;
    assert_eq!(ask(&first, large.clone()).await, refused("it is busy"));
    drop(first.cluster().ask(2, PeerService::Http, large.clone(), PATIENCE));
    drop((other.recv().await.unwrap(), stuck.recv().await.unwrap()));
    drop(ask(&first, large));
    sleep(millis(1)).await;
    assert_eq!(stuck.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn all_services_share_memory_that_the_cache_gives_up() {
    let (_cluster, first, second) = pair().await;
    let mebibytes = || second.storage.metrics().memory.records >> 20;
    for number in 0..20 {
        second.write(second.own_log(), batch(number, 1 << 20)).await.unwrap();
    }
    assert_eq!(mebibytes(), 20);
    let stuck = [PeerService::Engine, PeerService::Http].map(|it| (it, second.cluster().serve(it)));
    for (service, _) in stuck.iter().cycle().take(30) {
        drop(first.cluster().ask(2, *service, vec![0; 1 << 20].into(), PATIENCE));
        sleep(millis(1)).await;
    }
    assert_eq!((stuck[0].1.len() + stuck[1].1.len(), mebibytes()), (12, 23));
    drop(stuck);
    sleep(millis(1)).await;
    assert_eq!(mebibytes(), 11);
}

#[tokio::test(start_paused = true)]
async fn a_call_fails_when_either_incarnation_ends_and_never_reaches_the_next() {
    type Fault = fn(&SimHost, &SimHost, bool);
    let cases: [(Fault, _); 5] = [
        (|_, receiver, _| receiver.kill(), 0..1),
        (|_, receiver, is_on| receiver.set_frozen(is_on), 2..5),
        (|_, receiver, is_on| receiver.set_reaches_database(!is_on), 2..5),
        (|caller, _, is_on| caller.set_reaches_database(!is_on), 2..5),
        (|_, receiver, is_on| receiver.set_loses_calls(is_on), 30..31),
    ];
    for (case, (fault, wait)) in cases.into_iter().enumerate() {
        let (_cluster, first, second) = pair().await;
        let mut calls = second.cluster().serve(PeerService::Engine);
        let began = Instant::now();
        fault(&first.host, &second.host, true);
        assert_eq!(ask(&first, "early").await, Err(PeerError::Unanswered), "{case}");
        assert!(wait.contains(&began.elapsed().as_secs()), "{case}: {:?}", began.elapsed());
        fault(&first.host, &second.host, false);
        sleep(seconds(10)).await;
        drop(ask(&first, "late"));
        sleep(seconds(1)).await;
        assert_eq!(calls.try_recv().ok().map(|call| call.body), (case > 0).then(|| "late".into()), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn random_faults_never_repeat_reorder_or_mix_up_calls() {
    let (cluster, first, second) = pair().await;
    let mut calls = second.cluster().serve(PeerService::Engine);
    cluster.set_faults(Faults {
        latency: millis(30),
        lateness: seconds(2),
        database: 0.01,
        ..Faults::default()
    });
    let mut arrived = Vec::new();
    let echo = async {
        while let Some(call) = calls.recv().await {
            arrived.push(call.body.clone().get_u64());
            let _ = call.answer.send(call.body);
        }
    };
    let one = async |number: u64| {
        sleep(millis(number * 20)).await;
        (number, ask(&first, number.to_be_bytes().to_vec()).await)
    };
    let outcomes = tokio::select! {
        biased;
        () = echo => panic!("the service has ended"),
        outcomes = join_all((0..3000).map(one)) => outcomes,
    };
    assert!(arrived.is_sorted_by(|a, b| a < b));
    let mut counts = [0; 3];
    for (number, outcome) in outcomes {
        match outcome {
            Ok(mut body) => {
                assert_eq!(body.get_u64(), number);
                counts[0] += 1;
            }
            Err(PeerError::Unreachable(_)) => {
                assert!(arrived.binary_search(&number).is_err());
                counts[1] += 1;
            }
            Err(PeerError::Unanswered) => counts[2] += 1,
        }
    }
    assert!(counts.iter().all(|count| *count > 10), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_busy_thread_keeps_its_shards_and_a_stuck_one_loses_them() {
    let (_cluster, first, second) = pair().await;
    let log = second.own_log();
    let incarnation = second.cluster().view().versions.incarnation;
    second.host.set_busy(true);
    let written = second.append(log, batch(1, 10));
    sleep(seconds(9)).await;
    second.host.set_busy(false);
    written.await.unwrap();
    sleep(seconds(2)).await;
    assert_eq!(second.cluster().view().versions.incarnation, incarnation);

    second.host.set_busy(true);
    sleep(seconds(15)).await;
    assert_eq!((first.shards(), first.numbers(log).await), (1024, vec![1]));
}

//! Calls between brokers through Postgres, and heartbeats beside a busy thread.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_storage::{PEER_BYTES_MAX, PeerError, PeerService, Storage};
use ottla_storage_cluster::{ClusterStorage, Postgres};
use ottla_testing_internal::{PATIENCE, eventually, servers::PostgresServer, within};
use tokio::{runtime::Builder, sync::oneshot, time::Instant};

use super::site::{Member, POSTGRES, Site, in_time, options};

const ROWS: &str = "SELECT count(*) FROM parcel";

async fn send(from: &Member, to: &Member, len: usize) {
    from.meta.send_parcels([(to.incarnation, vec![len as u8; len])].into()).await.unwrap();
}

/// Checks the next parcels, which node 1 has sent.
async fn expect(member: &Member, lens: &[usize]) {
    let mut parcels = Vec::new();
    while parcels.len() < lens.len() {
        parcels.extend(in_time(member.meta.receive_parcels()).await.unwrap());
    }
    assert_eq!(Vec::from_iter(parcels.iter().map(|it| it.bytes.len())), lens);
    assert!(parcels.iter().all(|it| it.node == 1 && it.bytes == vec![it.bytes.len() as u8; it.bytes.len()]));
}

/// Two brokers, of which the second returns the body of each call.
async fn with_echo(site: &Site) -> (ClusterStorage, ClusterStorage) {
    let first = site.open(options(1)).await;
    let second = site.open(options(2)).await;
    let mut calls = second.cluster().unwrap().serve(PeerService::Engine);
    tokio::spawn(async move {
        while let Some(call) = calls.recv().await {
            let _ = call.answer.send(call.body);
        }
    });
    assert!(within(PATIENCE, async || first.cluster().unwrap().is_member(2)).await);
    (first, second)
}

async fn echo(store: &ClusterStorage, len: usize) -> Result<(), PeerError> {
    let body = Bytes::from(vec![len as u8; len]);
    assert!(store.cluster().unwrap().ask(2, PeerService::Engine, body.clone(), PATIENCE).await? == body);
    Ok(())
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn parcels_keep_their_order_and_only_large_ones_need_rows() {
    let site = Site::new();
    let first = site.join(1).await;
    let second = site.join(2).await;
    let observer = site.observer().await;
    // Only the first broker's own connection can speak for it.
    let stray = format!("unnest(ARRAY['', 'x y', '{} 0 2 aGk=']) notice", first.incarnation.0);
    observer.sql(&format!("SELECT pg_notify(channel, notice) FROM peer, {stray}")).await;
    let lens = [1, 1, 5901, 5900, PEER_BYTES_MAX, 2, 70_000];
    for len in lens {
        send(&first, &second, len).await;
    }
    assert_eq!(observer.sql(ROWS).await, "3");
    expect(&second, &lens).await;
    assert_eq!(observer.sql(ROWS).await, "0");

    // A dead receiver gets no new rows, and any broker deletes its old ones.
    send(&first, &second, 10_000).await;
    assert!(first.meta.fence(second.incarnation, 0).await.unwrap());
    send(&first, &second, 10_000).await;
    assert_eq!(observer.sql(ROWS).await, "1");
    send(&first, &first, 1).await;
    expect(&first, &[1]).await;
    assert_eq!(observer.sql(ROWS).await, "0");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn parcels_stay_out_of_a_queue_that_a_listener_holds_up() {
    let server = PostgresServer::start();
    let site = Site::on(&server);
    let member = site.join(1).await;
    let stuck = site.observer().await;
    let observer = site.observer().await;
    stuck.sql("LISTEN other").await;
    stuck.sql("BEGIN").await;
    observer.sql("SELECT pg_notify('other', n || repeat('x', 7900)) FROM generate_series(1, 6000) n").await;
    for rows in ["0", "1"] {
        send(&member, &member, 1).await;
        assert_eq!(observer.sql(ROWS).await, rows);
        expect(&member, &[1]).await;
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_failover_fails_pending_calls_and_later_ones_work() {
    let mut primary = PostgresServer::start();
    let mut site = Site::on(&primary);
    let standby = primary.start_standby();
    site.url = PostgresServer::url_at(&[standby.address(), primary.address()], &site.database);
    let (first, second) = with_echo(&site).await;
    join_all((0..200).map(|number| echo(&first, number * 100))).await.into_iter().for_each(Result::unwrap);
    let mut calls = second.cluster().unwrap().serve(PeerService::Http);
    let pending = first.cluster().unwrap().ask(2, PeerService::Http, Bytes::new(), Duration::MAX);
    let mut call = in_time(calls.recv()).await.unwrap();
    primary.kill();
    standby.promote();
    assert_eq!(in_time(pending).await, Err(PeerError::Unanswered));
    in_time(call.answer.closed()).await;
    assert!(within(PATIENCE, async || echo(&first, 10_000).await.is_ok()).await);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn heartbeats_go_on_while_the_thread_of_the_storage_is_busy() {
    let site = Site::new();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let thread = runtime.handle().clone();
    let (_running, stopped) = oneshot::channel::<()>();
    std::thread::spawn(move || runtime.block_on(stopped));
    let postgres = Postgres::new(&site.url, None, 1).unwrap();
    postgres.set_heartbeat_thread(Arc::new(move |task| drop(thread.spawn(task))));
    let store = site.try_open_with(postgres, options(1)).await.unwrap();
    let incarnation = async || store.cluster().unwrap().versions().await.unwrap().incarnation;
    let beat =
        || POSTGRES.sql(&site.database, "SELECT beat FROM ottla.broker").trim().parse::<i64>().unwrap();
    let before = incarnation().await;
    let first = beat();
    // This blocks the storage's thread for longer than the others would wait.
    assert!(eventually(|| beat() >= first + 9));
    site.observer().await.until(&format!("SELECT beat > {} FROM broker", beat() + 2), "t").await;
    assert_eq!(incarnation().await, before);
}

#[tokio::test]
#[ignore = "a measurement: see docs/internals/cluster.md"]
async fn costs_of_calls() {
    let site = Site::new();
    let (first, _second) = with_echo(&site).await;
    for (len, callers) in [(100, 1), (16 << 10, 1), (100, 64), (16 << 10, 64)] {
        let end = Instant::now() + Duration::from_secs(2);
        let caller = async |_| {
            let mut times = Vec::new();
            while Instant::now() < end {
                let began = Instant::now();
                echo(&first, len).await.unwrap();
                times.push(began.elapsed());
            }
            times
        };
        let mut times = join_all((0..callers).map(caller)).await.concat();
        times.sort();
        let rate = times.len() / 2;
        let median = times[times.len() / 2];
        let p99 = times[times.len() * 99 / 100];
        println!(
            "{len} bytes each way, {callers} callers: {rate} calls/s, median {median:.2?}, p99 {p99:.2?}"
        );
    }
}

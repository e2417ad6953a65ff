//! Tests advertised addresses. That keeps partitions away from a starting broker until its addresses work, and keeps clients away
//! from a dead host.
//!
//! A test only opens a connection. So it needs no credentials, and works before the broker serves its bound sockets.
//! A failure counts only if another broker's address of the same listener works: some networks let only clients through.

use std::{net::IpAddr, sync::Arc, time::Duration};

use ottla_engine::Broker;
use ottla_health::catalogue::ADDRESS_UNREACHABLE;
use ottla_storage::{
    Cluster, Endpoint, Node, PeerCall, PeerService,
    conditions::{Case, Conditions},
};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::config::Config;

const CONNECT_MAX: Duration = Duration::from_secs(2);
/// How long a connection must stay open. A load balancer without a target may accept it, and then close it.
const OPEN_MIN: Duration = Duration::from_millis(250);
const ANSWER_MAX: Duration = Duration::from_secs(10);
const TEST_PAUSE: Duration = Duration::from_secs(1);
/// How many other brokers a test compares with.
const COMPARED_MAX: usize = 5;
/// After an outage of the database, a dead broker keeps its row for a moment.
const FENCE_WAIT: Duration = Duration::from_secs(3);

/// The ports on which this broker listens on all interfaces.
pub(crate) fn own_ports(config: &Config) -> Vec<u16> {
    config
        .listeners
        .iter()
        .filter(|it| it.address.ip().is_unspecified())
        .map(|it| it.address.port())
        .collect()
}

/// In a container, another broker's `localhost:9092` can lead to this broker. That proves nothing about the network.
fn leads_to_self(endpoint: &Endpoint, own_ports: &[u16]) -> bool {
    let is_loopback = endpoint.host.eq_ignore_ascii_case("localhost")
        || endpoint.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    is_loopback && own_ports.contains(&endpoint.port)
}

/// The addresses of a broker that fail, although those of other brokers work.
pub(crate) async fn failing(own: &[Endpoint], own_ports: &[u16], others: &[Node]) -> Vec<Endpoint> {
    if others.is_empty() {
        return Vec::new();
    }
    let compared = others.iter().take(COMPARED_MAX).flat_map(|node| &node.endpoints);
    let compared = compared.filter(|it| !leads_to_self(it, own_ports));
    let (good, compared) = tokio::join!(working(own.to_vec()), working(compared.cloned().collect()));
    let fails =
        |own: &&Endpoint| !good.contains(own) && compared.iter().any(|it| it.listener == own.listener);
    own.iter().filter(fails).cloned().collect()
}

/// Tests this broker's addresses until they work, and those of the brokers that ask for it.
pub(crate) async fn follow(id: i32, own_ports: Vec<u16>, broker: Arc<Broker>, conditions: Conditions) {
    let cluster = broker.ownership().peers();
    tokio::join!(
        await_own(id, &own_ports, cluster, &conditions),
        answer_others(cluster),
        find_vanished(id, &broker),
        count_silent_departures(&broker)
    );
}

/// Tests the other brokers while the database cannot tell which of them live.
async fn find_vanished(id: i32, broker: &Broker) {
    let ownership = broker.ownership();
    let mut views = broker.ownership().peers().changes();
    while views.wait_for(|view| view.is_outdated).await.is_ok() {
        let view = ownership.view();
        let others = || view.nodes.iter().filter(|node| node.id != id);
        let good = working(others().flat_map(|node| node.endpoints.clone()).collect()).await;
        let is_silent = |node: &&Node| !node.endpoints.iter().any(|it| good.contains(it));
        let silent = Vec::from_iter(others().filter(is_silent).map(|node| node.id));
        // Without a majority, this broker may be the one that is cut off.
        let has_majority = 2 * silent.len() < view.nodes.len();
        ownership.set_vanished_brokers(Some(if has_majority { silent } else { Vec::new() }));
        sleep(TEST_PAUSE).await;
        if !ownership.view().is_outdated {
            sleep(FENCE_WAIT).await;
            ownership.set_vanished_brokers(None);
        }
    }
}

/// Tests each broker that leaves the cluster. If its host is silent, its clients have not noticed.
async fn count_silent_departures(broker: &Broker) {
    let mut views = broker.ownership().peers().changes();
    let mut before = views.borrow_and_update().clone();
    while views.changed().await.is_ok() {
        let view = views.borrow_and_update().clone();
        let departed = before.nodes.iter().filter(|node| view.node(node.id).is_none());
        let connects = departed.flat_map(|node| node.endpoints.clone()).map(|it| {
            tokio::spawn(async move { TcpStream::connect((it.host.as_str(), it.port)).await.map(drop) })
        });
        let connects = Vec::from_iter(connects);
        let deadline = Instant::now() + CONNECT_MAX;
        let mut is_silent = false;
        for mut connect in connects {
            is_silent |= timeout_at(deadline, &mut connect).await.is_err();
            connect.abort();
        }
        if is_silent {
            broker.ownership().note_silent_departure();
        }
        before = view;
    }
}

async fn await_own(id: i32, own_ports: &[u16], cluster: &dyn Cluster, conditions: &Conditions) {
    // The addresses that have failed, and have not worked since.
    let mut unproven = Vec::new();
    for round in 0.. {
        if unproven.is_empty() && !cluster.is_unreachable() {
            return;
        }
        let (own, others): (Vec<_>, Vec<_>) =
            cluster.view().nodes.iter().cloned().partition(|it| it.id == id);
        if let ([], [own]) = (&unproven[..], &own[..]) {
            unproven = failing(&own.endpoints, own_ports, &others).await;
        }
        let good = working(unproven.clone()).await;
        unproven.retain(|it| !good.contains(it));
        // Some load balancers do not connect a machine to itself. The other brokers take turns, because old ones cannot help.
        if !unproven.is_empty() && !others.is_empty() {
            let other = others[round % others.len()].id;
            let answer = cluster.ask(other, PeerService::Addresses, Default::default(), ANSWER_MAX).await;
            let names = Vec::from_iter(answer.iter().flat_map(|it| it.split(|byte| *byte == b',')));
            unproven.retain(|it| !names.contains(&it.listener.as_bytes()));
        }
        cluster.set_unreachable(!unproven.is_empty() && !others.is_empty());
        let case =
            |it: &Endpoint| Case::new(&it.listener, &format!("{}:{} takes no connections", it.host, it.port));
        conditions.set(&ADDRESS_UNREACHABLE, unproven.iter().map(case).collect());
        sleep(TEST_PAUSE).await;
    }
}

/// An answer has the names of the caller's listeners that work, with commas between them.
async fn answer_others(cluster: &dyn Cluster) {
    let mut calls = cluster.serve(PeerService::Addresses);
    while let Some(PeerCall { from, answer, .. }) = calls.recv().await {
        let endpoints = cluster.view().node(from).map(|node| node.endpoints.clone()).unwrap_or_default();
        tokio::spawn(async move {
            let listeners = Vec::from_iter(working(endpoints).await.into_iter().map(|it| it.listener));
            let _ = answer.send(listeners.join(",").into());
        });
    }
}

/// Tests addresses side by side, and returns those that work.
async fn working(endpoints: Vec<Endpoint>) -> Vec<Endpoint> {
    let test = |endpoint: Endpoint| {
        tokio::spawn(async move {
            let connect = TcpStream::connect((endpoint.host.as_str(), endpoint.port));
            let stream = timeout(CONNECT_MAX, connect).await.ok()?.ok()?;
            timeout(OPEN_MIN, stream.peek(&mut [0])).await.is_err().then_some(endpoint)
        })
    };
    let mut found = Vec::new();
    for test in Vec::from_iter(endpoints.into_iter().map(test)) {
        found.extend(test.await.ok().flatten());
    }
    found
}

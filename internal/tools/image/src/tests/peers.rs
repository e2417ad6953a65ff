//! `packaging/image/tests/zookeeper.py` tries whole brokers, also with Apache's ZooKeeper.

use std::{
    net::TcpListener,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use super::Setup;
use crate::{Meeting, Peers, serve_as_zookeeper, zookeeper::Session};

const STATE: &str = "/var/lib/kafka/data/state.db";

fn zookeeper() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || serve_as_zookeeper(&listener));
    address
}

fn broker(name: &str, zookeeper: &str) -> Setup {
    Setup::new(&[&format!("HOSTNAME={name}"), &format!("KAFKA_ZOOKEEPER_CONNECT={zookeeper}")])
}

struct Watcher(mpsc::Receiver<Meeting>);

impl Watcher {
    fn start(setup: &Setup, has_records: bool) -> Self {
        Self::start_with(setup, move || has_records)
    }

    fn start_with(setup: &Setup, has_records: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        let peers = Arc::new(setup.launch().start.peers.unwrap());
        peers.before_serving();
        peers.count_records_with(has_records);
        Self::watch(&peers)
    }

    fn watch(peers: &Arc<Peers>) -> Self {
        let (sender, meetings) = mpsc::channel();
        peers.watch(move |meeting| {
            let is_refusal = matches!(meeting, Meeting::Refusal(_));
            // The parked thread stands for an ended process.
            if sender.send(meeting).is_err() || is_refusal {
                loop {
                    thread::park();
                }
            }
        });
        // The next broker must have a later start time.
        thread::park_timeout(Duration::from_millis(5));
        Self(meetings)
    }

    /// Waits for the first meeting, which must be with this host. Returns whether the broker stays.
    #[track_caller]
    fn stays_beside(&self, host: &str) -> bool {
        let meeting = self.0.recv_timeout(Duration::from_secs(60)).unwrap();
        let (Meeting::Warning(text) | Meeting::Refusal(text)) = &meeting;
        assert!(text.contains(&format!("on {host} uses")), "{text}");
        assert!(text.contains("Keep one broker") && text.contains("compose-cluster.yaml"), "{text}");
        matches!(meeting, Meeting::Warning(_))
    }
}

#[test]
fn the_later_of_two_new_brokers_is_refused_again_after_a_restart() {
    let address = zookeeper();
    let setups = [broker("a", &address), broker("b", &address)];
    let [a, b] = setups.each_ref().map(|it| Watcher::start(it, false));
    assert!(!b.stays_beside("a"));
    let [_a, restarted] = setups.map(|it| it.file(STATE, ""));
    assert!(!Watcher::start(&restarted, false).stays_beside("a"));
    assert!(a.stays_beside("b"));
}

#[test]
fn a_broker_that_still_decides_yields_to_a_later_one_that_has_decided() {
    let address = zookeeper();
    let setups = [broker("a", &address), broker("b", &address)];
    let deciding = Arc::new(setups[0].launch().start.peers.unwrap());
    thread::park_timeout(Duration::from_millis(5));
    let decided = Arc::new(setups[1].launch().start.peers.unwrap());
    let b = Watcher::watch(&decided);
    decided.decide();
    assert!(!Watcher::watch(&deciding).stays_beside("b"));
    assert!(b.stays_beside("a"));
}

#[test]
fn a_new_broker_decides_only_after_its_greeting() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let setup = broker("a", &address.to_string());
    let peers = Arc::new(setup.launch().start.peers.unwrap());
    let _a = Watcher::watch(&peers);
    thread::spawn(move || {
        thread::park_timeout(Duration::from_millis(200));
        serve_as_zookeeper(&listener);
    });
    peers.decide();
    let greeting = Session::open(&[address]).unwrap().read("/ottla-brokers:").unwrap().unwrap();
    assert!(greeting.ends_with(b"(starting) the broker 1 on a"));
}

#[test]
fn a_new_broker_yields_to_a_later_one_that_has_data() {
    let address = zookeeper();
    let setups = [broker("a", &address), broker("b", &address).file(STATE, "")];
    let [a, _b] = setups.each_ref().map(|it| Watcher::start(it, false));
    assert!(!a.stays_beside("b"));
}

#[test]
fn brokers_with_data_or_with_new_records_only_warn() {
    let address = zookeeper();
    let setups = [broker("a", &address).file(STATE, ""), broker("b", &address)];
    let (a, b) = (Watcher::start(&setups[0], false), Watcher::start(&setups[1], true));
    assert!(a.stays_beside("b") && b.stays_beside("a"));
}

#[test]
fn a_record_that_arrives_during_the_refusal_keeps_its_broker() {
    let address = zookeeper();
    let setups = [broker("a", &address).file(STATE, ""), broker("b", &address)];
    let mark = setups[1].container().locate("/var/lib/kafka/data/access.state.unused");
    let watched = mark.clone();
    let _a = Watcher::start(&setups[0], false);
    assert!(Watcher::start_with(&setups[1], move || watched.exists()).stays_beside("a"));
    assert!(!mark.exists());
}

#[test]
fn neither_a_removed_container_nor_another_cluster_is_a_second_broker() {
    let address = zookeeper();
    let mut removed = Session::open(&[address.parse().unwrap()]).unwrap();
    removed.write("/ottla-brokers:", b"true true 1 1 the broker 1 on removed").unwrap();
    let setups = [broker("other", &format!("{address}/other")).file(STATE, ""), broker("a", &address)];
    let [_other, a] = setups.each_ref().map(|it| Watcher::start(it, false));
    // A wrong refusal would come before the meeting with this broker.
    let late = broker("b", &format!("{address}/")).file(STATE, "");
    let _b = Watcher::start(&late, false);
    assert!(!a.stays_beside("b"));
}

#[test]
fn a_silent_server_hides_no_other_server() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let servers = format!("{},{}", silent.local_addr().unwrap(), zookeeper());
    let setups = [broker("a", &servers), broker("b", &servers)];
    let [_a, b] = setups.each_ref().map(|it| Watcher::start(it, false));
    assert!(!b.stays_beside("a"));
}

#[test]
fn a_node_with_roles_ignores_zookeeper() {
    let leftovers =
        ["KAFKA_PROCESS_ROLES=broker,controller", "KAFKA_NODE_ID=2", "KAFKA_DEFAULT_REPLICATION_FACTOR=3"];
    assert!(broker("a", "zk:2181").with(&leftovers).launch().start.peers.is_none());
}

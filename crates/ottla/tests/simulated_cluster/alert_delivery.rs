//! The heartbeat while alerts fail, and the end of an alert after a broker has left or was restored.

use std::{fs, thread, time::Duration};

use ottla_simulator::{simulate, simulated_time};
use ottla_storage::SHARDS;
use ottla_storage_cluster::Options;
use ottla_testing_internal::{TestBroker, scratch_dir};

use super::site::{Member, Site, until};
use crate::alert_receiver::Receiver;

const FAULT: &str = "log.retention.paused=true";

/// Only the second broker has a fault, and the first one sends the alerts.
fn start_cluster(site: &Site, receiver: &Receiver) -> [Member; 2] {
    let [url, heartbeat] = receiver.settings();
    let settings = [&url, &heartbeat, "alert.ignore=broker-lost", FAULT];
    let members = [(1, &settings[..3]), (2, &settings)].map(|(id, it)| site.join(id, it, Options::new));
    until(|| members.iter().all(|it| it.shards() == SHARDS / 2));
    members
}

/// The messages and the number of heartbeats in the next minutes.
fn listen(receiver: &Receiver, minutes: u64) -> (Vec<String>, usize) {
    let end = simulated_time() + Duration::from_secs(60 * minutes);
    receiver.log.lock().unwrap().heartbeats = 0;
    while simulated_time() < end {
        thread::park_timeout(Duration::from_secs(1));
    }
    (receiver.take(), receiver.log.lock().unwrap().heartbeats)
}

#[test]
fn no_broker_sends_a_heartbeat_while_alerts_are_refused() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        receiver.log.lock().unwrap().refusal = Some("channel_is_archived");
        let _members = start_cluster(&site, &receiver);
        assert!(listen(&receiver, 2).1 > 0);
        assert_eq!(listen(&receiver, 12), (Vec::new(), 0));
        receiver.log.lock().unwrap().refusal = None;
        assert_eq!(listen(&receiver, 7).0, ["begun retention-paused"]);
        assert!(listen(&receiver, 2).1 >= 3);
    });
}

#[test]
fn a_heartbeat_that_hangs_raises_a_condition_until_it_arrives() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        receiver.log.lock().unwrap().hanging = Some(Vec::new());
        let member = site.join(1, &[&receiver.settings()[1]], Options::new);
        let cases = || member.kafka.broker().conditions().cases("heartbeat-fails");
        listen(&receiver, 4);
        assert_eq!(cases()[0].detail, "no response in 10 seconds");
        receiver.log.lock().unwrap().hanging = None;
        listen(&receiver, 2);
        assert!(cases().is_empty());
    });
}

#[test]
fn the_fault_of_a_broker_that_has_left_is_not_resolved() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        let [_one, other] = start_cluster(&site, &receiver);
        assert_eq!(listen(&receiver, 3).0, ["begun retention-paused"]);
        drop(other);
        assert_eq!(listen(&receiver, 3).0, ["ended retention-paused"]);
        let text = receiver.log.lock().unwrap().last_text.clone();
        assert!(text.contains("NOT SEEN AGAIN") && !text.contains("RESOLVED"), "{text}");
    });
}

#[test]
fn an_alert_ends_after_a_restore_which_lacks_the_file_of_alerts() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let dir = scratch_dir();
        let [url, _] = receiver.settings();
        let settings = [&url, "alert.ignore=disk-almost-full,inodes-low", FAULT];
        let broker = TestBroker::in_directory(dir.path(), &settings);
        assert_eq!(listen(&receiver, 1).0, ["begun retention-paused"]);
        drop(broker);
        fs::remove_file(dir.path().join("alerts")).unwrap();
        let _broker = TestBroker::in_directory(dir.path(), &settings[..2]);
        assert_eq!(listen(&receiver, 3).0, ["ended retention-paused"]);
        assert!(receiver.log.lock().unwrap().last_text.contains("RESOLVED"));
    });
}

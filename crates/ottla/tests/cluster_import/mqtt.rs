//! MQTT's sessions move from a single broker into a cluster, and there from each killed broker to the next.

use std::net::SocketAddr;

use ottla_testing_internal::{
    Signal, eventually,
    mqtt::{
        client::{Client, Hello, Message},
        device::{Device, TOPICS},
    },
};

use super::site::Site;
use crate::{
    cli::shell::Shell,
    http::{queues::client, web::Web},
};

const MQTT: [&str; 2] = ["--mqtt", "127.0.0.1:0"];

fn address(web: &Web) -> SocketAddr {
    web.broker.line("mqtt").unwrap().split(' ').next().unwrap().parse().unwrap()
}

fn remove_active(brokers: &mut Vec<Web>) -> Web {
    let find = || brokers.iter().position(|web| web.status("/readyz/mqtt") == 200);
    assert!(eventually(|| find().is_some()));
    let active = find().unwrap();
    brokers.remove(active)
}

/// Lets the device work, and kills the broker in the middle of it.
fn interrupt(device: &mut Device, web: &Web) {
    let mut packets = 0;
    let persist = |_: &Device| {
        packets += 1;
        if packets == 101 {
            web.broker.signal(Signal::KILL);
        }
        true
    };
    assert_eq!(device.run(address(web), u32::MAX, persist), Ok(false));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn sessions_and_retained_messages_survive_an_import_and_kills() {
    let site = Site::new();
    let single = Web::start(&MQTT);
    let mut device = Device::new(5, "n/#", 2);
    let connect = |web: &Web, id| Client::connect(address(web), &Hello::persistent(id));
    let mut lamp = connect(&single, "lamp");
    lamp.subscribe("lamp", 1);
    lamp.disconnect();
    connect(&single, "switch").publish(&Message::retained("lamp", "imported", 1));
    assert_eq!(device.run(address(&single), u32::MAX, |it| it.published < 20), Ok(false));
    single.broker.stop(Signal::TERM);
    site.run(&["cluster", "import", single.dir.path().join("ottla-data").to_str().unwrap()], 0);

    let mut brokers =
        Vec::from(["1", "2", "3"].map(|id| site.start_one(&[MQTT, ["--node-id", id]].concat())));
    for payload in ["first", "second"] {
        let active = remove_active(&mut brokers);
        connect(&active, "switch").publish(&Message::new("lamp", payload, 1));
        assert_eq!(brokers[0].status("/readyz/mqtt"), 503);
        assert_eq!(brokers[0].get("/api/v1/mqtt/retained")["items"][0]["payload"], "imported");
        client(&brokers[0], "mqtt sessions lamp");
        interrupt(&mut device, &active);
    }
    let last = remove_active(&mut brokers);
    let total = device.published + TOPICS;
    assert_eq!(device.run(address(&last), total, |_| true), Ok(true));
    connect(&last, "lamp").expect(&["imported", "first", "second"]);
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn the_doctor_finds_brokers_with_other_routes() {
    let site = Site::new();
    let start = |id, topic| site.start_one(&[MQTT, ["--node-id", id], ["--set", topic]].concat());
    let _brokers =
        [start("1", "mqtt.topic=old"), start("2", "mqtt.topic=old"), site.start_one(&["--node-id", "3"])];
    let other = start("4", "mqtt.topic=new");
    Shell::new(other.broker.addresses[0]).check(
        "ottla doctor -o json | grep -oE 'mixed-mqtt-routes|routes of 3 brokers|brokers 1-2|everything to [a-z]+'",
        "routes of 3 brokers\nmixed-mqtt-routes\neverything to new\nbrokers 1-2\neverything to old\n[exit [..]]",
    );
}

//! `ottla serve --mqtt`: its configuration, kills under load, and the memory of idle clients.

use std::{fs, net::SocketAddr, thread};

use ottla_storage::{Random, SeededRandom};
use rustix::process::Signal;

use super::{
    check_refused,
    client::{Client, Got, Hello, Message},
    device::{Device, TOPICS},
    end_offset,
    process::{Ottla, dir},
};

const MQTT: [&str; 2] = ["--mqtt", "127.0.0.1:0"];

pub(super) fn address(broker: &Ottla) -> SocketAddr {
    broker.line("mqtt").unwrap().split(' ').next().unwrap().parse().unwrap()
}

#[test]
fn the_routes_of_the_file_count_and_are_shown() {
    let dir = dir();
    let file = "\u{feff}[mqtt]\r\nlisten = [\"127.0.0.1:0\"]\r\n[[mqtt.route]]\r\nfilter = \"a/{x}\"\r\ntopic = \"t\"\r\nkey = \"{x}\"\r\n";
    fs::write(dir.path().join("first.toml"), file).unwrap();
    fs::write(dir.path().join("off.toml"), file.replace("listen", "# listen")).unwrap();
    assert!(
        Ottla::start(dir.path(), &["--config", "off.toml"]).stop_and_read().contains("because MQTT is off")
    );
    let shown = super::command(dir.path(), &["--config", "first.toml", "--show-config"]).output().unwrap();
    fs::write(dir.path().join("shown.toml"), shown.stdout).unwrap();
    let broker = Ottla::start(dir.path(), &["--config", "shown.toml"]);
    let mut client = Client::connect(address(&broker), &Hello::new("c"));
    ["a/1", "a/2", "b"].into_iter().for_each(|topic| client.publish(&Message::new(topic, "v", 1)));
    assert_eq!(["t", "mqtt"].map(|topic| end_offset(&mut broker.client(), topic)), [2, 1]);
}

#[test]
fn mistakes_in_the_configuration_are_named() {
    let dir = dir();
    for (file, texts) in [
        ("\n[[mqtt.route]]\nfilter = \"a\"", ["o.toml:2", "needs a filter and a topic"]),
        ("[[mqtt.route]]\nfilter = \"#/a\"\ntopic = \"t\"", ["o.toml:1", "invalid filter"]),
        ("[[mqtt.route]]\nfilter = \"a\"\ntopics = \"t\"", ["o.toml:3", "no \"topics\""]),
        ("[mqtt.route]\nfilter = \"a\"", ["o.toml:1", "[[mqtt.route]]"]),
        ("mqtt = true", ["o.toml:1", "mqtt.listen"]),
        ("mqtt.topic = \"a b\"", ["o.toml:1", "mqtt.topic"]),
    ] {
        fs::write(dir.path().join("o.toml"), file).unwrap();
        check_refused(dir.path(), &["--config", "o.toml"], 2, &texts);
    }
    for (given, text) in
        [("1884", "1883"), ("mqtts://127.0.0.1:0", "SSL://"), ("SSL://127.0.0.1:0", "ssl.keystore")]
    {
        check_refused(dir.path(), &["--listen", "127.0.0.1:0", "--mqtt", given], 2, &["--mqtt", text]);
    }
    let running = Ottla::start(dir.path(), &MQTT);
    assert_eq!(Client::dial(running.addresses[0], &Hello::new("c")).receive(), Got::Closed);
    let taken = address(&running).to_string();
    check_refused(dir.path(), &["--listen", "127.0.0.1:0", "--mqtt", &taken], 3, &[&taken, "--mqtt"]);
    // The log is complete only when the broker has stopped.
    running.stop(Signal::TERM);
    assert!(fs::read_to_string(dir.path().join("log")).unwrap().contains("the client speaks MQTT"));
}

/// Publishes until the broker is gone. Returns how many messages it has acknowledged.
fn flood(mut client: Client) -> i64 {
    let mut acknowledged = 0;
    loop {
        (1..=50).for_each(|id| client.send_message(&Message { id, ..Message::new("flood", [b'f'; 500], 1) }));
        for _ in 0..50 {
            let Got::Ack(_, _, 0) = client.receive() else { return acknowledged };
            acknowledged += 1;
        }
    }
}

/// `OTTLA_KILLS` makes it longer.
#[test]
fn kills_under_load_lose_nothing_and_repeat_nothing_with_qos_2() {
    let kills = std::env::var("OTTLA_KILLS").map_or(3, |kills| kills.parse().unwrap());
    for qos in [1, 2] {
        let dir = dir();
        let random = SeededRandom::new(qos.into());
        let mut device = Device::new(5, "n/#", qos);
        let mut flooded = 0;
        for _ in 0..kills {
            let broker = Ottla::start(dir.path(), &MQTT);
            let flooder = Client::connect(address(&broker), &Hello::new("flood"));
            let flooding = thread::spawn(move || flood(flooder));
            let mut packets_left = 20 + random.next_u64() % 200;
            let persist = |_: &Device| {
                packets_left = packets_left.wrapping_sub(1);
                if packets_left == 0 {
                    broker.signal(Signal::KILL);
                }
                true
            };
            assert_eq!(device.run(address(&broker), u32::MAX, persist), Ok(false));
            flooded += flooding.join().unwrap();
        }
        let broker = Ottla::start(dir.path(), &MQTT);
        let total = device.published + TOPICS;
        assert_eq!(device.run(address(&broker), total, |_| true), Ok(true));
        assert!(flooded > 0 && end_offset(&mut broker.client(), "mqtt") >= flooded + i64::from(total));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn an_idle_client_takes_at_most_4_kib() {
    let maximum = ottla_testing_internal::raise_file_limit();
    // With fewer clients, other memory would distort the average.
    let wanted = 5000;
    let count = maximum.map_or(wanted, |files| (files as usize * 7 / 16 - 150).min(wanted));
    let dir = dir();
    let broker = Ottla::start(dir.path(), &MQTT);
    let connect = |number: usize| {
        let hello = Hello { keep_alive: 600, ..Hello::new(&format!("device-{number}")) };
        let mut client = Client::connect(address(&broker), &hello);
        client.subscribe(&format!("devices/{number}/commands"), 1);
        client
    };
    let _first = connect(0);
    let before = broker.anonymous_bytes();
    let clients = Vec::from_iter((1..=count).map(connect));
    let each = (broker.anonymous_bytes() - before) / clients.len();
    println!("each of {count} clients takes {each} bytes");
    assert!(each <= 4 << 10, "{each}");
}

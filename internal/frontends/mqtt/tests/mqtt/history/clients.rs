//! The clients of a run. Devices publish numbers and subscribe to them. Two more sessions subscribe to everything: the visitor
//! connects now and then, and the sleeper only at the end.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use ottla_testing_internal::TestBroker;

use super::{
    Run,
    check::{History, Numbered},
};
use crate::{
    client::{Client, Got, Hello, PUBACK},
    device::Device,
    site::pause,
    support::records,
};

/// A device, and the broken promise that has stopped it.
type Worked = (Device, Option<String>);

/// A socket that counts as closed after a time-out.
struct Impatient(TcpStream);

impl Read for Impatient {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes).or(Ok(0))
    }
}

impl Write for Impatient {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Also tells whether the broker had the session.
pub fn try_connect(address: SocketAddr, hello: &Hello, patience_ms: u64) -> Option<(Client, bool)> {
    let stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_millis(patience_ms))).ok()?;
    let mut client = Client::greet(Impatient(stream), hello);
    let Got::ConnAck { has_session, code: 0, .. } = client.receive() else { return None };
    Some((client, has_session))
}

/// Creates all sessions.
pub fn subscribe(broker: &TestBroker) -> [Device; 3] {
    for id in ["visitor", "sleeper"] {
        let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent(id));
        client.subscribe("#", 1);
        client.disconnect();
    }
    let devices = [
        (5, "plants/p/machines/a", "plants/p/machines/a/#", 2, Some(25)),
        (4, "plants/p/machines/b", "plants/p/machines/b/#", 1, None),
        (5, "n", "$share/g/n/#", 2, None),
    ];
    devices.map(|(version, name, filter, qos, large_every)| {
        let mut device = Device::new(version, filter, qos);
        device.name = name;
        device.retains = true;
        device.large_every = large_every;
        assert_eq!(device.run(broker.mqtt_address(), 8, |_| true), Ok(true));
        device
    })
}

pub fn work(run: &Run, mut device: Device) -> Worked {
    while let Some(connection) = find_broker(run, &device.hello(), run.pick(&[2000, 10_000])) {
        let persist = |_: &Device| {
            pause(run.pick(&[0, 0, 0, 150]));
            run.goes_on() && run.below(100) > 0
        };
        if let Err(why) = device.run_on(connection, u32::MAX, persist) {
            return (device, Some(why));
        }
    }
    (device, None)
}

pub fn visit(run: &Run) -> Vec<Numbered> {
    let mut messages = Vec::new();
    while let Some((client, _)) = find_broker(run, &Hello::persistent("visitor"), 500) {
        messages.extend(take_all(client).take(run.below(80) as usize));
        pause(run.below(2000));
    }
    messages
}

/// Lets the devices complete their messages, so that all are acknowledged. Then reads everything.
pub fn finish(broker: &TestBroker, devices: [Worked; 3], history: &mut History) {
    let connect = |hello: &Hello| try_connect(broker.mqtt_address(), hello, 2000).unwrap();
    for (mut device, complaint) in devices {
        let complaint =
            complaint.or_else(|| match device.run_on(connect(&device.hello()), device.published, |_| true) {
                Ok(is_done) => (!is_done).then(|| "it waits in vain".into()),
                Err(why) => Some(why),
            });
        history.complaints.extend(complaint.map(|why| format!("{}: {why}", device.name)));
        history.devices.push(device);
    }
    history.visited.extend(take_all(connect(&Hello::persistent("visitor")).0));
    history.slept.extend(take_all(connect(&Hello::persistent("sleeper")).0));
    let (mut late, _) = connect(&Hello::new("late"));
    late.subscribe("#", 1);
    history.retained.extend(take_all(late));
    for record in ["machines", "mqtt"].into_iter().flat_map(|topic| records(broker, topic)) {
        let header = record.headers.into_iter().find(|(name, _)| name == "mqtt.topic");
        history.stored.push((header.map_or(record.key, |it| it.1), record.value.unwrap().parse().unwrap()));
    }
}

/// Tries random brokers until one accepts the client, or the run ends.
fn find_broker(run: &Run, hello: &Hello, patience_ms: u64) -> Option<(Client, bool)> {
    while run.goes_on() {
        pause(run.below(150));
        let address = run.pick(&run.addresses.lock().unwrap());
        if let Some(connection) = try_connect(address, hello, patience_ms) {
            return Some(connection);
        }
    }
    None
}

fn take_all(mut client: Client) -> impl Iterator<Item = Numbered> {
    std::iter::from_fn(move || {
        let Got::Publish(message) = client.receive() else { return None };
        client.ack(PUBACK, message.id);
        Some((message.topic.clone(), message.text().parse().unwrap()))
    })
}

//! The loads, and one round of each against one broker.

use std::time::{Duration, Instant};

use clap::ValueEnum;

use crate::broker::{Broker, Product, Storage};
use crate::clients::{self, IdleClients, Session};
use crate::generator::Generator;
use crate::report::grouped;
use crate::{Options, Result, system};

const WARM_UP: Duration = Duration::from_millis(200);
const SETTLE: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub enum Row {
    /// 1,000 publishers
    A,
    /// 16 publishers and one subscriber
    B,
    /// 1,000 subscribers
    C,
    /// Both brokers save every change
    D,
    /// Memory of idle clients
    E,
    /// CPU time at ten times the clients and subscriptions
    F,
    /// Ottla alone: all devices reconnect after a restart
    G,
    /// Ottla alone: 100,000 disconnected sessions
    H,
    /// Ottla alone: sessions that are 500,000 records behind
    I,
    /// Ottla alone: a million retained topics
    J,
}

impl Row {
    pub fn letter(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The lines of this row in the table that compares the brokers.
    pub fn cases(self, idle: usize) -> Vec<Case> {
        let base = Load {
            publishers: 16,
            in_flight: 20,
            subscribers: 1,
            qos: 1,
            filter: "#",
            absent: false,
            idle: 0,
        };
        let fan_out = Load { publishers: 1, subscribers: 1000, filter: "devices/0/data", ..base };
        // `#` would also match the messages that check the idle clients.
        let crowded = Load { filter: "devices/+/data", ..base };
        let rate = |name: &str, load, ratio| Case {
            name: name.into(),
            work: Work::Load(load),
            target: Target::Ratio(ratio),
        };
        match self {
            Self::A => {
                let load = Load { publishers: 1000, in_flight: 1, subscribers: 0, ..base };
                vec![rate("1,000 publishers, one in flight", load, 0.9)]
            }
            Self::B => vec![rate("16 publishers, 20 in flight, one `#` subscriber", base, 1.5)],
            Self::C => vec![
                rate("1 publisher to 1,000 subscribers with QoS 0", Load { qos: 0, ..fan_out }, 1.2),
                rate("1 publisher to 1,000 subscribers with QoS 1", fan_out, 1.2),
            ],
            Self::D => vec![rate("both saving every change", Load { absent: true, ..base }, 20.0)],
            Self::E => {
                vec![Case {
                    name: format!("memory of each of {} idle clients", grouped(idle)),
                    work: Work::Idle(idle),
                    target: Target::Kib(4.0),
                }]
            }
            Self::F => [(idle / 10, Target::Baseline), (idle, Target::Growth(1.2))]
                .map(|(idle, target)| Case {
                    name: format!("row b beside {} idle subscribers", grouped(idle)),
                    work: Work::Load(Load { idle, ..crowded }),
                    target,
                })
                .into(),
            Self::G | Self::H | Self::I | Self::J => Vec::new(),
        }
    }
}

pub struct Case {
    pub name: String,
    pub work: Work,
    pub target: Target,
}

#[derive(Clone, Copy)]
pub enum Work {
    Load(Load),
    /// The number of clients.
    Idle(usize),
}

#[derive(Clone, Copy)]
pub enum Target {
    /// Ottla's rate is at least this multiple of Mosquitto's.
    Ratio(f64),
    /// Ottla needs at most this memory for each client.
    Kib(f64),
    /// The next line is compared with this one.
    Baseline,
    /// Ottla's CPU time per message is at most this multiple of the line before.
    Growth(f64),
}

#[derive(Clone, Copy)]
pub struct Load {
    publishers: usize,
    in_flight: u64,
    subscribers: usize,
    /// The QoS of the subscriptions. Publishers always use QoS 1.
    qos: u8,
    filter: &'static str,
    /// The subscribers have persistent sessions, and return only after the measurement.
    absent: bool,
    idle: usize,
}

/// The outcome of a round. With idle clients alone, only `value` is set.
#[derive(Clone, Copy, Default)]
pub struct Sample {
    /// Messages per second, or KiB per client.
    pub value: f64,
    /// The broker's CPU time per message.
    pub cpu_micros: f64,
    /// The generator's share of one core.
    pub generator_share: f64,
}

impl Work {
    /// Runs one round against a new broker.
    pub fn measure(self, product: Product, options: &Options) -> Result<Sample> {
        let storage = match self {
            Self::Load(Load { absent: true, .. }) => Storage::Save,
            Self::Load(Load { subscribers: 0, .. }) => Storage::Count,
            _ => Storage::Forward,
        };
        let mut broker = Broker::start(product, storage, options)?;
        let outcome = match self {
            Self::Load(load) => traffic(&mut broker, load, options.seconds),
            Self::Idle(count) => memory(&broker, count),
        };
        outcome.map_err(|error| format!("{error}\n{}", broker.output()).into())
    }
}

fn traffic(broker: &mut Broker, load: Load, duration: Duration) -> Result<Sample> {
    let address = broker.address;
    let idle = IdleClients::connect(address, load.idle)?;
    let publishers = clients::connect(address, "publisher", load.publishers, Session::Clean)?;
    // With many subscribers, a long queue would take longer to deliver than the round itself.
    let lag_max = if load.subscribers > 1 { 40 } else { 1000 };
    let mut generator = Generator::new(publishers, load.in_flight, lag_max)?;

    let session = if load.absent { Session::Persistent } else { Session::Clean };
    let subscribers = clients::connect(address, "subscriber", load.subscribers, session)?;
    clients::subscribe(&subscribers, load.qos, |_| load.filter.into())?;
    if load.absent {
        // A warm-up would lengthen the queue that Mosquitto writes with each save.
        clients::disconnect(subscribers)?;
    } else {
        subscribers.into_iter().try_for_each(|socket| generator.add_subscriber(socket, load.qos))?;
        generator.run(WARM_UP)?;
    }

    let counts_deliveries = load.subscribers > 0 && !load.absent;
    let count =
        |generator: &Generator| if counts_deliveries { generator.delivered } else { generator.acknowledged };
    let own_time = || system::cpu_time(std::process::id());
    let before = count(&generator);
    let cpu = broker.cpu_time()?;
    let own = own_time()?;
    let start = Instant::now();
    generator.run(duration)?;
    let seconds = start.elapsed().as_secs_f64();
    let messages = (count(&generator) - before) as f64;
    let sample = Sample {
        value: messages / seconds,
        cpu_micros: (broker.cpu_time()? - cpu).as_secs_f64() * 1e6 / messages,
        generator_share: (own_time()? - own).as_secs_f64() / seconds,
    };

    broker.check_taken(generator.acknowledged)?;
    if load.absent {
        for socket in clients::connect(address, "subscriber", load.subscribers, Session::Resumed)? {
            generator.add_subscriber(socket, load.qos)?;
        }
        generator.run(Duration::ZERO)?;
    }
    idle.check(address)?;
    Ok(sample)
}

fn memory(broker: &Broker, count: usize) -> Result<Sample> {
    // The first client makes the broker load its code, which is no cost of a client.
    let first = clients::connect(broker.address, "first", 1, Session::Clean)?;
    clients::subscribe(&first, 1, |_| "first".into())?;
    std::thread::sleep(SETTLE);
    let before = broker.resident_kib()?;
    let idle = IdleClients::connect(broker.address, count)?;
    std::thread::sleep(SETTLE);
    let value = (broker.resident_kib()? - before) / count as f64;
    idle.check(broker.address)?;
    Ok(Sample { value, ..Sample::default() })
}

//! Three brokers on the simulated database and bucket.

use std::{mem, sync::Arc, thread, time::Duration};

use ottla_network::runtime::RuntimeThread;
use ottla_storage::{Endpoint, Node};
use ottla_storage_cluster::{JoinError, Options};
use ottla_storage_sim::{Faults, SimCluster, SimHost};
use ottla_testing_internal::{Setup, TestBroker, eventually};

use super::{
    clients,
    network::{HOST, Network, port},
    pause, start_log,
};
use crate::history::{
    connection::Target,
    events::{Event, History},
    run::{Dice, Run},
};

const BROKERS: usize = 3;
const FAULTS: usize = 4;
const OUTAGE_MS_MAX: usize = 5000;

struct Site<'a> {
    cluster: SimCluster,
    options: Options,
    network: Arc<Network>,
    dice: &'a Dice,
    /// Runs the storage of all brokers.
    thread: RuntimeThread,
}

struct Member {
    host: SimHost,
    broker: TestBroker,
}

pub fn run(seed: u64) {
    start_log();
    let dice = &Dice::new(seed);
    let history = History::default();
    let cluster = SimCluster::new(seed);
    let options = Options {
        upload_interval: Duration::from_millis(dice.pick(&[5, 30, 250])),
        inline_bytes_per_second: dice.pick(&[0, 2000, 1 << 20]),
        segment_bytes: dice.pick(&[5000, 50_000]),
        merge_objects: dice.pick(&[2, 8]),
        ..Options::new(Node::default())
    };
    let thread = RuntimeThread::start("cluster").unwrap();
    let site = Site { cluster, options, network: Network::new(BROKERS, dice), dice, thread };
    let mut members = Vec::from_iter((0..BROKERS).map(|number| site.join(number)));
    let addresses = |members: &[Member]| Vec::from_iter(members.iter().map(|it| it.broker.address()));
    let first = addresses(&members);
    clients::prepare(Target { cluster: &first, ..Target::new(first[0]) });

    site.cluster.set_faults(Faults {
        latency: Duration::from_millis(dice.pick(&[1, 5, 30])),
        lateness: Duration::from_secs(3),
        database: dice.pick(&[0.0, 0.002, 0.01]),
        bucket: dice.pick(&[0.0, 0.02, 0.1]),
        damage: dice.pick(&[0.0, 0.05]),
    });
    clients::load(&site.network, &history, dice, || {
        for _ in 0..Run::sample_or_full(1, FAULTS) {
            pause(dice, 2000);
            site.inject_fault(&mut members);
            history.record(Event::Crashed { may_lose: false });
        }
        site.cluster.set_faults(Faults::default());
        pause(dice, 2000);
    });
    let is_whole = |member: &Member| {
        member.broker.broker().ownership().is_in_touch()
            && member.broker.broker().ownership().view().nodes.len() == BROKERS
    };
    assert!(eventually(|| members.iter().all(is_whole)), "the brokers do not form one cluster again");
    let last = addresses(&members);
    clients::check("cluster", seed, Target { cluster: &last, ..Target::new(last[0]) }, history);
    assert_eq!(site.thread.handle().block_on(site.cluster.check()).unwrap().problems, [].into());
    members.iter().for_each(|member| assert_eq!(member.host.stop_reason(), None));
}

impl Site<'_> {
    /// Starts a broker, as often as that takes.
    fn join(&self, number: usize) -> Member {
        let endpoints =
            vec![Endpoint { listener: "PLAINTEXT".into(), host: HOST.into(), port: port(number) }];
        let options =
            Options { node: Node { id: number as i32, zone: None, endpoints }, ..self.options.clone() };
        let settings = [&*format!("node.id={number}"), clients::KEEP_RECORDS];
        let runtime = self.thread.handle();
        loop {
            let host = runtime.block_on(async { self.cluster.host() });
            let setup = Setup {
                settings: &settings,
                clock: Arc::new(host.clone()),
                seed: self.dice.seed(),
                ..Setup::default()
            };
            match runtime.block_on(host.open(options.clone())) {
                Ok(storage) => {
                    if let Ok(broker) = TestBroker::try_over(Box::new(storage), &setup) {
                        self.network.route(number, Some(broker.address()));
                        return Member { host, broker };
                    }
                }
                Err(JoinError::Database(_) | JoinError::Bucket(_)) => {}
                Err(error) => panic!("{error}"),
            }
            host.kill();
            pause(self.dice, 300);
        }
    }

    fn inject_fault(&self, members: &mut Vec<Member>) {
        let number = self.dice.below(BROKERS);
        let host = members[number].host.clone();
        let during_outage = |set: fn(&SimHost, bool)| {
            set(&host, true);
            pause(self.dice, OUTAGE_MS_MAX);
            set(&host, false);
        };
        let fault = self.dice.below(7);
        tracing::info!("fault {fault} of broker {number}");
        match fault {
            0 | 1 => {
                let member = members.remove(number);
                assert_eq!(host.stop_reason(), None);
                if fault == 0 {
                    drop(member);
                } else {
                    // A killed broker cannot shut down. Its threads stay, but reach neither clients nor storage.
                    mem::forget(member);
                }
                self.network.route(number, None);
                host.kill();
                pause(self.dice, OUTAGE_MS_MAX);
                members.insert(number, self.join(number));
            }
            2 => during_outage(SimHost::set_frozen),
            3 => during_outage(|host, is_out| host.set_reaches_database(!is_out)),
            4 => during_outage(|host, is_out| host.set_reaches_bucket(!is_out)),
            5 => self.cluster.fail_over(),
            _ => {
                // A former primary returns, which lacks the commits of some seconds. A broker asks its servers in turn.
                let former_primary = self.cluster.with_database(self.cluster.backup());
                thread::park_timeout(Duration::from_secs(5));
                host.set_other_server(Some(former_primary));
                for _ in 0..2 {
                    self.cluster.fail_over();
                    pause(self.dice, 2000);
                }
            }
        }
    }
}

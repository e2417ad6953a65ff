//! Three brokers of Apache Kafka, started by `compat/kafka/start.sh`. `OTTLA_KAFKA_LIBS` names the directory of its jars.

use std::{
    env, fs,
    net::{SocketAddr, TcpStream},
    process::Command,
};

use super::server::{ServerProcess, free_address};
use crate::Signal;

const START: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/kafka/start.sh");

/// The brokers 1, 2 and 3. Broker 1 is also the only controller. A broker may need a moment after its start before it answers.
#[derive(Debug)]
pub struct KafkaCluster {
    brokers: [ServerProcess; 3],
    controller: SocketAddr,
    replacements: u32,
}

impl KafkaCluster {
    pub fn start() -> Self {
        let brokers = [(); 3].map(|()| ServerProcess::new("kafka", Signal::KILL));
        let mut cluster = Self { brokers, controller: free_address(), replacements: 0 };
        (1..=3).for_each(|id| cluster.start_again(id));
        cluster
    }

    pub fn addresses(&self) -> [String; 3] {
        self.brokers.each_ref().map(|broker| broker.address.to_string())
    }

    pub fn kill(&mut self, id: i32) {
        self.broker(id).end(Signal::KILL);
    }

    pub fn signal(&mut self, id: i32, signal: Signal) {
        self.broker(id).signal(signal);
    }

    /// Starts a broker with the data that it has left.
    pub fn start_again(&mut self, id: i32) {
        let controller = self.controller;
        let cluster_id = format!("ottlaTestCluster{:05}A", self.replacements);
        let broker = self.broker(id);
        let address = broker.address;
        let mut command = Command::new(START);
        command.arg(broker.path().join("kafka")).arg(address.port().to_string());
        command.args([format!("node.id={id}"), format!("controller.quorum.bootstrap.servers={controller}")]);
        if id == 1 {
            command.arg(format!("listeners=PLAINTEXT://{address},CONTROLLER://{controller}"));
        } else {
            command.arg("process.roles=broker").arg(format!("listeners=PLAINTEXT://{address}"));
        }
        command.args([
            "auto.create.topics.enable=false",
            "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1",
            "log.cleaner.dedupe.buffer.size=4000000",
        ]);
        command.env("LIBS", env::var_os("OTTLA_KAFKA_LIBS").expect("OTTLA_KAFKA_LIBS names Kafka's jars"));
        command.envs([("STAY", "1"), ("HEAP", "300m"), ("CLUSTER_ID", &cluster_id)]);
        command.env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1 -XX:-UsePerfData");
        broker.start(&mut command, |_| TcpStream::connect(address).is_ok());
    }

    /// Starts an empty cluster with another id at the same addresses.
    pub fn replace(&mut self) {
        for id in 1..=3 {
            self.kill(id);
            fs::remove_dir_all(self.broker(id).path().join("kafka")).expect("the broker has a directory");
        }
        self.replacements += 1;
        (1..=3).for_each(|id| self.start_again(id));
    }

    fn broker(&mut self, id: i32) -> &mut ServerProcess {
        &mut self.brokers[id as usize - 1]
    }
}

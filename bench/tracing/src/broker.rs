//! A broker in a separate process.

use std::{net::TcpStream, path::Path, thread, time::Duration};

use ottla_bench_harness::launcher::{Launched, free_port, ottla_command};
use ottla_client::{Kafka, admin::NewTopic, block_on};

use crate::Outcome;

/// The topic for the events.
pub const TOPIC: &str = "logs";

/// A running broker. Dropping it kills the process.
pub struct Broker {
    address: String,
    process: Launched,
}

impl Broker {
    /// Starts a broker with its data and log in `dir`, and creates the topic.
    pub fn start(ottla: &Path, dir: &Path) -> Outcome<Self> {
        let address = free_port()?.to_string();
        let process = Launched::start(ottla_command(ottla, dir, &address), dir.join("log"))?;
        let broker = Self { address, process };
        broker.wait_for_listener()?;
        let admin = Kafka::builder([broker.address.as_str()]).build()?.admin();
        for (_, made) in block_on(admin.create_topics([NewTopic::new(TOPIC).partitions(4)]))? {
            made?;
        }
        Ok(broker)
    }

    /// The address on which it listens.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Starts the broker again with the same data.
    pub fn start_again(&mut self) -> Outcome<()> {
        self.process.start_again()?;
        self.wait_for_listener()
    }

    /// Kills the broker.
    pub fn kill(&mut self) -> Outcome<()> {
        Ok(self.process.kill()?)
    }

    fn wait_for_listener(&self) -> Outcome<()> {
        for _ in 0..1000 {
            if TcpStream::connect(&self.address).is_ok() {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(10));
        }
        Err(format!("the broker does not listen on {}", self.address).into())
    }
}

//! The brokers that the clients are measured with.

use std::{net::SocketAddr, path::Path, time::Duration};

use ottla_bench_harness::{
    broker::{self, Broker, Installed, Prepared},
    failure::{Doing, Result},
};

use crate::{child::Role, load::Readable, wire::Connection};

const SINK_TIMEOUT: Duration = Duration::from_secs(30);

/// The type of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The broker that only acknowledges.
    Sink,
    /// Ottla.
    Ottla,
    /// Apache Kafka.
    Kafka,
}

impl Kind {
    /// The name.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Sink => "sink",
            Kind::Ottla => "ottla",
            Kind::Kafka => "kafka",
        }
    }

    /// The name in the table.
    pub fn title(self) -> &'static str {
        match self {
            Kind::Sink => "a broker that only acknowledges",
            Kind::Ottla => "Ottla",
            Kind::Kafka => "Apache Kafka 4.4.0 (reported only)",
        }
    }

    /// The type with this name.
    pub fn parse(name: &str) -> Option<Kind> {
        [Kind::Sink, Kind::Ottla, Kind::Kafka].into_iter().find(|kind| kind.name() == name)
    }
}

/// A running broker. Dropping it stops it.
pub enum Host {
    /// The broker that only acknowledges.
    Sink {
        /// Its process.
        role: Role,
        /// The address on which it listens.
        addr: SocketAddr,
    },
    /// Ottla or Apache Kafka.
    Real {
        /// Its process.
        broker: Box<Broker>,
        /// A connection for the runner itself.
        connection: Connection,
    },
}

/// The counters of the sink. Other brokers have none.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    /// The number of Produce requests.
    pub requests: u64,
    /// The number of batches in them.
    pub batches: u64,
    /// The number of records in the batches.
    pub records: u64,
}

impl Host {
    /// Starts a broker on an empty directory.
    pub fn start(kind: Kind, installed: &Installed, dir: &Path) -> Result<Host> {
        let real = match kind {
            Kind::Sink => {
                let role = Role::start("the sink", &["sink".to_owned()])?;
                let addr = role.line(SINK_TIMEOUT)?.parse().doing("read the sink's address")?;
                return Ok(Host::Sink { role, addr });
            }
            Kind::Ottla => broker::Kind::Ottla,
            Kind::Kafka => broker::Kind::Kafka,
        };
        let mut broker = Prepared::new(installed, real, dir)?.start()?;
        let connection = Connection::open(broker.addr(), || broker.check_alive())?;
        Ok(Host::Real { broker: Box::new(broker), connection })
    }

    /// The address on which it listens.
    pub fn bootstrap(&self) -> String {
        match self {
            Host::Sink { addr, .. } => addr.to_string(),
            Host::Real { broker, .. } => broker.addr().to_string(),
        }
    }

    /// Creates a topic.
    pub fn create_topic(&mut self, name: &str) -> Result<()> {
        match self {
            Host::Sink { role, .. } => role.ask(&format!("create {name}"), SINK_TIMEOUT).map(drop),
            Host::Real { connection, .. } => connection.create_topic(name),
        }
    }

    /// Creates a topic with at least this many records to read.
    pub fn create_readable(&mut self, name: &str, records: u64, value_bytes: usize) -> Result<()> {
        match self {
            Host::Sink { role, .. } => {
                role.ask(&format!("fill {name} {records} {value_bytes}"), SINK_TIMEOUT).map(drop)
            }
            Host::Real { connection, .. } => {
                connection.create_topic(name)?;
                connection.fill(name, &Readable::new(records, value_bytes)?)
            }
        }
    }

    /// Deletes a topic, so that data does not accumulate.
    pub fn delete_topic(&mut self, name: &str) -> Result<()> {
        match self {
            Host::Sink { .. } => Ok(()),
            Host::Real { connection, .. } => connection.delete_topic(name),
        }
    }

    /// The counters since the start.
    pub fn counts(&mut self) -> Result<Option<Counts>> {
        let Host::Sink { role, .. } = self else { return Ok(None) };
        let answer = role.ask("stats", SINK_TIMEOUT)?;
        let count =
            |name: &str| answer[name].as_u64().ok_or_else(|| format!("the sink does not count {name}"));
        Ok(Some(Counts {
            requests: count("requests")?,
            batches: count("batches")?,
            records: count("records")?,
        }))
    }

    /// Fails if the broker has ended by itself.
    pub fn check_alive(&mut self) -> Result<()> {
        match self {
            Host::Sink { .. } => self.counts().map(drop),
            Host::Real { broker, .. } => broker.check_alive(),
        }
    }
}

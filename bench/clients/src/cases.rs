//! The cases: the work, the clients, and the requirements for ottla-client.

use crate::{clients::Client, programs::Program};

/// A case.
#[derive(Debug)]
pub struct Case {
    /// The id on the command line.
    pub id: &'static str,
    /// The description in the table.
    pub title: &'static str,
    /// The program to run.
    pub program: Program,
    /// The number of records.
    pub records: u64,
    /// The number of records with `--quick`.
    pub quick_records: u64,
    /// The size of each value in bytes.
    pub value_bytes: usize,
    /// The clients to measure.
    pub clients: &'static [Client],
    /// The requirements.
    pub wanted: &'static [Wanted],
}

/// A requirement: a figure of ottla-client is at most this many times that of another client.
#[derive(Debug)]
pub struct Wanted {
    /// The figure.
    pub figure: Figure,
    /// ottla-client, with one of its interfaces.
    pub ottla: Client,
    /// The other client.
    pub other: Client,
    /// The maximum ratio.
    pub at_most: f64,
}

/// A figure to compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Figure {
    /// The CPU time of the client's process per record.
    Cpu,
    /// The median latency.
    P50,
    /// The time from creating a member to its first record.
    FirstRecord,
    /// The longest pause of a partition during a rebalance.
    Pause,
}

const SENDERS: &[Client] = &[Client::Ottla, Client::RdkafkaFuture, Client::RdkafkaBase, Client::Krafka];
const READERS: &[Client] = &[
    Client::Ottla,
    Client::OttlaBatch,
    Client::RdkafkaStream,
    Client::RdkafkaPoll,
    Client::Krafka,
    Client::KrafkaBatch,
];
const MEMBERS: &[Client] = &[Client::Ottla, Client::RdkafkaStream];
const SEND: &[Wanted] = &[
    wanted(Figure::Cpu, Client::Ottla, Client::RdkafkaFuture, 0.5),
    wanted(Figure::Cpu, Client::Ottla, Client::RdkafkaBase, 1.4),
];
const READ: &[Wanted] = &[
    wanted(Figure::Cpu, Client::OttlaBatch, Client::RdkafkaStream, 0.5),
    wanted(Figure::Cpu, Client::Ottla, Client::RdkafkaStream, 0.8),
];

/// All cases, in the order of the table.
pub const ALL: &[Case] = &[
    Case {
        id: "send-100",
        title: "3,000,000 records of 100 B are sent, and the result of each is read",
        program: Program::Produce,
        records: 3_000_000,
        quick_records: 200_000,
        value_bytes: 100,
        clients: SENDERS,
        wanted: SEND,
    },
    Case {
        id: "send-1k",
        title: "400,000 records of 1 KiB are sent, and the result of each is read",
        program: Program::Produce,
        records: 400_000,
        quick_records: 40_000,
        value_bytes: 1024,
        clients: SENDERS,
        wanted: SEND,
    },
    Case {
        id: "one",
        title: "20,000 records of 100 B, one at a time, without linger",
        program: Program::One,
        records: 20_000,
        quick_records: 2_000,
        value_bytes: 100,
        clients: &[Client::Ottla, Client::RdkafkaFuture, Client::Krafka],
        wanted: &[wanted(Figure::P50, Client::Ottla, Client::RdkafkaFuture, 1.0)],
    },
    Case {
        id: "read-100",
        title: "3,000,000 records of 100 B are read, key and value",
        program: Program::Consume,
        records: 3_000_000,
        quick_records: 200_000,
        value_bytes: 100,
        clients: READERS,
        wanted: READ,
    },
    Case {
        id: "read-1k",
        title: "400,000 records of 1 KiB are read, key and value",
        program: Program::Consume,
        records: 400_000,
        quick_records: 40_000,
        value_bytes: 1024,
        clients: READERS,
        wanted: READ,
    },
    Case {
        id: "group-100",
        title: "2,000,000 records of 100 B are read through a group",
        program: Program::Group,
        records: 2_000_000,
        quick_records: 200_000,
        value_bytes: 100,
        clients: MEMBERS,
        wanted: &[wanted(Figure::Cpu, Client::Ottla, Client::RdkafkaStream, 0.5)],
    },
    Case {
        id: "group-1k",
        title: "400,000 records of 1 KiB are read through a group",
        program: Program::Group,
        records: 400_000,
        quick_records: 40_000,
        value_bytes: 1024,
        clients: MEMBERS,
        wanted: &[wanted(Figure::Cpu, Client::Ottla, Client::RdkafkaStream, 0.5)],
    },
    Case {
        id: "join",
        title: "A new client joins a new group, and reads its first record",
        program: Program::Join,
        records: 1,
        quick_records: 1,
        value_bytes: 100,
        clients: MEMBERS,
        wanted: &[wanted(Figure::FirstRecord, Client::Ottla, Client::RdkafkaStream, 1.0)],
    },
    Case {
        id: "rebalance",
        title: "A cooperative group grows from one member to four",
        program: Program::Rebalance,
        records: 0,
        quick_records: 0,
        value_bytes: 100,
        clients: MEMBERS,
        wanted: &[wanted(Figure::Pause, Client::Ottla, Client::RdkafkaStream, 1.0)],
    },
];

const fn wanted(figure: Figure, ottla: Client, other: Client, at_most: f64) -> Wanted {
    Wanted { figure, ottla, other, at_most }
}

impl Case {
    /// The figure that the requirements compare.
    pub fn figure(&self) -> Figure {
        self.wanted[0].figure
    }

    /// The number of records.
    pub fn records(&self, quick: bool) -> u64 {
        if quick { self.quick_records } else { self.records }
    }
}

impl Figure {
    /// The name in the raw figures.
    pub fn name(self) -> &'static str {
        match self {
            Figure::Cpu => "cpu_us_per_record",
            Figure::P50 => "p50_us",
            Figure::FirstRecord => "first_record_ms",
            Figure::Pause => "pause_ms",
        }
    }

    /// The name in the table of ratios.
    pub fn title(self) -> &'static str {
        match self {
            Figure::Cpu => "CPU",
            Figure::P50 => "p50",
            Figure::FirstRecord => "first record",
            Figure::Pause => "pause",
        }
    }
}

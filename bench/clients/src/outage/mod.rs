//! The outage program. It measures the memory, tasks and log of a client while no broker responds, and checks
//! the outcomes that the client reports.
//!
//! This file has the steps of a run. The brokers are in `cluster.rs`, the work of the client's process in
//! `client.rs`, the check of the outcomes in `judge.rs`, and the plot in `svg.rs`. Brokers and client run in
//! separate processes.

pub mod client;
pub mod cluster;
mod judge;
mod runs;
mod svg;

use std::{
    fs::{self, File},
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use ottla_bench_harness::failure::{Doing, Failure, Result};
use serde_json::Value;

pub use self::judge::Fate;
use self::runs::{Run, Sample, TABLE_HEAD};
use crate::{child::Role, clients::Client};

/// The size of each value in bytes.
pub const VALUE_BYTES: usize = 10 << 10;
/// The topic for all records.
pub const TOPIC: &str = "outage";
/// The number of nodes in the cluster.
pub const NODES: u16 = 3;
/// How long a client may try to deliver a record.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

const HEALTHY_SECONDS: u64 = 10;
const BACK_SECONDS: u64 = 60;
/// How much longer than its delivery timeout a client may take to report its last results.
const GRACE: Duration = Duration::from_secs(40);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// How the brokers become unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// Connections are reset and new ones refused, as after the end of a process.
    Kill,
    /// SIGSTOP, and later SIGCONT. The operating system still accepts connections and data.
    Stop,
    /// The proxies drop all data, like a broken network.
    Swallow,
}

/// The options of the outage program.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// The clients, which run one after the other.
    pub clients: Vec<Client>,
    /// The ways in which the brokers become unavailable, one after the other.
    pub ways: Vec<Way>,
    /// The length of a run.
    pub seconds: u64,
    /// The number of records offered per second, twice as many as the brokers accept.
    pub rate: u64,
    /// The file for measurements and outcomes.
    pub json: PathBuf,
    /// The file for the plot.
    pub svg: PathBuf,
}

impl Way {
    /// All ways, in the order of the plot.
    pub const ALL: [Way; 3] = [Way::Kill, Way::Stop, Way::Swallow];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Way::Kill => "kill",
            Way::Stop => "stop",
            Way::Swallow => "swallow",
        }
    }

    /// The way with this name.
    pub fn parse(name: &str) -> Option<Way> {
        Way::ALL.into_iter().find(|way| way.name() == name)
    }

    fn begin(self, cluster: &mut Role) -> Result<()> {
        match self {
            Way::Kill => cluster.ask("kill", ANSWER_TIMEOUT).map(drop),
            Way::Stop => cluster.signal(libc::SIGSTOP),
            Way::Swallow => cluster.ask("swallow", ANSWER_TIMEOUT).map(drop),
        }
    }

    fn end(self, cluster: &mut Role) -> Result<()> {
        match self {
            Way::Kill => cluster.ask("revive", ANSWER_TIMEOUT).map(drop),
            Way::Stop => cluster.signal(libc::SIGCONT),
            Way::Swallow => cluster.ask("pass", ANSWER_TIMEOUT).map(drop),
        }
    }
}

/// The clients that the program supports.
pub fn clients() -> Vec<Client> {
    [Client::Ottla, Client::RdkafkaFuture, Client::Krafka].into_iter().filter(|it| it.is_built()).collect()
}

/// The start and the end of the outage, in seconds since the start of the run.
fn outage(seconds: u64) -> (u64, u64) {
    (HEALTHY_SECONDS.min(seconds / 8), seconds - BACK_SECONDS.min(seconds / 4))
}

/// Runs each client with each kind of outage. Returns `true` if all outcomes were correct.
pub fn run(options: &Options, interrupted: &AtomicBool) -> Result<bool> {
    for path in [&options.json, &options.svg] {
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).doing(format_args!("create {}", parent.display()))?;
        }
    }
    let mut runs = runs::earlier(options)?;
    let mut right = true;
    println!("{TABLE_HEAD}");
    runs.iter().for_each(|run| println!("{}", run.row()));
    for &way in &options.ways {
        for &client in &options.clients {
            eprintln!("{}, outage by {}, {} s", client.name(), way.name(), options.seconds);
            let run = run_one(options, client, way, interrupted)?;
            println!("{}", run.row());
            for wrong in run.judgement["wrong_ones"].as_array().into_iter().flatten() {
                eprintln!("WRONG: {wrong}");
            }
            right &= run.is_right();
            runs.push(run);
            runs::write(options, &runs)?;
            draw(options, &runs)?;
        }
    }
    draw(options, &runs)?;
    Ok(right)
}

fn draw(options: &Options, runs: &[Run]) -> Result<()> {
    let plot = svg::plot(runs, outage(options.seconds), options.seconds);
    fs::write(&options.svg, plot).doing(format_args!("write {}", options.svg.display()))
}

fn run_one(options: &Options, client: Client, way: Way, interrupted: &AtomicBool) -> Result<Run> {
    let beside =
        |ending: &str| options.json.with_extension(format!("{}.{}.{ending}", client.name(), way.name()));
    let (fates, log) = (beside("fates"), beside("log"));
    let node_bytes_per_s = options.rate * VALUE_BYTES as u64 / 2 / u64::from(NODES);
    let mut cluster =
        Role::start("the cluster", &["outage-cluster".to_owned(), node_bytes_per_s.to_string()], None)?;
    let bootstrap = cluster.line(ANSWER_TIMEOUT)?;
    let args = [
        "outage-client",
        client.name(),
        &bootstrap,
        &options.seconds.to_string(),
        &options.rate.to_string(),
        &fates.to_string_lossy(),
    ];
    let log_file = File::create(&log).doing(format_args!("create {}", log.display()))?;
    let role = Role::start(client.name(), &args.map(str::to_owned), Some(log_file))?;
    role.line(ANSWER_TIMEOUT).doing(format_args!("see {}", log.display()))?;

    let started = Instant::now();
    let (gone_at, back_at) = outage(options.seconds);
    let deadline = Duration::from_secs(options.seconds) + DELIVERY_TIMEOUT + GRACE;
    let (mut gone, mut back) = (false, false);
    let mut back_ms = 0;
    let mut samples: Vec<Sample> = Vec::new();
    let mut told = Value::Null;
    loop {
        thread::sleep((SAMPLE_INTERVAL * samples.len() as u32).saturating_sub(started.elapsed()));
        let elapsed = started.elapsed();
        if interrupted.load(Ordering::Relaxed) {
            return Err(Failure::Interrupted);
        }
        if !gone && elapsed.as_secs() >= gone_at {
            gone = true;
            way.begin(&mut cluster)?;
        }
        if !back && elapsed.as_secs() >= back_at {
            back = true;
            way.end(&mut cluster)?;
            back_ms = started.elapsed().as_millis() as u64;
        }
        for line in role.lines_so_far() {
            told = serde_json::from_str(&line).doing("read the client's report")?;
        }
        if told["done"] == true {
            break;
        }
        if elapsed >= deadline {
            return Err(format!(
                "{} has not reported all outcomes {} s after the last record",
                client.name(),
                (DELIVERY_TIMEOUT + GRACE).as_secs()
            )
            .into());
        }
        samples.push(
            Sample::take(role.pid(), elapsed.as_secs_f64(), &log, &told)
                .doing(format_args!("see {}", log.display()))?,
        );
    }
    let mut judgement = cluster.ask(&format!("judge {back_ms} {}", fates.display()), ANSWER_TIMEOUT)?;
    let count = |name: &str| told[name].as_u64().unwrap_or_default();
    judgement["unanswered"] = (count("accepted") - count("answered")).into();
    judgement["accepted"] = told["accepted"].clone();
    judgement["refused"] = told["refused"].clone();
    Ok(Run { client, way, samples, judgement })
}

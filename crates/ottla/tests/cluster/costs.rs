//! Measures the cost of a load: CPU time compared with a single broker, memory, statements and rows.
//!
//! `OTTLA_CLUSTER_MEGABYTES` sets the size of the load.

use std::{
    collections::VecDeque,
    env, fs,
    io::{BufRead, BufReader},
    net::SocketAddr,
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use ottla_protocol::{
    ErrorCode,
    messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
};
use ottla_records::{BatchBuilder, NewRecord};
use ottla_testing::Direction;
use ottla_testing_internal::{TestClient, eventually};

use super::deployment::{Deployment, ottla};

/// Each has one partition.
const CONNECTIONS: i32 = 8;
const IN_FLIGHT: usize = 5;
const BUDGET_MIB: u64 = 256;

/// Writes batches of 1 MB to the topic `load`.
fn produce(address: SocketAddr, megabytes: usize) {
    let mut batch = BatchBuilder::new();
    (0..990)
        .for_each(|_| batch.push(&NewRecord { value: Some(&[b'v'; 1000]), ..NewRecord::default() }).unwrap());
    let records = &batch.build().unwrap();
    thread::scope(|scope| {
        for index in 0..CONNECTIONS {
            scope.spawn(move || {
                let partition_data = vec![PartitionProduceData {
                    index,
                    records: records.clone().into(),
                    ..Default::default()
                }];
                let topic_data =
                    vec![TopicProduceData { name: "load".into(), partition_data, ..Default::default() }];
                let request =
                    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
                let mut client = TestClient::connect(address);
                let mut sent = VecDeque::new();
                for left in (0..megabytes / CONNECTIONS as usize).rev() {
                    sent.push_back(client.send(9, &request));
                    while sent.len() >= IN_FLIGHT || (left == 0 && !sent.is_empty()) {
                        let response = client.receive(sent.pop_front().unwrap());
                        assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
                    }
                }
            });
        }
    });
}

/// The processor time of a process, in milliseconds. Linux counts hundredths of a second.
fn cpu_ms(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit_once(')')
        .unwrap()
        .1
        .split_whitespace()
        .skip(11)
        .take(2)
        .map(|it| 10.0 * it.parse::<f64>().unwrap())
        .sum()
}

fn peak_mib(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    status.split("VmHWM:").nth(1).unwrap().split_whitespace().next().unwrap().parse::<u64>().unwrap() / 1024
}

/// The processor time of a broker with a data directory for the same load.
fn single_cpu_ms(megabytes: usize) -> f64 {
    let data = tempfile::tempdir().unwrap();
    let mut command = ottla(&["serve", "--listen=127.0.0.1:0", "--set=http.listen=off", "--data"]);
    let mut broker = command.arg(data.path()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(broker.stdout.take().unwrap()).lines().map(Result::unwrap);
    let address = lines.find_map(|line| Some(line.trim().strip_prefix("listening on ")?.to_owned())).unwrap();
    ottla(&["topic", "create", "load", "--partitions", &CONNECTIONS.to_string(), "-b", &address])
        .output()
        .unwrap();
    let before = cpu_ms(broker.id());
    let produced = thread::spawn(move || produce(address.parse().unwrap(), megabytes)).join();
    let used = cpu_ms(broker.id()) - before;
    broker.kill().and_then(|()| broker.wait()).unwrap();
    produced.map(|()| used).unwrap()
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_broker_keeps_its_budget_and_writes_few_rows() {
    let megabytes: usize = env::var("OTTLA_CLUSTER_MEGABYTES").map_or(320, |it| it.parse().unwrap());
    let deployment = Deployment::start_with(1, "256MiB");
    let broker = &deployment.brokers[0];
    let number = |sql: &str| deployment.sql(sql).trim().parse::<f64>().unwrap();
    deployment.ask(0, &format!("topic create load --partitions {CONNECTIONS}"));
    broker.to_s3.delay(Direction::ToClient, Duration::from_millis(100));
    let began = Instant::now();
    let before = cpu_ms(broker.pid());
    produce(broker.address, megabytes);
    let seconds = began.elapsed().as_secs_f64();
    let until_acknowledged = cpu_ms(broker.pid()) - before;
    // A segment has 33 of these batches.
    let segments = (megabytes / CONNECTIONS as usize - 1) / 33 * CONNECTIONS as usize;
    assert!(
        eventually(|| number("SELECT count(*) FROM ottla.segment") >= segments as f64),
        "the segments are cut"
    );
    let cluster = cpu_ms(broker.pid()) - before;
    let peak = peak_mib(broker.pid());
    let commits = number("SELECT sum(commits) FROM ottla.commit_count");
    let rows = number("SELECT count(*) FROM ottla.segment");

    let single = single_cpu_ms(megabytes);
    let gigabytes = megabytes as f64 / 1000.0;
    println!("{:.0} MB/s; peak memory {peak} MiB", megabytes as f64 / seconds);
    println!(
        "{:.1} acknowledging statements a second; {:.1} segment rows per GB",
        commits / seconds,
        rows / gigabytes
    );
    println!(
        "CPU per GB: {:.0} ms until acknowledged, {:.0} ms with merging, {:.0} ms alone: {:.2}x",
        until_acknowledged / gigabytes,
        cluster / gigabytes,
        single / gigabytes,
        cluster / single
    );
    assert!(peak < BUDGET_MIB && commits / seconds <= 100.0);
    assert_eq!(rows, segments as f64);
}

//! Things that come and go. The broker grows if it keeps anything of them.

use std::{rc::Rc, time::Duration};

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use ottla_client::{
    ErrorKind, Kafka, Record,
    admin::{NewTopic, OffsetSpec},
    consumer::StartAt,
};
use ottla_testing_internal::PATIENCE;
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::{http, load::Load};

const SECOND: Duration = Duration::from_secs(1);
/// An ApiVersions request of version 0, with its length.
const API_VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0];
const PATHS: [&str; 19] = [
    "/healthz",
    "/readyz",
    "/api/v1/topics",
    "/api/v1/topics/zstd/records?limit=5",
    "/api/v1/topics/compacted/records?key=absent",
    "/api/v1/topics/compacted/last?key=7",
    "/api/v1/topics/posted/analysis",
    "/api/v1/topics/validated/records?limit=5",
    "/api/v1/waiting-records",
    "/api/v1/mqtt/sessions",
    "/api/v1/mqtt/retained",
    "/api/v1/groups",
    "/api/v1/groups/jobs/dead-letters",
    "/api/v1/groups/classic/offsets",
    "/api/v1/connections",
    "/api/v1/memory",
    "/api/v1/history",
    "/api/v1/findings",
    "/api/v1/settings",
];

/// Creates, uses and deletes topics, each with a new name and a new client.
pub async fn topics(load: Rc<Load>, mut random: Rng) -> Result<()> {
    loop {
        sleep(load.scaled(SECOND)).await;
        if load.is_paused.get() {
            continue;
        }
        let client = load.client()?;
        let name = format!("brief-{:x}", random.u64(..));
        load.has_extra_topic.set(true);
        let is_used =
            load.attempt("topics created", use_topic(&client, &name, random.i32(1..=8))).await.is_some();
        if is_used && random.u8(..10) == 0 {
            load.attempt("topics emptied by retention", await_expiry(&client, &name)).await;
        }
        load.insist("topics deleted", async || delete_topic(&client, &name).await).await;
        load.has_extra_topic.set(false);
    }
}

/// Opens connections, and drops them before, within or after a request.
pub async fn connections(load: Rc<Load>, mut random: Rng) -> Result<()> {
    loop {
        sleep(load.interval.get() / 2).await;
        let bytes = &API_VERSIONS[..random.usize(..=API_VERSIONS.len())];
        let connect =
            async { Ok(TcpStream::connect(load.any_broker().kafka).await?.write_all(bytes).await?) };
        load.attempt("connections dropped", connect).await;
    }
}

/// Scrapes the metrics, calls the API, and abandons live tails.
pub async fn http_requests(load: Rc<Load>) -> Result<()> {
    loop {
        for path in PATHS {
            let address = load.any_http();
            let tail = http::send(address, "GET", "/api/v1/topics/gzip/records?follow=true", "").await;
            sleep(load.scaled(SECOND)).await;
            drop(tail);
            load.attempt("scrapes", http::get(address, "/metrics")).await;
            load.attempt("API calls", http::get(address, path)).await;
        }
    }
}

async fn use_topic(client: &Kafka, name: &str, partitions: i32) -> Result<()> {
    let topic = NewTopic::new(name).partitions(partitions).setting("retention.ms", "10000");
    for (_, result) in client.admin().create_topics([topic]).await? {
        result?;
    }
    let producer = client.producer().build()?;
    for partition in (0..partitions).rev() {
        producer.send(Record::new(name).partition(partition).value(name.to_owned())).await?;
    }
    let mut consumer = client.consumer().build()?;
    consumer.assign([(name, 0, StartAt::Earliest)]);
    let record = consumer.recv_timeout(PATIENCE / 2).await?.context("the record did not arrive")?;
    ensure!(record.value() == Some(name.as_bytes()), "topic {name} has a record of another topic");
    Ok(())
}

async fn await_expiry(client: &Kafka, name: &str) -> Result<()> {
    let wait = async {
        loop {
            sleep(SECOND).await;
            for (_, _, start) in client.admin().list_offsets([(name, 0, OffsetSpec::Earliest)]).await? {
                if start?.offset == Some(1) {
                    return Ok(());
                }
            }
        }
    };
    timeout(PATIENCE / 2, wait).await.context("the record did not expire")?
}

async fn delete_topic(client: &Kafka, name: &str) -> Result<()> {
    match client.admin().delete_topics([name]).await?.pop() {
        Some((_, Err(error))) if error.kind() != ErrorKind::UnknownTopic => Err(error.into()),
        _ => Ok(()),
    }
}

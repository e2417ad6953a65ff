//! A writer that produces over HTTP, and then searches for its records. In a cluster, each request goes to any broker.

use std::{ops::Range, rc::Rc};

use anyhow::{Context, Result, anyhow, ensure};
use base64::{Engine, prelude::BASE64_STANDARD};
use fastrand::Rng;
use serde_json::{Value, json};

use crate::{
    http,
    load::Load,
    sequence,
    workload::{Workload, key},
    writers::next_burst,
};

/// Each finds the keys that contain a 7.
const QUERIES: [&str; 3] = ["text=7&in=key", "grep=%5Cd*7&in=key", "filter=contains(key,%277%27)"];

/// Writes to a workload. A search must find exactly the matching records of each burst.
pub async fn write(load: Rc<Load>, workload: Rc<Workload>, mut random: Rng) -> Result<()> {
    let path = format!("/api/v1/topics/{}/records", workload.topic);
    loop {
        let numbers = next_burst(&load, &[&workload], &mut random).await;
        let send = async || produce(&load, &workload, &path, numbers.clone()).await;
        let offsets = load.insist("HTTP produces", send).await;
        workload.acknowledged.set(numbers.end);

        let query = QUERIES[random.usize(..QUERIES.len())];
        let query = format!("{path}?order=oldest&limit=1000&offset={}&{query}", offsets[0]);
        let mut found = load.insist("searches", async || search(&load, &query).await).await;
        // The broker can store the records of a failed request late.
        found.retain(|(offset, _)| offsets.contains(offset));
        let matches = offsets.into_iter().zip(numbers).filter(|(_, number)| key(*number).contains('7'));
        let expected = Vec::from_iter(matches.map(|(offset, number)| (offset, value(&workload, number))));
        if found != expected {
            let found = found.len();
            let expected = expected.len();
            load.report
                .check(Err(anyhow!("the {found} results of {query} differ from the {expected} expected")));
        }
        load.report.count("records found by searches", found.len() as u64);
    }
}

/// Returns the offset of each record.
async fn produce(load: &Load, workload: &Workload, path: &str, numbers: Range<u64>) -> Result<Vec<u64>> {
    let records =
        Vec::from_iter(numbers.map(|it| json!({"key": key(it), "value": {"base64": value(workload, it)}})));
    let answer = http::post(load.any_http(), path, &json!({"records": records})).await?;
    let outcomes = (0..records.len()).map(|index| &answer["offsets"][index]);
    outcomes.map(|it| it["offset"].as_u64().with_context(|| format!("a record got {it}"))).collect()
}

/// Returns the offset and the value of each match.
async fn search(load: &Load, query: &str) -> Result<Vec<(u64, Value)>> {
    let mut found = Vec::new();
    let mut line = Value::Null;
    for text in http::get(load.any_http(), query).await?.lines() {
        line = text.parse()?;
        if line["type"] == "record" {
            found.push((
                line["offset"].as_u64().context("a record has no offset")?,
                line["value"]["base64"].clone(),
            ));
        }
    }
    ensure!(line["reason"] == "complete" && line["warning"].is_null(), "the search ended with {line}");
    Ok(found)
}

fn value(workload: &Workload, number: u64) -> Value {
    BASE64_STANDARD.encode(sequence::value(number, workload.size)).into()
}

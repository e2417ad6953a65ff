//! The schema registry, and records that a validated topic must refuse.

use std::{rc::Rc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use fastrand::Rng;
use ottla_client::{ErrorKind, Producer, Record};
use serde_json::json;
use tokio::time::sleep;

use crate::{http, load::Load, workload::Workload};

/// Registers a schema for the values of this topic, which accepts any `size` bytes. Returns its id.
pub async fn register(load: &Load, topic: &str, size: usize) -> Result<u32> {
    let body = json!({"schema": json!({"type": "fixed", "name": topic, "size": size}).to_string()});
    let answer =
        http::post(load.any_http(), &format!("/registry/subjects/{topic}-value/versions"), &body).await?;
    Ok(answer["id"].as_u64().context("the schema got no id")?.try_into()?)
}

/// Adds the header that names a schema.
pub fn with_id(record: Record, id: u32) -> Record {
    record.header("__value_schema_id", [&[0], &id.to_be_bytes()[..]].concat())
}

/// Registers, reads and deletes schemas, each under a new subject. Sends invalid records to the workload.
pub async fn churn(load: Rc<Load>, workload: Rc<Workload>, mut random: Rng) -> Result<()> {
    let producer = load.client()?.producer().build()?;
    let mut last_id = workload.schema.get();
    loop {
        sleep(load.scaled(Duration::from_millis(500))).await;
        let name = format!("brief_{:x}", random.u64(..));
        if let Some(id) = load.attempt("schemas registered", register(&load, &name, workload.size)).await {
            ensure!(id > last_id, "a new schema got id {id} after id {last_id}");
            last_id = id;
            let path = format!("/registry/schemas/ids/{id}");
            let read = async || http::call(load.any_http(), "GET", &path, "", &[200, 404]).await;
            let answer = load.insist("schemas read", read).await;
            ensure!(answer.contains(&name), "schema {id} is lost: {answer}");

            let record = |size| Record::new(workload.topic).value(vec![b'x'; size]);
            let invalid = match random.u8(..3) {
                0 => record(workload.size),
                1 => with_id(record(workload.size), id),
                _ => with_id(record(workload.size - 1), workload.schema.get()),
            };
            load.attempt("invalid records refused", send_invalid(&producer, invalid)).await;
        }
        load.insist("subjects deleted", async || delete(&load, &name).await).await;
    }
}

/// If the broker stores the record during a fault, the workload's reader finds it.
async fn send_invalid(producer: &Producer, record: Record) -> Result<()> {
    match producer.send(record).await {
        Ok(_) => bail!("the broker accepted it"),
        Err(error) if error.kind() == ErrorKind::InvalidRecord => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn delete(load: &Load, topic: &str) -> Result<()> {
    for is_permanent in [false, true] {
        let path = format!("/registry/subjects/{topic}-value?permanent={is_permanent}");
        http::call(load.any_http(), "DELETE", &path, "", &[200, 404]).await?;
    }
    Ok(())
}

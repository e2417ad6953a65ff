//! The routes for the workers of a queue. The rules are in the engine's [`workers`](ottla_engine::queues::workers).

use std::{fmt::Write, time::Duration};

use ottla_engine::{
    queues::{
        FailureNote,
        workers::{Receipt, Received, Verdict},
    },
    rules::{Operation, ResourceKind},
};
use serde::Deserialize;
use serde_json::json;

use super::done;
use crate::{
    reply::{Answer, Error, Reply, holding},
    request::{Request, parse_json},
};

const JOBS_MAX: u16 = 1000;
/// The default ends before the usual time-outs of clients and proxies.
const WAIT_MS: u64 = 20_000;
const WAIT_MS_MAX: u64 = 300_000;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    topic: Option<String>,
    max_jobs: Option<u16>,
    wait_ms: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settlement {
    receipt: String,
    delay_ms: Option<u64>,
    lock_ms: Option<u64>,
    error: Option<String>,
    output: Option<String>,
}

pub(crate) async fn receive(mut request: Request) -> Answer {
    // The wait must not keep the memory of the body.
    let body = std::mem::take(&mut request.body);
    let wanted = if body.is_empty() { Wanted::default() } else { parse_json(&body)? };
    let jobs_max = wanted.max_jobs.unwrap_or(1);
    let wait_ms = wanted.wait_ms.unwrap_or(WAIT_MS);
    if !(1..=JOBS_MAX).contains(&jobs_max) || wait_ms > WAIT_MS_MAX {
        return Err(Error::invalid(format!(
            "max_jobs must be from 1 to {JOBS_MAX}, and wait_ms at most {WAIT_MS_MAX}"
        )));
    }
    let name = &match wanted.topic {
        Some(name) => name,
        None => default_topic(&request).await?,
    };
    check_reads(&request, name)?;
    request.broker().controller().look_for_topics(|topics| topics.named(name).is_none()).await;
    let topic = request.broker().topics().named(name).cloned().ok_or_else(|| {
        Error::not_found(format!("there is no topic {name:?}; run `ottla queue create`, or name the group's topic in the field \"topic\""))
    })?;
    Ok(Reply::later(Box::pin(async move {
        let wait = Duration::from_millis(wait_ms);
        let received = request.services.workers.receive(&request.names[0], &topic, jobs_max, wait).await?;
        // The user may have lost a permission during the wait.
        request.services.monitor.check_cluster()?;
        check_reads(&request, &topic.name)?;
        Ok(received.map_or_else(|| Reply::json(&json!({ "jobs": [] })), |it| reply(it, lock_ms(&request))))
    })))
}

pub(crate) fn accept(request: Request) -> impl Future<Output = Answer> {
    settle(request, Verdict::Accept)
}

pub(crate) fn release(request: Request) -> impl Future<Output = Answer> {
    settle(request, Verdict::Release(None))
}

pub(crate) fn reject(request: Request) -> impl Future<Output = Answer> {
    settle(request, Verdict::Reject)
}

pub(crate) fn extend(request: Request) -> impl Future<Output = Answer> {
    settle(request, Verdict::Extend(None))
}

async fn settle(request: Request, verdict: Verdict) -> Answer {
    let group = &request.names[0];
    let workers = &request.services.workers;
    request.check(Operation::Read, ResourceKind::Group, group)?;
    let Settlement { receipt, delay_ms, lock_ms, error, output } = parse_json(&request.body)?;
    let note = (error.is_some() || output.is_some()).then_some(FailureNote { error, output, delay_ms: None });
    if note.is_some() && !matches!(verdict, Verdict::Release(_) | Verdict::Reject) {
        return Err(Error::invalid("only release and reject take error and output"));
    }
    let verdict = match (verdict, delay_ms, lock_ms) {
        (_, None, None) => verdict,
        (Verdict::Release(_), _, None) => Verdict::Release(delay_ms),
        (Verdict::Extend(_), None, _) => Verdict::Extend(lock_ms),
        _ => return Err(Error::invalid("only release takes delay_ms, and only extend takes lock_ms")),
    };
    let receipt = Receipt::parse(group, &receipt)?;
    if workers.topic_of(&receipt).is_err() {
        request.broker().controller().look_for_topics(|_| true).await;
    }
    request.check(Operation::Read, ResourceKind::Topic, &workers.topic_of(&receipt)?.name)?;
    let _permit = request.services.settlements.acquire().await;
    workers.settle(&receipt, verdict, note).await?;
    done()
}

/// The group's only topic, or else the topic with the group's name.
async fn default_topic(request: &Request) -> Result<String, Error> {
    let group = &request.names[0];
    let broker = request.broker();
    request.check(Operation::Read, ResourceKind::Group, group)?;
    let [id] = request.services.workers.topics_of_group(group).await?[..] else { return Ok(group.clone()) };
    broker.controller().look_for_topics(|topics| topics.with_id(id).is_none()).await;
    Ok(broker.topics().with_id(id).map_or_else(|| group.clone(), |topic| topic.name.to_string()))
}

fn check_reads(request: &Request, topic: &str) -> Result<(), Error> {
    request.check(Operation::Read, ResourceKind::Group, &request.names[0])?;
    request.check(Operation::Read, ResourceKind::Topic, topic)
}

fn lock_ms(request: &Request) -> u64 {
    request.broker().live_settings().queue_settings(&request.names[0]).rules.lock.as_millis() as u64
}

fn reply(received: Received, lock_ms: u64) -> Reply {
    let ((jobs, memory), mut body) = (received.deliver(), String::from(r#"{"jobs":["#));
    for (receipt, job) in jobs {
        let receipt = receipt.text();
        let deliveries = job.deliveries;
        let fields = job.text.trim_start_matches('{').trim_end();
        let _ = write!(
            body,
            r#"{{"receipt":"{receipt}","deliveries":{deliveries},"lock_ms":{lock_ms},{fields},"#
        );
    }
    body.truncate(body.trim_end_matches(',').len());
    body.push_str("]}\n");
    body.shrink_to_fit();
    Reply::text("application/json", holding(body.into(), memory))
}

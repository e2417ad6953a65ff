//! Connects the engine's workers to HTTP: the format of their jobs, and the calls to other brokers.

use std::{rc::Rc, time::Duration};

use ottla_engine::{
    Broker, BrokerHandle,
    queues::workers::{LeaderAnswer, LeaderCall, WorkError, Workers},
};
use ottla_records::Record;
use ottla_search::export;
use ottla_storage::BoxFuture;

use crate::{
    cluster::calls::{Question, ask, check_status},
    record_view::view,
    reply::Error,
};

pub(crate) fn open(handle: &BrokerHandle) -> Rc<Workers> {
    let broker = handle.broker().clone();
    Rc::new(
        handle
            .workers(render, Box::new(move |node, call, patience| ask_leader(&broker, node, call, patience))),
    )
}

/// A job has the fields of a downloaded record.
fn render(topic: &str, partition: i32, record: &Record<'_>) -> String {
    let mut json = Vec::new();
    // Writing to memory cannot fail, and JSON is UTF-8.
    let _ = export::json(&mut json, topic, &view(partition as usize, record), &export::Decoded::default());
    String::from_utf8(json).unwrap_or_default()
}

fn ask_leader(
    broker: &Broker,
    node: i32,
    call: LeaderCall,
    patience: Duration,
) -> BoxFuture<Result<LeaderAnswer, WorkError>> {
    let asking = ask(broker, node, &Question::Jobs(call), patience);
    Box::pin(async move {
        let answer = asking.await.and_then(|(status, body)| {
            check_status(node, status, &body)?;
            serde_json::from_slice(&body).map_err(Error::unavailable)
        });
        answer.unwrap_or_else(|error| Err(WorkError::Unavailable(error.message)))
    })
}

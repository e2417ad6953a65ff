//! The transactions that hold back the readers of partitions, and the abort of those that hang.

use hyper::StatusCode;
use ottla_engine::{
    rules::{Operation, ResourceKind},
    transactions::OpenInPartition,
};
use ottla_records::{Marker, Outcome};
use serde_json::json;

use super::{complete, done, partitions, peers::Peers, ranked_list, topics::find};
use crate::{
    reply::{Answer, Error},
    request::{CLUSTER, Request},
};

/// Like DescribeProducers, it needs the permission to read the topic.
pub(crate) async fn list(request: Request) -> Answer {
    let (broker, query) = (request.broker(), &request.query);
    query.allow_only(&["topic", "hanging", "search", "sort", "order", "offset", "limit"])?;
    let (by_held, hanging) =
        (query.choice("sort", &["topic", "held"])? == "held", query.value::<bool>("hanging")?);
    let mut topics = match query.text("topic") {
        Some(name) => vec![find(&request, Operation::Read, name)?],
        None => broker.topics().all().cloned().collect(),
    };
    topics
        .retain(|it| query.finds(&it.name) && request.allows(Operation::Read, ResourceKind::Topic, &it.name));
    let mut found = broker.open_transactions(&topics).await?;
    found.retain(|it| hanging.is_none_or(|wanted| wanted == it.id.is_none()));
    let ranks =
        found.iter().enumerate().map(|(at, it)| (if by_held { held(it).unwrap_or(-1) } else { 0 }, "", at));
    ranked_list(query, ranks.collect(), &|at| {
        let OpenInPartition { topic, partition, transaction, id } = &found[at];
        json!({
            "topic": &*topic.name,
            "partition": partition,
            "first_offset": transaction.first.0,
            "held": held(&found[at]),
            "producer_id": transaction.producer.id.0,
            "id": id.as_deref().filter(|id| request.sees(ResourceKind::TransactionalId, id)),
            "hanging": id.is_none(),
        })
    })
}

/// Writes a marker, like WriteTxnMarkers.
pub(crate) async fn abort(request: Request) -> Answer {
    if !request.allows(Operation::Alter, ResourceKind::Cluster, CLUSTER) {
        request.check(Operation::ClusterAction, ResourceKind::Cluster, CLUSTER)?;
    }
    let (Ok(partition), Ok(offset)) = (request.names[1].parse::<usize>(), request.names[2].parse::<i64>())
    else {
        return Err(Error::invalid("the partition and the offset must be numbers"));
    };
    complete(Box::pin(async move {
        let (broker, name) = (request.broker(), &request.names[0]);
        let topic = broker.topics().named(name).cloned();
        let topic = topic.ok_or_else(|| Error::not_found(format!("there is no topic {name:?}")))?;
        partitions::select(&topic, Some(partition))?;
        Peers::of(broker).bounds(&topic, partition)?;
        let all = broker.open_transactions(std::slice::from_ref(&topic)).await?;
        let open = all.into_iter().find(|it| (it.partition, it.transaction.first.0) == (partition, offset));
        let open = open.ok_or_else(|| Error::not_found("no open transaction begins at this offset"))?;
        if open.id.is_some() {
            let why = "this transaction does not hang: abort it through its transactional id";
            return Err(Error::new(StatusCode::CONFLICT, why));
        }
        let marker = Marker { producer: open.transaction.producer, outcome: Outcome::Abort };
        broker.force_end(&topic, &topic.partitions[partition], marker).await?;
        request.audit("aborted a hanging transaction", &(name, partition, offset));
        done()
    }))
    .await?
}

/// How many offsets readers of committed records cannot reach because of it.
fn held(open: &OpenInPartition) -> Option<i64> {
    partitions::led_bounds(&open.topic, open.partition)
        .map(|it| it.high_watermark.0 - open.transaction.first.0)
}

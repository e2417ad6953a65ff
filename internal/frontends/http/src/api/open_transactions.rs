//! The transactions that hold back the readers of partitions, and the abort of those that hang.

use std::sync::Arc;

use hyper::StatusCode;
use ottla_engine::{
    rules::{Operation, ResourceKind},
    transactions::OpenInPartition,
};
use ottla_monitor::{PEER_TIMEOUT, known_bounds, led_bounds};
use ottla_records::{Marker, Outcome};
use ottla_storage::Shard;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{complete, done, topics::find};
use crate::{
    cluster::owners::Owners,
    forward, partitions,
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Request},
};

#[derive(Deserialize, Serialize)]
struct Item {
    topic: Arc<str>,
    partition: usize,
    first_offset: i64,
    /// How many offsets readers of committed records cannot reach because of it.
    held: Option<i64>,
    producer_id: i64,
    id: Option<Arc<str>>,
    hanging: bool,
}

/// A leader's part of the list: the number of its partitions, that of its items, and the items up to the end of the page.
type Part = (usize, usize, Vec<Item>);

/// Like DescribeProducers, it needs the permission to read the topic.
pub(crate) async fn list(request: Request) -> Answer {
    let broker = request.broker();
    let query = &request.query;
    query.allow_only(&["topic", "hanging", "search", "sort", "order", "offset", "limit"])?;
    let by_held = query.choice("sort", &["topic", "held"])? == "held";
    let hanging = query.value::<bool>("hanging")?;
    let mut topics = match query.text("topic") {
        Some(name) => vec![find(&request, Operation::Read, name)?],
        None => broker.topics().all().cloned().collect(),
    };
    topics
        .retain(|it| query.finds(&it.name) && request.allows(Operation::Read, ResourceKind::Topic, &it.name));
    let asking =
        forward::parts_of::<Part>(&request, &Owners::of(broker).other_leaders(&topics), PEER_TIMEOUT);
    let logs = || topics.iter().flat_map(|it| &it.partitions);
    let mut covered = logs().filter(|log| broker.ownership().leads(log)).count();
    let mut items = Vec::from_iter(
        broker.transactions().open_transactions(&topics).await?.into_iter().map(|it| item(&request, it)),
    );
    items.retain(|it| hanging.is_none_or(|wanted| wanted == it.hanging));
    let mut others = asking.await;
    let mut total = items.len();
    for (_, (partitions, count, first)) in others.parts {
        covered = covered.saturating_add(partitions);
        total = total.saturating_add(count);
        items.extend(first);
    }
    items.sort_by_key(|it| (it.held.filter(|_| by_held), it.topic.clone(), it.partition, it.first_offset));
    if request.is_part() {
        return Reply::of(&(covered, total, query.first_pages(&mut items)?));
    }
    if covered != logs().count() {
        others.missing.add_leaderless();
    }
    Ok(Reply::partial(&others.missing, json!({ "total": total, "items": query.page(&mut items)? })))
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
        let broker = request.broker();
        let name = &request.names[0];
        let topic = broker.topics().named(name).cloned();
        let topic = topic.ok_or_else(|| Error::not_found(format!("there is no topic {name:?}")))?;
        partitions::select(&topic, Some(partition))?;
        let log = &topic.partitions[partition];
        if let Some(leader) = forward::owner(&request, Shard::of_log(log.id())) {
            return forward::work_at(&request, leader).await;
        }
        led_bounds(broker, log).ok_or_else(|| Owners::of(broker).not_leader(&topic, partition))?;
        let all = broker.transactions().open_transactions(std::slice::from_ref(&topic)).await?;
        let open = all.into_iter().find(|it| (it.partition, it.transaction.first.0) == (partition, offset));
        let open = open.ok_or_else(|| Error::not_found("no open transaction begins at this offset"))?;
        if open.id.is_some() {
            let why = "this transaction does not hang: abort it through its transactional id";
            return Err(Error::new(StatusCode::CONFLICT, why));
        }
        let marker = Marker { producer: open.transaction.producer, outcome: Outcome::Abort };
        broker.transactions().force_end(&topic, log, marker).await?;
        request.audit("aborted a hanging transaction", &(name, partition, offset));
        done()
    }))
    .await?
}

fn item(request: &Request, OpenInPartition { topic, partition, transaction, id }: OpenInPartition) -> Item {
    Item {
        topic: topic.name.clone(),
        partition,
        first_offset: transaction.first.0,
        held: known_bounds(&topic.partitions[partition]).map(|it| it.high_watermark.0 - transaction.first.0),
        producer_id: transaction.producer.id.0,
        hanging: id.is_none(),
        id: id.filter(|id| request.sees(ResourceKind::TransactionalId, id)),
    }
}

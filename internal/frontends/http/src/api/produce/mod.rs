//! Appends the records of a request, and answers when they are durable.
//!
//! | module | contents |
//! |---|---|
//! | `native`, `confluent` | the two formats of requests and answers |
//! | `json_key` | the one spelling of a JSON key in Confluent's format |
//! | `input` | a record of either format |
//! | `encode` | encodes JSON with a schema |
//! | `batches` | the partitions of each record, the topic's rules, and the batches |
//! | `memory` | counts the memory of a request |
//! | `delivery` | appends the batches, also while leaders change |
//! | `report` | reports refused records |

mod batches;
mod confluent;
mod delivery;
mod encode;
mod input;
mod json_key;
mod memory;
mod native;
mod report;

use std::{sync::Arc, time::Duration};

use ottla_engine::{
    Topic,
    records::schemas::RegistryUser,
    rules::{Operation, ResourceKind},
};
use ottla_search::Placement;

pub(crate) use self::report::Reporter;
use self::{
    batches::{Attempt, Prepared, Rules},
    delivery::{deliver, is_reachable},
    input::Parser,
};
use super::{complete, topics};
use crate::{
    cluster::owners::Owners,
    reply::{Answer, Error},
    request::Request,
};

/// How long a request reads a topic for the keys of its tombstones. A later request reads on.
const INDEX_TIME_MAX: Duration = Duration::from_secs(20);

/// Appends no record if the topic refuses one.
pub(crate) async fn native(request: Request) -> Answer {
    let report = |error: &Error| Reporter::of(&request).request(error);
    let topic = topics::find(&request, Operation::Write, &request.names[0]).inspect_err(report)?;
    let user = request.caller.for_registry(request.broker());
    let (batches, mut outcomes, held) =
        prepare(&request, &topic, Some(user), native::parse).await.inspect_err(report)?;
    if outcomes.iter().all(Result::is_ok) {
        deliver(&request, &topic, batches, &mut outcomes).await;
    } else {
        native::withhold(&mut outcomes);
    }
    Ok(native::answer(&outcomes).holding(held))
}

/// As in Confluent's proxy, each record fails alone, and the status stays 200.
pub(crate) async fn confluent(request: Request) -> Answer {
    let reporter = Reporter::of(&request);
    let answer = complete(Box::pin(async move {
        let broker = request.broker();
        let name = &request.names[0];
        request.check(Operation::Write, ResourceKind::Topic, name)?;
        let parser = confluent::parser(&request.content_type)?;
        // Confluent's proxy is a Kafka producer, so it creates topics like one.
        if broker.settings().auto_create_topics && broker.topics().named(name).is_none() {
            topics::check_create(&request, name)?;
            broker
                .controller()
                .get_or_create(name)
                .await
                .map_err(|error| topics::not_created(&request, error))?;
            request.audit("created a topic by asking for it", name);
        }
        let topic = topics::find(&request, Operation::Write, name)?;
        let (batches, mut outcomes, held) = prepare(&request, &topic, None, parser).await?;
        deliver(&request, &topic, batches, &mut outcomes).await;
        Ok(confluent::answer(&outcomes).holding(held))
    }));
    Ok(answer.await?.inspect_err(|error| reporter.request(error)).unwrap_or_else(confluent::refusal))
}

async fn prepare(
    request: &Request,
    topic: &Arc<Topic>,
    registry_user: Option<Arc<RegistryUser>>,
    parser: Parser,
) -> Result<Prepared, Error> {
    let broker = request.broker();
    let owners = Owners::of(broker);
    let all = 0..topic.partitions.len();
    let is_reachable = |partition: &usize| is_reachable(broker, &owners, topic, *partition);
    let reaches_all = broker.ownership().leads_all(topic) || all.clone().all(|it| is_reachable(&it));
    let keys = &request.services.topic_keys;
    let target = broker.delivery().matching_target(topic);
    let destination = target.as_ref().unwrap_or(topic);
    let may_read = request.allows(Operation::Read, ResourceKind::Topic, &destination.name);
    let mut rules = Box::new(Rules {
        hash: keys.known_hash(topic),
        index: None,
        may_read,
        may_search: may_read,
        topic: topic.clone(),
        destination: destination.clone(),
        keyless: broker.random().next_u64() as usize % topic.partitions.len(),
        reachable: if reaches_all { Vec::new() } else { all.filter(is_reachable).collect() },
        limits: broker.writer().limits(topic),
        ordinary_body_bytes: request.services.bodies.ordinary_bytes,
        now: broker.clock().wall(),
        broker: broker.clone(),
        validator: broker.writer().validator(topic),
        registry_user,
        reporter: Reporter::of(request),
    });
    loop {
        rules = match rules.prepare(request.body.clone(), parser).await?? {
            Attempt::Prepared(prepared) => return Ok(prepared),
            Attempt::NeedsKeys { mut rules, has_tombstones } => {
                let hash = keys.hash(topic, target.as_deref()).await;
                rules.hash = Some(hash);
                if has_tombstones {
                    let placement = Placement { hash, partitions: topic.partitions.len() };
                    rules.index = keys.index(destination, placement, INDEX_TIME_MAX).await;
                }
                rules.may_search = false;
                rules
            }
        };
    }
}

//! The dead letters of a share group: lists them, and sends them again.
//!
//! | module | contents |
//! |---|---|
//! | `letter` | finds a group's letters in its dead-letter topic |
//! | `mark` | the offsets up to which they were sent |
//! | `original` | the record that is sent for a letter |
//! | `resend` | sends the records, and moves the marks |

mod letter;
mod mark;
mod original;
mod resend;

use std::{sync::Arc, time::Duration};

use ottla_engine::{
    Topic,
    rules::{Operation, ResourceKind},
};
use serde_json::{Value, json};
use tokio::time::Instant;

pub(crate) use self::{mark::MARK_PREFIX, resend::resend};
use super::{partitions, waiting::Waiting};
use crate::{
    reply::{Answer, Error, Reply},
    request::Request,
};

/// The most letters in a list.
const LISTED_MAX: usize = 50;
/// How long a list searches among the letters of other groups.
const LIST_PATIENCE: Duration = Duration::from_secs(1);

pub(crate) async fn list(request: Request) -> Answer {
    let (broker, group) = (request.broker(), &request.names[0]);
    request.check(Operation::Describe, ResourceKind::Group, group)?;
    let name = broker.queue_settings(group).dead_letters;
    let mut answer =
        json!({ "topic": name, "waiting": null, "items": [], "more": false, "other_partitions": 0 });
    let Some(name) = name else { return Ok(Reply::json(&answer)) };
    request.check(Operation::Read, ResourceKind::Topic, &name)?;
    let waiting = Waiting::all(broker).await?;
    answer["waiting"] =
        waiting.iter().find(|it| it.has_dead_letters && it.topic == name).map(Waiting::to_json).into();
    if let Some(topic) = broker.topics().named(&name).cloned() {
        let (items, has_more) = first_letters(&request, &topic).await?;
        (answer["items"], answer["more"]) = (items.into(), has_more.into());
        answer["other_partitions"] = other_partitions(&topic).into();
    }
    Ok(Reply::json(&answer))
}

/// The first letters that were not sent again, and whether there may be more.
async fn first_letters(request: &Request, topic: &Arc<Topic>) -> Result<(Vec<Value>, bool), Error> {
    let (broker, group) = (request.broker(), &request.names[0]);
    let (mut items, deadline) = (Vec::new(), Instant::now() + LIST_PATIENCE);
    for (partition, mut offsets) in mark::unsent(broker, group, topic).await? {
        while !offsets.is_empty() {
            if items.len() == LISTED_MAX || Instant::now() > deadline {
                return Ok((items, true));
            }
            let found =
                letter::find(broker, group, topic, partition, offsets.clone(), LISTED_MAX - items.len())
                    .await??;
            items.extend(found.letters.iter().map(|it| it.to_json(partition)));
            offsets.start = found.next;
        }
    }
    Ok((items, false))
}

/// How many partitions other brokers lead.
fn other_partitions(topic: &Topic) -> usize {
    topic.partitions.len() - partitions::led(topic).len()
}

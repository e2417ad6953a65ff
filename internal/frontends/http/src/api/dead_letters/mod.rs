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

use std::{slice, sync::Arc, time::Duration};

use ottla_engine::{
    Topic,
    rules::{Operation, ResourceKind},
};
use ottla_lean::LeanSort;
use serde_json::{Value, json};
use tokio::time::Instant;

pub(crate) use self::{mark::MARK_PREFIX, resend::resend};
use super::{partitions, peers::Peers, waiting::Waiting};
use crate::{
    cluster::{PATIENCE, forward},
    reply::{Answer, Error, Reply},
    request::Request,
};

/// The most letters in a list.
const LISTED_MAX: usize = 50;
/// How long a list searches among the letters of other groups.
const LIST_PATIENCE: Duration = Duration::from_secs(1);

/// A leader's part of the list: the number of its partitions, its first letters, and whether there may be more.
type Part = (usize, Vec<Value>, bool);

pub(crate) async fn list(request: Request) -> Answer {
    let (broker, group) = (request.broker(), &request.names[0]);
    request.check(Operation::Describe, ResourceKind::Group, group)?;
    let name = broker.queue_settings(group).dead_letters;
    let mut answer =
        json!({ "topic": name, "waiting": null, "items": [], "more": false, "other_partitions": 0 });
    let Some(name) = name else { return Ok(Reply::json(&answer)) };
    request.check(Operation::Read, ResourceKind::Topic, &name)?;
    if !request.is_part() {
        let waiting = Waiting::all(broker).await?;
        answer["waiting"] =
            waiting.iter().find(|it| it.has_dead_letters && it.topic == name).map(Waiting::to_json).into();
    }
    let Some(topic) = broker.topics().named(&name).cloned() else { return Ok(Reply::json(&answer)) };
    let leaders = Peers::of(broker).other_leaders(slice::from_ref(&topic));
    let asking = forward::parts_of::<Part>(&request, &leaders, PATIENCE);
    let (mut covered, (mut items, mut has_more)) =
        (partitions::led(broker, &topic).len(), first_letters(&request, &topic).await?);
    if request.is_part() {
        return Reply::of(&(covered, items, has_more));
    }
    let others = asking.await;
    for (_, (partitions, first, may_have_more)) in others.parts {
        (covered, has_more) = (covered.saturating_add(partitions), has_more || may_have_more);
        items.extend(first);
    }
    items.lean_sort_by_key(|it| it["partition"].as_u64());
    answer["more"] = (has_more || items.len() > LISTED_MAX).into();
    answer["items"] = items.into_iter().take(LISTED_MAX).collect();
    answer["other_partitions"] = topic.partitions.len().saturating_sub(covered).into();
    Ok(others.missing.reply(answer))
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
                    .await?;
            let found = match found {
                // The error appears when these letters have been sent.
                Err(_) if !items.is_empty() => return Ok((items, true)),
                found => found?,
            };
            items.extend(found.letters.iter().map(|it| it.to_json(partition)));
            offsets.start = found.next;
        }
    }
    Ok((items, false))
}

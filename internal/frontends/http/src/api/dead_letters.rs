//! The dead letters of a share group: lists them, and sends them again or discards them. Each leader of the dead-letter topic does
//! its part, with [`ottla_engine::queues::delivery`].

use std::{collections::BTreeSet, slice};

use hyper::StatusCode;
use ottla_engine::{
    Broker, WriteError,
    admin::queues::{check_exists, plan_letters, prepare_letters},
    queues::delivery::{LetterTopic, ResendError},
    rules::{Operation, ResourceKind},
};
use ottla_monitor::PEER_TIMEOUT;
use ottla_operator::{Bound, Letter, LetterChoice, LetterPlace, LetterPlan, OpenLetters};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::{complete, waiting};
use crate::{
    cluster::{calls::Detail, leaders, owners::Owners},
    forward, partitions,
    reply::{Answer, Error, Reply},
    request::{Query, Request, parse_json},
};

/// The most letters in a list.
const LISTED_MAX: usize = 50;
const SKIPPED: &str = "letters that are closed without a retry, because their job is gone";

/// A leader's part of the list: the number of its partitions, its first letters, and whether there may be more.
#[derive(Deserialize, Serialize)]
struct ListPart(
    usize,
    Vec<Letter>,
    bool,
    /// Release 0.6 sends none, and takes none. Its requests have no parameter `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    Option<Paging>,
);

#[derive(Deserialize, Serialize)]
struct Paging {
    next: Option<LetterPlace>,
    open: OpenLetters,
}

pub(crate) async fn list(mut request: Request) -> Answer {
    let from = request.query.text("from").map(parse_place).transpose()?;
    // The other leaders always get `from`, which tells them that this broker can read their paging.
    let has_paging = from.is_some() || !request.is_part();
    let from = from.unwrap_or_default();
    request.query = Query::parse(&format!("from={}:{}", from.0, from.1));
    let broker = request.broker();
    let group = &request.names[0];
    request.check(Operation::Describe, ResourceKind::Group, group)?;
    let letters = broker.delivery().letter_topic(group);
    // A dead-letter topic can have the letters of a deleted queue.
    if !request.is_part() && letters.as_ref().is_none_or(|it| it.topic.is_none()) {
        check_exists(broker, group).await?;
    }
    let name = letters.as_ref().map(|it| &it.name);
    let mut answer = json!({
        "topic": name, "waiting": null, "total": 0, "items": [], "more": false, "next": null, "other_partitions": 0,
    });
    let Some(LetterTopic { name, topic, .. }) = letters else { return Ok(Reply::json(&answer)) };
    request.check(Operation::Read, ResourceKind::Topic, &name)?;
    if !request.is_part() {
        let waiting = broker.delivery().waiting().await?;
        answer["waiting"] =
            waiting.iter().find(|it| it.has_dead_letters && it.topic == name).map(waiting::to_json).into();
    }
    let Some(topic) = topic else { return Ok(Reply::json(&answer)) };
    let leaders = Owners::of(broker).other_leaders(slice::from_ref(&topic));
    let asking = forward::parts_of::<ListPart>(&request, &leaders, PEER_TIMEOUT);
    let mut covered = partitions::led(broker, &topic).len();
    let deadline = Instant::now() + PEER_TIMEOUT / 5;
    let (mut open, _) = broker.delivery().count_letters(&group.as_str().into(), &topic, deadline).await;
    let listed = broker.delivery().list_letters(group, &topic, from, LISTED_MAX).await;
    let (mut items, next) = listed.map_err(|error| to_error(broker, error))?;
    if request.is_part() {
        return Reply::of(&ListPart(
            covered,
            items,
            next.is_some(),
            has_paging.then_some(Paging { next, open }),
        ));
    }
    let others = asking.await;
    let mut has_more = next.is_some();
    let place_of = |it: &Letter| (it.partition, it.offset);
    let mut stops = Vec::from_iter(next);
    for (_, ListPart(partitions, first, may_have_more, paging)) in others.parts {
        covered = covered.saturating_add(partitions);
        has_more |= may_have_more;
        items.extend(first.into_iter().filter(|it| place_of(it) >= from));
        if let Some(paging) = paging {
            stops.extend(paging.next);
            open.add(paging.open);
        }
    }
    items.sort_by_key(place_of);
    // The page ends where the first leader has stopped, so that the next one skips no letter.
    let next = stops.into_iter().chain(items.get(LISTED_MAX).map(place_of)).min();
    items.retain(|it| next.is_none_or(|next| place_of(it) < next));
    answer["total"] = open.total().into();
    answer["items"] = json!(items);
    answer["more"] = (has_more || next.is_some()).into();
    answer["next"] = next.map(|(partition, offset)| format!("{partition}:{offset}")).into();
    answer["other_partitions"] = topic.partitions.len().saturating_sub(covered).into();
    Ok(Reply::partial(&others.missing, answer))
}

fn parse_place(text: &str) -> Result<LetterPlace, Error> {
    let place =
        text.split_once(':').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    place.ok_or_else(|| Error::invalid("the parameter from must be PARTITION:OFFSET, such as 0:17"))
}

pub(crate) fn resend(request: Request) -> impl Future<Output = Answer> {
    handle(request, false)
}

pub(crate) fn discard(request: Request) -> impl Future<Output = Answer> {
    handle(request, true)
}

async fn handle(request: Request, discards: bool) -> Answer {
    complete(Box::pin(async move {
        let services = &request.services;
        let broker = request.broker();
        let group = &request.names[0];
        let (operation, change) = LetterChoice::permission_and_change(discards);
        request.check(operation, ResourceKind::Group, group)?;
        let Chosen { letters, all, dry_run, bounds, other_groups } =
            if request.body.is_empty() { Chosen::default() } else { parse_json(&request.body)? };
        if dry_run {
            return plan(&request, discards).await;
        }
        let letters: Option<Vec<LetterPlace>> =
            letters.map(|all| all.into_iter().map(|it| (it.partition, it.offset)).collect());
        let named = letters.as_ref().map(|it| BTreeSet::from_iter(it).len());
        let choice = LetterChoice { discards, letters, bounds, other_groups };
        if all == choice.letters.is_some() && (all || discards) {
            return Err(Error::invalid("give either letters, or all: true"));
        }
        let check = |operation, name: &str| {
            request.check(operation, ResourceKind::Topic, name).map_err(|it| it.message)
        };
        let sees = |id: &str| request.sees(ResourceKind::Group, id);
        let prepared = prepare_letters(broker, &services.groups, group, &check, &sees, choice).await;
        let mut resend = prepared.map_err(|error| to_error(broker, error))?;
        let topic = resend.topic.clone();
        let own = async {
            let partitions = partitions::led(broker, &topic).len();
            let outcome = resend.run(services.handle.appender()).await;
            let has_more = matches!(outcome, Ok(true));
            let error =
                outcome.err().map(|it| to_error(broker, it)).map(|it| (it.status.as_u16(), it.message));
            ResendPart {
                partitions,
                sent: resend.sent,
                discarded: resend.discarded,
                skipped: resend.skipped,
                has_more,
                error,
            }
        };
        if request.is_part() {
            return Reply::of(&own.await);
        }
        // A leader that hangs would delay the answer, and send its letters at some later time.
        let (_, mut missing) = leaders::ask(broker, &leaders::lookups(&topic), &Detail::None).await?;
        let mut nodes = Owners::of(broker).other_leaders(slice::from_ref(&topic));
        nodes.retain(|node| missing.brokers().all(|(silent, _)| silent != *node));
        let asking = forward::parts_of::<ResendPart>(&request, &nodes, forward::WORK_PATIENCE);
        let own = own.await;
        let others = asking.await;
        let ResendPart { partitions, sent, discarded, skipped, has_more, error } =
            others.parts.into_iter().map(|(_, part)| part).fold(own, ResendPart::join);
        if sent > 0 || discarded > 0 || skipped > 0 || !others.missing.is_empty() {
            request.audit(change, group);
            services.renew_groups().await;
        }
        if let Some((status, mut message)) = error {
            if sent > 0 {
                message += &format!("; letters that were sent before that: {sent}");
            }
            if skipped > 0 {
                message += &format!("; {SKIPPED}: {skipped}");
            }
            return Err(Error::new(StatusCode::from_u16(status).map_err(Error::unavailable)?, message));
        }
        missing.extend(&others.missing);
        let others = topic.partitions.len().saturating_sub(partitions);
        let mut answer = match discards {
            true => json!({ "discarded": discarded, "more": has_more, "other_partitions": others }),
            false => {
                json!({ "sent": sent, "skipped": skipped, "more": has_more, "other_partitions": others })
            }
        };
        let handled = sent.saturating_add(discarded).saturating_add(skipped);
        let unhandled = named.map(|it| it.saturating_sub(handled));
        let unfinished = |why: &str| {
            let done = if discards { "discarded" } else { "sent" };
            (StatusCode::SERVICE_UNAVAILABLE, format!("{why}; letters {done} so far: {handled}; try again"))
        };
        let (status, error) = match unhandled {
            _ if skipped > 0 => (StatusCode::CONFLICT, format!("{SKIPPED}: {skipped}")),
            None | Some(1..) if others > 0 => {
                unfinished("a partition of the dead-letter topic has no leader")
            }
            Some(unhandled @ 1..) => (
                StatusCode::NOT_FOUND,
                format!("letters that do not exist, or were retried or discarded before: {unhandled}"),
            ),
            _ if has_more => unfinished("more letters are left than one request can handle"),
            _ => return Ok(Reply::partial(&missing, answer)),
        };
        answer["error"] = error.into();
        Ok(Reply::partial(&missing, answer).with_status(status))
    }))
    .await?
}

/// Joins the plans of all brokers. Each knows its own partitions, and the members of its own groups.
async fn plan(request: &Request, discards: bool) -> Answer {
    let broker = request.broker();
    let asking = forward::parts::<LetterPlan>(request);
    let check = |operation, kind, name: &str| request.check(operation, kind, name).map_err(|it| it.message);
    let sees = |id: &str| request.sees(ResourceKind::Group, id);
    let deadline = Instant::now() + PEER_TIMEOUT / 2;
    let own =
        plan_letters(broker, &request.services.groups, &request.names[0], &check, &sees, discards, deadline);
    let mut plan = own.await.map_err(|error| to_error(broker, error))?;
    if request.is_part() {
        return Reply::of(&plan);
    }
    let others = asking.await;
    for (_, part) in others.parts {
        plan.open.add(part.open);
        plan.bounds.extend(part.bounds);
        plan.other_groups.extend(part.other_groups);
    }
    let answer = json!({
        "count": plan.open.letters,
        "more": plan.open.total().is_none(),
        "bounds": plan.bounds,
        "other_groups": plan.other_groups,
    });
    Ok(Reply::partial(&others.missing, answer))
}

/// The outcome in the partitions of one leader, or of several.
#[derive(Deserialize, Serialize)]
struct ResendPart {
    partitions: usize,
    sent: usize,
    discarded: usize,
    skipped: usize,
    has_more: bool,
    /// The status and the message.
    error: Option<(u16, String)>,
}

impl ResendPart {
    fn join(self, other: Self) -> Self {
        Self {
            partitions: self.partitions.saturating_add(other.partitions),
            sent: self.sent.saturating_add(other.sent),
            discarded: self.discarded.saturating_add(other.discarded),
            skipped: self.skipped.saturating_add(other.skipped),
            has_more: self.has_more || other.has_more,
            error: self.error.or(other.error),
        }
    }
}

/// A body that asks for something else must not change anything.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Chosen {
    letters: Option<Vec<Place>>,
    all: bool,
    dry_run: bool,
    bounds: Option<Vec<Bound>>,
    other_groups: BTreeSet<Option<String>>,
}

#[derive(Deserialize)]
struct Place {
    partition: usize,
    offset: i64,
}

fn to_error(broker: &Broker, error: ResendError) -> Error {
    match error {
        ResendError::MissingTopic(_) | ResendError::NoLetters => Error::new(StatusCode::NOT_FOUND, error),
        ResendError::TooManyChosen => Error::invalid(error),
        ResendError::NoTopic
        | ResendError::NoSource
        | ResendError::TooScattered
        | ResendError::Unconfirmed(_)
        | ResendError::Refused(_) => Error::new(StatusCode::CONFLICT, error),
        ResendError::Denied(_) => Error::forbidden(error),
        ResendError::Busy
        | ResendError::Delayed
        | ResendError::AwaitsTopic(_)
        | ResendError::UnknownGroups(_)
        | ResendError::Store(_) => Error::unavailable(error),
        ResendError::NoLeader { ref topic, partition } => {
            let Error { status, message, .. } = Owners::of(broker).not_leader(topic, partition);
            Error::new(status, format!("{error}, and {message}"))
        }
        ResendError::Unreadable(error) if error.is_too_large() => Error::new(StatusCode::CONFLICT, error),
        ResendError::Unreadable(error) => Error::new(StatusCode::INTERNAL_SERVER_ERROR, error),
        ResendError::Read(error) => error.into(),
        ResendError::Produce(error @ WriteError::CannotValidate(_)) => Error::unavailable(error),
        ResendError::Produce(error) => Error::invalid(error),
        ResendError::Append(error) => error.into(),
    }
}

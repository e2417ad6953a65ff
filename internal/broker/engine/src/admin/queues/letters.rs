//! Plans a retry or a discard of dead letters, and holds a retry back until the operator has confirmed its effect on other groups.
//!
//! A job is sent again as a new record, so every group of its topic gets it.

use std::{collections::BTreeSet, sync::Arc};

use ottla_operator::{LetterChoice, LetterPlan};
use ottla_security::{Operation, ResourceKind};
use tokio::time::Instant;

use super::Check;
use crate::{
    Broker,
    groups::Groups,
    lag::{self, GroupLag},
    metadata::internal_topics::RESEND_GROUP_PREFIX,
    queues::delivery::{Resend, ResendError},
};

/// A plan names at most this many other groups, and none with a longer id. So the confirmation fits into a request.
const NAMED_GROUPS_MAX: usize = 20;
const NAMED_ID_BYTES_MAX: usize = 255;

/// Whether the user may describe a group. It writes no audit line.
type SeesGroup<'a> = &'a dyn Fn(&str) -> bool;

/// Counts until the deadline. The next plan continues the count.
pub async fn plan_letters(
    broker: &Broker,
    groups: &Groups,
    queue: &str,
    check: Check<'_>,
    sees: SeesGroup<'_>,
    discards: bool,
    deadline: Instant,
) -> Result<LetterPlan, ResendError> {
    let check = |operation, name: &str| check(operation, ResourceKind::Topic, name);
    let topic = broker.delivery().readable_letter_topic(queue, &check).await?;
    let (open, bounds) = broker.delivery().count_letters(&queue.into(), &topic, deadline).await;
    let other_groups = match discards {
        true => BTreeSet::new(),
        false => other_groups(broker, groups, queue, sees).await?,
    };
    Ok(LetterPlan { open, is_partial: open.is_partial, bounds, other_groups })
}

/// Prepares a request. If it does not confirm all other groups, it fails at the first job that it would send.
pub async fn prepare_letters<'a>(
    broker: &'a Broker,
    groups: &Groups,
    queue: &'a str,
    check: &'a dyn Fn(Operation, &str) -> Result<(), String>,
    sees: SeesGroup<'_>,
    choice: LetterChoice,
) -> Result<Resend<'a>, ResendError> {
    let mut unconfirmed = match choice.discards {
        true => BTreeSet::new(),
        false => other_groups(broker, groups, queue, sees).await?,
    };
    unconfirmed.retain(|it| !choice.other_groups.contains(it));
    broker.delivery().prepare_resend(queue, check, choice, unconfirmed).await
}

/// The other groups that read the topics of a queue, or their views.
async fn other_groups(
    broker: &Broker,
    groups: &Groups,
    queue: &str,
    sees: SeesGroup<'_>,
) -> Result<BTreeSet<Option<String>>, ResendError> {
    let progress = broker.queues().progress(queue).await?;
    let topics = broker.topics();
    let sources = progress.iter().flat_map(|it| [Some(&it.topic), topics.view_of(&it.topic)]).flatten();
    let sources: BTreeSet<Arc<str>> = sources.map(|it| it.name.clone()).collect();
    let measured = lag::measure(broker, groups, None).await.map_err(ResendError::UnknownGroups)?;
    let reads = |group: &&GroupLag| group.topics.iter().any(|it| sources.contains(&it.name));
    let readers = measured.groups.iter().filter(reads).map(|it| &*it.overview.id);
    let mut others = BTreeSet::from_iter(measured.is_incomplete.then_some(None));
    for id in readers.filter(|id| *id != queue && !id.starts_with(RESEND_GROUP_PREFIX)) {
        let is_named = others.len() < NAMED_GROUPS_MAX && id.len() <= NAMED_ID_BYTES_MAX && sees(id);
        others.insert(is_named.then(|| id.to_owned()));
    }
    Ok(others)
}

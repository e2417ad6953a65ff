//! `ottla queue pause`, `resume`, `purge` and `delete`. `ottla_engine::admin::queues` has the rules of the last two.

use ottla_client::{Admin, admin::ConfigResource};
use ottla_operator::{OperatorCall, PurgePlan, Purged, QueueTopic};

use super::{describe, list};
use crate::{
    config,
    context::Context,
    deletion_plan,
    failure::{Exit, Failure, Result},
    lookup, operator,
    table::{Table, row},
    terminal::{self, Consent},
};

pub const PAUSED: &str = "share.delivery.paused";

pub async fn set_paused(queue: &str, is_paused: bool, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let group = ConfigResource::group(queue);
    lookup::queue(admin, queue).await?;
    match is_paused {
        true => config::change(admin, group, &[(PAUSED.into(), "true".into())], &[]).await?,
        false => config::change(admin, group, &[], &[PAUSED.into()]).await?,
    };
    let verb = if is_paused { "Paused" } else { "Resumed" };
    let table = Table::of(&["queue", "paused"], [row![queue, is_paused]]);
    context.print_changes(&table, |row| format!("{verb} queue {}.", row[0]))
}

pub async fn purge(queue: &str, consent: Consent, context: &Context) -> Result {
    let admin = &context.admin().await?;
    lookup::queue(admin, queue).await?;
    let brokers = operator::brokers(admin).await?;
    let call = agreed_purge(admin, &brokers, queue, consent).await?;
    let mut jobs = 0_u64;
    let mut done = 0_usize;
    let mut all = None;
    let mut outcome = Ok(());
    for broker in brokers {
        let answer = operator::call(admin, broker, &call).await;
        outcome = outcome.and(answer.map(|it: Purged| {
            jobs = jobs.saturating_add(it.jobs);
            done = done.saturating_add(it.purged_partitions);
            all = Some(it.partitions);
        }));
    }
    // The failure of a broker without partitions does not matter.
    if all.is_none_or(|all| done < all) {
        context.fail(outcome.err().unwrap_or_else(|| {
            Failure::new(Exit::Unreachable, "a partition has no leader or is new, and is not purged")
                .hint("Run the command again.")
        }));
        if done == 0 {
            return Ok(());
        }
    }
    let table = Table::of(&["queue", "purged"], [row![queue, jobs]]);
    context.print_changes(&table, |row| format!("Jobs purged: {}.", row[1]))
}

/// Returns the call that purges the jobs of the question. Those of a broker that fails lie outside the bounds, so they stay.
async fn agreed_purge(admin: &Admin, brokers: &[i32], queue: &str, consent: Consent) -> Result<OperatorCall> {
    let purge_all = OperatorCall::PurgeQueue(queue.into());
    if consent.is_given() {
        return Ok(purge_all);
    }
    let question = format!("Skip all jobs of queue {queue} that are not running?");
    let mut plan = PurgePlan::default();
    let mut failure = None;
    for broker in brokers {
        match operator::call::<PurgePlan>(admin, *broker, &OperatorCall::PlanPurge(queue.into())).await {
            Ok(part) => {
                plan.jobs = plan.jobs.saturating_add(part.jobs);
                plan.bounds.extend(part.bounds);
            }
            // Release 0.6 has no plans.
            Err(it) if it.exit == Exit::Usage => {
                let jobs = backlog(admin, brokers, queue).await;
                consent.ask(&format!("{question}{jobs} Jobs that arrive before your answer go too."))?;
                return Ok(purge_all);
            }
            Err(it) => failure = failure.or(Some(it)),
        }
    }
    if let Some(failure) = failure.filter(|_| plan.bounds.is_empty()) {
        return Err(failure);
    }
    consent.ask(&format!("{question} Unfinished jobs: {}.", plan.jobs))?;
    Ok(OperatorCall::PurgePlanned(queue.into(), plan.bounds))
}

pub async fn delete(queue: &str, consent: Consent, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let brokers = operator::brokers(admin).await?;
    let plan = match ask_coordinator(admin, &brokers, queue, None).await {
        // The lookup knows similar names.
        Err(failure) if failure.exit == Exit::NotFound => {
            return lookup::queue(admin, queue).await.and(Err(failure));
        }
        plan => plan?,
    };
    let agreed = deleted(&plan);
    if consent.is_given() {
        crate::backup_checks::warn_of_deletion(admin, &agreed).await;
    } else {
        confirm_deletion(admin, &brokers, queue, &agreed, consent).await?;
    }
    let parts = ask_coordinator(admin, &brokers, queue, Some(&agreed)).await?;
    let mut kept = Vec::new();
    for QueueTopic { topic, kept_because } in &parts {
        if let Some(why) = kept_because {
            terminal::note(&format!("Kept topic {topic}, because {why}."));
            kept.push(&**topic);
        }
    }
    let table = Table::of(&["queue", "deleted_topics", "kept_topics"], [row![queue, deleted(&parts), kept]]);
    context.print_changes(&table, |row| match deleted(&parts).is_empty() {
        true => format!("Deleted queue {}.", row[0]),
        false => format!("Deleted queue {}, and its topics: {}.", row[0], row[1].replace(',', ", ")),
    })
}

/// Asks again, with new numbers, if the topics would lose more than the question has shown.
async fn confirm_deletion(
    admin: &Admin,
    brokers: &[i32],
    queue: &str,
    topics: &[&str],
    consent: Consent,
) -> Result {
    let names = match topics.is_empty() {
        true => String::new(),
        false => format!(", and these topics with all their records: {}", topics.join(", ")),
    };
    let look = async || deletion_plan::of_request(admin, topics, &|_, _| None).await;
    let mut plan = look().await;
    loop {
        let letters = list::open_letters(admin, brokers).await.get(queue).map(|it| shown(it.total()));
        let letters = letters.map(|count| format!(" Open dead letters: {count}.")).unwrap_or_default();
        let jobs = backlog(admin, brokers, queue).await;
        deletion_plan::show(&plan);
        consent.ask(&format!("Delete queue {queue}{names}?{jobs}{letters}"))?;
        let confirmation = plan.confirmation();
        plan = look().await;
        if plan.accept(&confirmation) {
            return Ok(());
        }
    }
}

fn deleted(parts: &[QueueTopic]) -> Vec<&str> {
    parts.iter().filter(|it| it.kept_because.is_none()).map(|it| &*it.topic).collect()
}

/// The other brokers answer with null.
async fn ask_coordinator(
    admin: &Admin,
    brokers: &[i32],
    queue: &str,
    agreed: Option<&[&str]>,
) -> Result<Vec<QueueTopic>> {
    let call =
        OperatorCall::DeleteQueue(queue.into(), agreed.map(|it| it.iter().map(|&it| it.into()).collect()));
    let mut failure = None;
    for broker in brokers {
        match operator::call(admin, *broker, &call).await {
            Ok(Some(parts)) => return Ok(parts),
            Ok(None) => {}
            Err(error) if error.exit == Exit::Unreachable => failure = failure.or(Some(error)),
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.unwrap_or_else(|| {
        Failure::new(Exit::Unreachable, "the queue is moving to another broker; try again")
    }))
}

/// A sentence for a question.
async fn backlog(admin: &Admin, brokers: &[i32], queue: &str) -> String {
    let description = describe::ask(admin, &mut brokers.to_vec(), queue).await;
    let jobs = description.ok().and_then(|it| describe::total(&it, "unfinished"));
    format!(" Unfinished jobs: {}.", shown(jobs))
}

fn shown(count: Option<impl ToString>) -> String {
    count.map_or("unknown".into(), |it| it.to_string())
}

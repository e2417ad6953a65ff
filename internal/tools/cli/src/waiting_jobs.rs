//! `ottla queue waiting` and `ottla queue cancel`: the scheduled jobs that have not reached their target.

use jiff::Timestamp;
use ottla_client::Admin;
use ottla_operator::{Cancelled, OperatorCall, ScheduleCall, ScheduledPage};
use ottla_text::amounts::counted;
use serde::de::DeserializeOwned;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    operator,
    table::{Cell, Format, Table, row},
    terminal,
};

/// The most jobs that the broker sends at a time.
const PAGE_ITEMS: u32 = 500;

#[derive(Debug, clap::Args)]
pub struct ListFlags {
    #[command(flatten)]
    jobs: Selection,
    /// The most jobs to show, from the one that is due first
    #[arg(long, short = 'n', value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("selector").required(true))]
pub struct CancelFlags {
    #[command(flatten)]
    jobs: Selection,
    /// All waiting jobs of the topic
    #[arg(long, group = "selector")]
    all: bool,
    #[command(flatten)]
    consent: terminal::Consent,
}

#[derive(Clone, Debug, clap::Args)]
struct Selection {
    /// The topic to which the jobs were produced. It may be deleted
    topic: String,
    /// Only the jobs with this key
    #[arg(long, short, group = "selector")]
    key: Option<String>,
    /// The same for a key that is no text
    #[arg(long, value_name = "BASE64", group = "selector")]
    key_base64: Option<String>,
}

pub async fn list(ListFlags { jobs, count }: ListFlags, context: &Context) -> Result {
    let admin = context.admin().await?;
    let mut call = jobs.call();
    let mut left = count;
    let mut table = Table::new(&["due", "target", "partition", "key", "key_base64", "preview"]);
    let last = loop {
        call.limit = Some(left.min(PAGE_ITEMS) as usize);
        let mut page: ScheduledPage = ask(&admin, &call).await?;
        for job in page.items.drain(..) {
            let due = time_cell(job.due, context.format);
            table.push(row![due, job.target, job.partition, job.key, job.key_base64, job.preview]);
            left = left.saturating_sub(1);
        }
        if let Some(why) = &page.incomplete {
            context.fail(Failure::new(Exit::NeedsAttention, format!("the list may be incomplete: {why}")));
        }
        if left == 0 || page.next.is_none() {
            break page;
        }
        call.after = page.next;
    };
    context.print_or(&table, "No waiting job matches.")?;
    if last.next.is_some() {
        terminal::note(&format!("The topic has {} waiting jobs. --count shows more.", last.waiting));
    }
    Ok(())
}

pub async fn cancel(CancelFlags { jobs, all, consent }: CancelFlags, context: &Context) -> Result {
    let admin = context.admin().await?;
    let mut call = ScheduleCall { cancels: true, all, ..jobs.call() };
    let mut cancelled = 0_u64;
    if all {
        consent.ask(&format!("Cancel all waiting jobs of {}?", jobs.topic))?;
    }
    loop {
        let answer: Cancelled = ask(&admin, &call).await?;
        cancelled = cancelled.saturating_add(answer.cancelled);
        let Some(next) = answer.next else { break };
        call.after = Some(next);
    }
    let table = Table::of(&["topic", "cancelled"], [row![jobs.topic, cancelled]]);
    context.print_changes(&table, |row| format!("Cancelled {} of {}.", counted(cancelled, "job"), row[0]))
}

/// The number of a topic's waiting jobs. `None` if the broker does not tell all of them.
pub async fn count(admin: &Admin, topic: &str) -> Option<u64> {
    let call = ScheduleCall { topic: topic.into(), limit: Some(1), ..ScheduleCall::default() };
    match ask::<ScheduledPage>(admin, &call).await {
        Ok(page) => page.incomplete.is_none().then_some(page.waiting),
        Err(failure) => (failure.exit == Exit::NotFound).then_some(0),
    }
}

impl Selection {
    fn call(&self) -> ScheduleCall {
        let Self { topic, key, key_base64 } = self.clone();
        ScheduleCall { topic, key, key_base64, ..ScheduleCall::default() }
    }
}

/// Any broker can answer.
async fn ask<T: DeserializeOwned>(admin: &Admin, call: &ScheduleCall) -> Result<T> {
    let broker = operator::brokers(admin).await?.first().copied().unwrap_or_default();
    operator::call(admin, broker, &OperatorCall::Schedule(call.clone())).await
}

/// People see a date that `deliver-at` takes, and programs get milliseconds since 1970.
pub fn time_cell(ms: i64, format: Format) -> Cell {
    match Timestamp::from_millisecond(ms) {
        Ok(time) if format == Format::Table => format!("{time:.0}").into(),
        _ => ms.into(),
    }
}

//! `ottla queue waiting` and `ottla queue cancel`: the scheduled jobs that have not reached their target.

use jiff::Timestamp;
use ottla_client::Admin;
use ottla_text::amounts::counted;
use serde::Deserialize;
use serde_json::{Value, json};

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

#[derive(Debug, clap::Args)]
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

/// The answer to a list or to a cancellation.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    items: Vec<Value>,
    waiting: i64,
    cancelled: i64,
    incomplete: Option<String>,
    next: Option<String>,
}

pub async fn list(ListFlags { jobs, count }: ListFlags, context: &Context) -> Result {
    let admin = context.admin().await?;
    let mut call = jobs.call();
    let mut left = count;
    let mut table = Table::new(&["due", "target", "partition", "key", "key_base64", "preview"]);
    let last = loop {
        call["limit"] = left.min(PAGE_ITEMS).into();
        let page = ask(&admin, &call).await?;
        for job in &page.items {
            let [target, key, binary, preview] =
                ["target", "key", "key_base64", "preview"].map(|it| job[it].as_str());
            table.push(row![
                time_cell(job["due"].as_i64(), context.format),
                target,
                job["partition"].as_i64(),
                key,
                binary,
                preview
            ]);
            left = left.saturating_sub(1);
        }
        if let Some(why) = &page.incomplete {
            context.fail(Failure::new(Exit::NeedsAttention, format!("the list may be incomplete: {why}")));
        }
        if left == 0 || page.next.is_none() {
            break page;
        }
        call["after"] = page.next.into();
    };
    context.print_or(&table, "No waiting job matches.")?;
    if last.next.is_some() {
        terminal::note(&format!("The topic has {} waiting jobs. --count shows more.", last.waiting));
    }
    Ok(())
}

pub async fn cancel(CancelFlags { jobs, all, consent }: CancelFlags, context: &Context) -> Result {
    let admin = context.admin().await?;
    let mut call = jobs.call();
    let mut cancelled = 0_i64;
    if all {
        consent.ask(&format!("Cancel all waiting jobs of {}?", jobs.topic))?;
    }
    (call["cancels"], call["all"]) = (true.into(), all.into());
    loop {
        let answer = ask(&admin, &call).await?;
        cancelled = cancelled.saturating_add(answer.cancelled);
        let Some(next) = answer.next else { break };
        call["after"] = next.into();
    }
    let table = Table::of(&["topic", "cancelled"], [row![jobs.topic, cancelled]]);
    context.print_changes(&table, |row| format!("Cancelled {} of {}.", counted(cancelled, "job"), row[0]))
}

/// Warns unless the broker knows that a deleted topic with a schedule has left no jobs.
pub async fn warn_after_deletion(admin: &Admin, topic: &str) {
    let count = match ask(admin, &json!({ "topic": topic, "limit": 1 })).await {
        Ok(answer) => format!(" ({})", answer.waiting),
        Err(failure) if failure.exit == Exit::NotFound => return,
        Err(_) => String::new(),
    };
    terminal::note(&format!(
        "warning: the scheduled jobs of {topic}{count} still arrive; `ottla queue cancel {topic} --all` cancels them"
    ));
}

impl Selection {
    fn call(&self) -> Value {
        json!({ "topic": self.topic, "key": self.key, "key_base64": self.key_base64 })
    }
}

/// Any broker can answer.
async fn ask(admin: &Admin, call: &Value) -> Result<Answer> {
    let broker = operator::brokers(admin).await?.first().copied().unwrap_or_default();
    operator::call(admin, broker, &json!({ "schedule": call })).await
}

/// People see a date that `deliver-at` takes, and programs get milliseconds since 1970.
pub fn time_cell(ms: Option<i64>, format: Format) -> Cell {
    match ms.map(Timestamp::from_millisecond) {
        Some(Ok(time)) if format == Format::Table => format!("{time:.0}").into(),
        _ => ms.into(),
    }
}

//! Lists and cancels the waiting records of a schedule, on any broker. HTTP and the command line make the same calls.
//!
//! A cancellation and an append both begin with a commit that takes the record from its route. So only one of them gets it.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use ottla_operator::{Cancelled, ScheduleCall, ScheduledPage, ScheduledRecord};
use ottla_records::TimestampMs;
use ottla_storage::{Destination, PendingRecord, QueueChange, Route, RouteSummary, StateStoreError};
use serde_json::{Value, json};
use thiserror::Error;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout},
};

use super::{
    context::Delivery,
    copies::{STEP_BYTES, open},
    scan::{Cursor, Scan},
    uncopied::Incomplete,
};
use crate::{
    DeletionProtected,
    metadata::route_sources::{detached, is_outgoing, is_retry, source_name},
};

/// A call searches for this long, and then returns a cursor. It also waits this long for its turn.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(4);
/// The usual and the greatest number of records in a page.
const PAGE: (usize, usize) = (50, 500);
/// A list shows this many bytes of a key and of a value.
const SHOWN_BYTES: usize = 256;
/// The step of a list without a key, which needs only the first records of each route.
const SHORT_STEP_BYTES: usize = 16 << 10;

#[derive(Debug, Error)]
pub enum ScheduleError {
    #[error("{0}")]
    Invalid(String),
    #[error("there is no topic {0} with a schedule.target, and no scheduled record comes from there")]
    NoSchedule(String),
    #[error("the broker is busy with scheduled records, or is stopping; try again")]
    Busy,
    #[error("records may still be waiting: {why}; try again. Cancelled so far: {cancelled}")]
    Unfinished { why: String, cancelled: u64 },
    #[error(transparent)]
    Protected(#[from] DeletionProtected),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// The line of a call in the audit log. `None` if it only reads, or was refused.
pub fn schedule_change(call: &ScheduleCall, outcome: &Result<Value, ScheduleError>) -> Option<&'static str> {
    call.cancels.then_some(match outcome {
        Ok(_) if call.all => "cancelled all scheduled records",
        Ok(_) => "cancelled the scheduled records of a key",
        Err(ScheduleError::Invalid(_) | ScheduleError::NoSchedule(_) | ScheduleError::Protected(_)) => {
            return None;
        }
        Err(_) => "may have cancelled some scheduled records",
    })
}

fn key_of(call: &ScheduleCall) -> Result<Option<Bytes>, ScheduleError> {
    match (&call.key, &call.key_base64, call.all) {
        (Some(text), None, false) => Ok(Some(text.clone().into())),
        (None, Some(text), false) => {
            STANDARD.decode(text).map(|it| Some(it.into())).map_err(|_| "the key is not valid Base64")
        }
        (None, None, all) if all || !call.cancels => Ok(None),
        _ => Err("give exactly one of key, key_base64 and all=true"),
    }
    .map_err(|why| ScheduleError::Invalid(why.into()))
}

fn cursor_of(call: &ScheduleCall) -> Result<Option<Cursor>, ScheduleError> {
    let parse = |text: &str| {
        let (due, number) = text.split_once('_')?;
        Some((TimestampMs(due.parse().ok()?), number.parse().ok()?))
    };
    let invalid = || ScheduleError::Invalid("after must be the field next of an earlier answer".into());
    call.after.as_deref().map(|it| parse(it).ok_or_else(invalid)).transpose()
}

impl Delivery {
    /// The caller must check the call's [permission](ScheduleCall::operation).
    pub async fn answer_schedule_call(&self, call: &ScheduleCall) -> Result<Value, ScheduleError> {
        let source = &*call.topic;
        let key = key_of(call)?;
        let after = cursor_of(call)?;
        let limit = call.limit.unwrap_or(PAGE.0);
        if !(1..=PAGE.1).contains(&limit) {
            return Err(ScheduleError::Invalid(format!("the limit must be from 1 to {}", PAGE.1)));
        }
        // Another broker may just have set the schedule or the protection, or added partitions.
        self.controller.catch_up().await?;
        if after.is_none()
            && self.with_schedule(source).is_none()
            && self.routes_from(source).await?.is_empty()
        {
            return Err(ScheduleError::NoSchedule(source.into()));
        }
        let mut cancelled = 0;
        let copied = if call.cancels && call.all {
            self.check_deletion_protection(source)?;
            self.skip_unread(source, &mut cancelled).await
        } else if after.is_none() {
            self.await_copies(source, key.as_ref()).await
        } else {
            Ok(())
        };
        let mut scan = Scan::new(self.routes_from(source).await?, after);
        if !call.cancels {
            let mut page = self.list(&mut scan, key.as_ref(), limit).await?;
            page.incomplete = copied.and(self.check_settled(&scan)).err().map(|it| it.to_string());
            return Ok(json!(page));
        }
        let next = match &key {
            Some(key) => self.cancel_key(&mut scan, key, &mut cancelled).await,
            None => self.cancel_routes(&scan.routes, &mut cancelled).await.map(|()| None),
        };
        self.waiting.changed.notify_one();
        match (next, copied.and(self.check_settled(&scan))) {
            (Ok(next), Ok(())) => Ok(json!(Cancelled { cancelled, next: next.map(cursor_text) })),
            (Err(why), _) => Err(ScheduleError::Unfinished { why: why.to_string(), cancelled }),
            (_, Err(why)) => Err(ScheduleError::Unfinished { why: why.to_string(), cancelled }),
        }
    }

    fn check_deletion_protection(&self, source: &str) -> Result<(), DeletionProtected> {
        let topics = self.catalog.topics();
        topics.named(source).map_or(Ok(()), |topic| topics.check_deletion_protection(topic))
    }

    pub(super) async fn routes_from(&self, source: &str) -> Result<Vec<RouteSummary>, StateStoreError> {
        let mut routes = self.env.storage.groups().routes().await?;
        routes.retain(|RouteSummary { route, .. }| {
            route.topic().is_some()
                && !route.has_dead_letters()
                && !is_outgoing(route)
                && !is_retry(route)
                && source_name(route) == source
        });
        Ok(routes)
    }

    /// A move puts records into routes that the scan does not know, or has passed.
    fn check_settled(&self, scan: &Scan) -> Result<(), Incomplete> {
        if scan.routes.iter().any(|it| self.moves_to(&it.route).is_some()) {
            Err(Incomplete::Moving)
        } else {
            Ok(())
        }
    }

    async fn list(
        &self,
        scan: &mut Scan,
        key: Option<&Bytes>,
        limit: usize,
    ) -> Result<ScheduledPage, ScheduleError> {
        let _turn = turn(&self.waiting.listing).await?;
        let mut items = BTreeMap::<Cursor, ScheduledRecord>::new();
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        let bytes = if key.is_some() { STEP_BYTES } else { SHORT_STEP_BYTES };
        // One item more than the limit shows that another page follows.
        let has_space = |items: &BTreeMap<Cursor, ScheduledRecord>, at: Cursor| {
            items.len() <= limit || items.last_key_value().is_some_and(|(last, _)| at < *last)
        };
        while let Some((summary, cursor)) = scan.route().zip(scan.cursor())
            && has_space(&items, cursor)
            && (Instant::now() < deadline || !scan.has_advanced())
        {
            let records = scan.peek(self.env.storage.groups(), bytes).await?;
            for (number, record) in &records {
                if has_space(&items, (record.due, *number)) && key.is_none_or(|key| has_key(record, key)) {
                    items.insert((record.due, *number), self.describe(&summary.route, record));
                }
                if items.len() > limit + 1 {
                    items.pop_last();
                }
            }
            scan.pass(&records);
        }
        let last = items.keys().nth(limit - 1).copied().filter(|_| items.len() > limit);
        let next = last.into_iter().chain(scan.cursor()).min();
        items.retain(|at, _| next.is_none_or(|next| *at <= next));
        let waiting: u64 = scan.routes.iter().map(|it| it.records).sum();
        let items = items.into_values().collect();
        Ok(ScheduledPage { items, waiting, incomplete: None, next: next.map(cursor_text) })
    }

    /// Returns the cursor if the time has run out.
    async fn cancel_key(
        &self,
        scan: &mut Scan,
        key: &Bytes,
        cancelled: &mut u64,
    ) -> Result<Option<Cursor>, ScheduleError> {
        let store = self.env.storage.groups();
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        while let Some(summary) = scan.route()
            && (Instant::now() < deadline || !scan.has_advanced())
        {
            // SQLite gives the numbers of deleted records to new ones, so nothing else may delete any during a step.
            let _turn = turn(&self.appending).await?;
            let records = scan.peek(store, STEP_BYTES).await?;
            let numbers = Vec::from_iter(records.iter().filter(|it| has_key(&it.1, key)).map(|it| it.0));
            let count = numbers.len() as u64;
            if count > 0 {
                match store.change_queues(vec![QueueChange::Take(summary.route.to_row(), numbers)]).await {
                    // Another broker has taken one of them.
                    Err(StateStoreError::Refused(_)) if Instant::now() < deadline => continue,
                    taken => taken?,
                }
            }
            *cancelled += count;
            scan.pass(&records);
        }
        Ok(scan.cursor())
    }

    /// Only renames the routes. `append.rs` then deletes their records in steps.
    async fn cancel_routes(&self, routes: &[RouteSummary], cancelled: &mut u64) -> Result<(), ScheduleError> {
        let rename = |RouteSummary { route, .. }: &RouteSummary| {
            let source = detached(route, &*self.env.random);
            QueueChange::Rename(
                route.to_row(),
                Route { source, destination: Destination::Cancelled }.to_row(),
            )
        };
        if !routes.is_empty() {
            self.env.storage.groups().change_queues(routes.iter().map(rename).collect()).await?;
        }
        *cancelled += routes.iter().map(|it| it.records).sum::<u64>();
        Ok(())
    }

    fn describe(&self, route: &Route, pending: &PendingRecord) -> ScheduledRecord {
        let partition = match &route.destination {
            Destination::Scheduled { topic, partition } => {
                self.catalog.topics().named(topic).map(|it| partition % it.partitions.len() as i32)
            }
            _ => None,
        };
        let shown = |bytes: &[u8]| bytes[..bytes.len().min(SHOWN_BYTES)].to_vec();
        let [key, value] = open(pending, |it| [it.key, it.value].map(|it| it.map(shown))).unwrap_or_default();
        let (key, key_base64) = match key.map(String::from_utf8).transpose() {
            Ok(text) => (text, None),
            Err(error) => (None, Some(STANDARD.encode(error.as_bytes()))),
        };
        let preview = value.map(|it| String::from_utf8_lossy(&it).into_owned());
        let target = route.topic().cloned();
        ScheduledRecord { due: pending.due.0, target, partition, key, key_base64, preview }
    }
}

async fn turn(turns: &Semaphore) -> Result<SemaphorePermit<'_>, ScheduleError> {
    timeout(SEARCH_TIMEOUT, turns.acquire()).await.ok().and_then(Result::ok).ok_or(ScheduleError::Busy)
}

fn has_key(pending: &PendingRecord, key: &[u8]) -> bool {
    open(pending, |it| it.key == Some(key)) == Some(true)
}

fn cursor_text((due, number): Cursor) -> String {
    format!("{}_{number}", due.0)
}

//! Moves the pages of large windows to the store and back. The window chooses them.
//!
//! A page is a pending record whose due time is its number. One commit adds or removes it and changes its row.

use std::{sync::Arc, time::Duration};

use ottla_coordinator::share::Acknowledgement;
use ottla_health::catalogue::QUEUE_REPEATS;
use ottla_records::TimestampMs;
use ottla_storage::{Destination, PendingRecord, QueueChange, Route, StateStoreError, conditions::Case};
use tokio::time::sleep;

use super::{context::QueueError, queue::Queue, table::Queues};
use crate::groups::share_rows;

/// The wait after a failure, and between two checks whether the store takes pages.
const PAUSE: Duration = Duration::from_secs(1);
/// After a failure, no page is written for this long. A store may refuse pages, and still take the rows.
const WRITE_PAUSE: Duration = Duration::from_secs(30);
/// The most pages that one late acknowledgement reads.
const LATE_PAGES_MAX: usize = 16;

impl Queues {
    /// Never returns.
    pub(crate) async fn move_pages(&self) {
        let mut takes_pages = false;
        let mut next_check = Duration::ZERO;
        let env = &self.context.env;
        loop {
            self.context.has_pages_to_move.notified().await;
            if env.clock.monotonic() >= next_check {
                // A refused page would end all locks of its queue. So the store must have space, and answer.
                let route = route_of(Arc::default(), 0);
                let last = (TimestampMs(i64::MAX), 0);
                takes_pages = !env.storage.metrics().is_disk_full
                    && env.storage.groups().pending_records_after(&route, last, 0).await.is_ok();
                next_check = env.clock.monotonic() + PAUSE;
            }
            let mut has_failed = false;
            for queue in self.all() {
                match queue.move_pages(takes_pages).await {
                    Ok(true) => self.context.has_pages_to_move.notify_one(),
                    Err(QueueError::Store(error)) => {
                        let Case { subject, names, .. } = queue.case(&"");
                        env.failures.failed_for(
                            names,
                            "keeping jobs in back-off",
                            &format_args!("{subject}: {error}"),
                        );
                        has_failed = true;
                    }
                    // The next fetch loads a dropped window again.
                    Ok(false) | Err(_) => {}
                }
            }
            if has_failed {
                takes_pages = false;
                next_check = env.clock.monotonic() + WRITE_PAUSE;
                sleep(PAUSE).await;
            }
        }
    }

    /// Cancels the pages of rows that were reset or deleted, whenever the timer asks for that. Never returns.
    pub(crate) async fn sweep_pages(&self) {
        loop {
            self.context.should_sweep_pages.notified().await;
            if let Err(error) = self.cancel_unused_pages().await
                && self.context.env.ownership.is_in_touch()
            {
                self.context.env.failures.failed("deleting old state of share groups", &error);
            }
        }
    }

    /// A row names its route in the commit that creates the route, and never returns to an id. So a route is unused if no row names
    /// it afterwards.
    pub async fn cancel_unused_pages(&self) -> Result<(), StateStoreError> {
        let store = self.context.env.storage.groups();
        let mut routes = store.routes().await?;
        let is_pages = |route: &Route| matches!(route.destination, Destination::WindowPages { .. });
        routes.retain(|it| is_pages(&it.route));
        while let Some(group) = routes.first().map(|it| it.route.source.clone()) {
            let origins = Vec::from_iter(store.shares(&group, None).await?.iter().map(share_rows::origin_of));
            for summary in &routes {
                if let Destination::WindowPages { id } = summary.route.destination
                    && summary.route.source == group
                    && origins.iter().all(|it| it.is_some_and(|it| it.pages_id != id))
                {
                    let cancelled =
                        Route { source: format!("#{id:x}").into(), destination: Destination::Cancelled };
                    store
                        .change_queues(vec![QueueChange::Rename(summary.route.to_row(), cancelled.to_row())])
                        .await?;
                    self.context.waiting.changed.notify_one();
                }
            }
            routes.retain(|it| it.route.source != group);
        }
        Ok(())
    }
}

impl Queue {
    /// Reads the pages that have records of these acknowledgements, since a late answer may count for them.
    pub(super) async fn page_in_for(&self, acknowledgements: &[Acknowledgement]) -> Result<(), QueueError> {
        for _ in 0..LATE_PAGES_MAX {
            let wanted = self.with(|it| {
                acknowledgements
                    .iter()
                    .find_map(|each| it.window.page_with(&each.offsets, &it.settings.rules))
            })?;
            let Some((start, number)) = wanted else { break };
            self.page_in(start, number).await?;
        }
        Ok(())
    }

    /// Writes all surplus runs, and reads one page. Returns whether it has read one.
    pub(super) async fn move_pages(&self, takes_pages: bool) -> Result<bool, QueueError> {
        let env = &self.context.env;
        let (written, wanted) = self.with(|it| {
            let mut pages = Vec::new();
            let now = env.clock.monotonic();
            while takes_pages && let Some((start, runs)) = it.window.page_out(it.origin.next_page, now) {
                let batch = share_rows::encode_page(start, &runs, &*env.clock);
                pages.push(PendingRecord { due: TimestampMs(it.origin.next_page.into()), batch });
                it.origin.next_page = it.origin.next_page.wrapping_add(1);
            }
            let written = (!pages.is_empty()).then(|| {
                if it.origin.pages_id == 0 {
                    it.origin.pages_id = share_rows::new_version(&*env.random) + 1;
                }
                let route = route_of(self.key.group.clone(), it.origin.pages_id);
                self.store(it, Some(QueueChange::Add(route.to_row(), pages)))
            });
            (written, it.window.wanted_page(&it.settings.rules, now))
        })?;
        if let Some(written) = written {
            written.await?;
        }
        let Some((start, number)) = wanted else { return Ok(false) };
        self.page_in(start, number).await.map(|()| true)
    }

    /// Does nothing if the window no longer has the page.
    async fn page_in(&self, start: i64, number: u32) -> Result<(), QueueError> {
        let env = &self.context.env;
        let due = TimestampMs(number.into());
        let (written, claim, id) = self.with(|it| (it.written.clone(), it.claim(), it.origin.pages_id))?;
        // A read could overtake the write of the page.
        written.await?;
        let route = route_of(self.key.group.clone(), id);
        let found = env.storage.groups().pending_records_after(&route, (due, i64::MIN), 0).await?;
        let found = found.into_iter().find(|(_, page)| page.due == due);
        let removal =
            found.as_ref().map(|(stored_as, _)| QueueChange::Remove(route.to_row(), vec![*stored_as]));
        let runs = found.and_then(|(_, page)| share_rows::decode_page(start, page.batch, &*env.clock));
        let is_lost = runs.is_none();
        let written = self.with(|it| {
            (it.claim() == claim && it.window.page_in((start, number), runs.unwrap_or_default())).then(|| {
                it.window.tick(&it.settings.rules, env.clock.monotonic());
                self.store(it, removal)
            })
        })?;
        if let Some(written) = written.filter(|_| is_lost) {
            // This fails if another leader has taken the page.
            written.await?;
            env.conditions.raise(&QUEUE_REPEATS, self.case(&format_args!("from offset {start} on")));
        }
        Ok(())
    }
}

pub(super) fn route_of(group: Arc<str>, id: i64) -> Route {
    Route { source: group, destination: Destination::WindowPages { id } }
}

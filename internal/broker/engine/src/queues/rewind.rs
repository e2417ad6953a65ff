//! Moves share groups and schedules back if they are ahead of their logs, and counts the jobs that they have lost.
//!
//! A repair, or a power cut with `durability=os`, can cut a log. Its next records then get offsets that count as finished. Only the
//! start of a broker can tell them from the lost ones, because no producer has written yet.

use ottla_coordinator::share::Window;
use ottla_health::catalogue::SKIPPED_RECORDS;
use ottla_records::Offset;
use ottla_storage::{
    Log, QueueChange, ShareRow, StateStoreError,
    conditions::{Case, Named},
};

use super::table::Queues;
use crate::{consumers::StoredGroups, groups::share_rows};

impl Queues {
    /// A single broker calls this before it takes records. A cluster commits its logs and its rows in the same database.
    pub(crate) async fn rewind(&self) -> Result<(), StateStoreError> {
        let store = self.context.env.storage.groups();
        if store.shared_topics().await?.is_empty() {
            return Ok(());
        }
        // The empty name belongs to schedules.
        self.rewind_group("").await?;
        let mut groups = StoredGroups::share_groups(store);
        while let Some(group) = groups.next().await? {
            self.rewind_group(&group.id).await?;
        }
        Ok(())
    }

    async fn rewind_group(&self, group: &str) -> Result<(), StateStoreError> {
        let store = self.context.env.storage.groups();
        let topics = self.context.catalog.topics();
        let mut changes = Vec::new();
        for row in store.shares(group, None).await? {
            let Some(topic) = topics.with_id(row.key.partition.topic) else { continue };
            let Some(log) = topic.partition(row.key.partition.partition.0) else { continue };
            let rewound = self.rewound(&row, &**log);
            self.report_stored_deletion(rewound.as_ref().unwrap_or(&row), topic, log);
            changes.extend(rewound.map(QueueChange::Reset));
        }
        if changes.is_empty() {
            return Ok(());
        }
        let who = if group.is_empty() { "a schedule".into() } else { format!("the share group {group:?}") };
        let partitions = changes.len();
        match store.change_queues(changes).await {
            // No condition: the queue misses none of the records that the log has.
            Ok(()) => tracing::warn!(partitions, "{who} was ahead of the log, and continues at its end"),
            // The broker must start, so that the operator can delete topics.
            Err(error @ StateStoreError::DiskFull) => {
                let why = format!("it is ahead of the log, and may skip new records: {error}");
                let mut case = Case::new(&who, &why);
                case.names.extend((!group.is_empty()).then(|| Named::Group(group.into())));
                self.context.env.conditions.raise(&SKIPPED_RECORDS, case);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// `None` unless the row knows offsets that its log lacks.
    fn rewound(&self, row: &ShareRow, log: &dyn Log) -> Option<ShareRow> {
        let bounds = log.bounds();
        let clock = &*self.context.env.clock;
        let (before, mut origin) = share_rows::decode(row, clock).zip(share_rows::origin_of(row))?;
        let end = bounds.high_watermark.0;
        let known_end = before.end().max(row.log.1.0);
        if !(0..known_end).contains(&end) {
            return None;
        }
        let unfinished = |window: &Window, end: i64| end - window.start() - window.finished();
        let jobs = unfinished(&before, known_end);
        let mut window = before.cut(end).unwrap_or(before);
        if let lost @ 1.. = jobs - unfinished(&window, end)
            && !row.key.group.is_empty()
        {
            let mut history = window.history();
            history.counts.deleted = history.counts.deleted.saturating_add_signed(lost);
            let runs = Vec::from_iter(window.runs().map(|(_, run)| run));
            window = Window::new(window.start(), history, runs)?;
            origin.deleted_at = clock.wall();
        }
        Some(ShareRow {
            key: row.key.clone(),
            version: row.version,
            start: Offset(window.start()),
            finished: window.finished(),
            log: (bounds.log_start, bounds.high_watermark),
            state: share_rows::encode(&window, origin, clock).into(),
        })
    }
}

//! Moves share groups and schedules back if they are ahead of their logs.
//!
//! A repair, or a power cut with `durability=os`, can cut a log. Its next records then get offsets that count as finished. Only the
//! start of a broker can tell them from the lost ones, because no producer has written yet.

use ottla_records::Offset;
use ottla_storage::{
    GroupKind, QueueChange, ShareRow, StateStoreError,
    conditions::{Case, Named},
};

use super::table::Queues;
use crate::{failures::SKIPPED_RECORDS, share_rows};

/// How many groups are listed at a time.
const PAGE: usize = 1000;

impl Queues {
    /// A single broker calls this before it takes records. A cluster commits its logs and its rows in the same database.
    pub(crate) async fn rewind(&self) -> Result<(), StateStoreError> {
        let store = self.context.env.storage.groups();
        if store.shared_topics().await?.is_empty() {
            return Ok(());
        }
        // The empty name belongs to schedules.
        self.rewind_group("").await?;
        let mut last = None;
        while let page @ [.., end] = &store.list_groups(last.as_deref(), PAGE).await?[..] {
            for group in page.iter().filter(|it| it.kind == Some(GroupKind::Share)) {
                self.rewind_group(&group.id).await?;
            }
            last = Some(end.id.clone());
        }
        Ok(())
    }

    async fn rewind_group(&self, group: &str) -> Result<(), StateStoreError> {
        let store = self.context.env.storage.groups();
        let rows = store.shares(group, None).await?;
        let changes = Vec::from_iter(rows.iter().filter_map(|it| self.rewound(it)).map(QueueChange::Reset));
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

    /// `None` unless the row is ahead of its log.
    fn rewound(&self, row: &ShareRow) -> Option<ShareRow> {
        let (at, clock) = (row.key.partition, &*self.context.env.clock);
        let bounds = self.context.catalog.topics().with_id(at.topic)?.partition(at.partition.0)?.bounds();
        let window = share_rows::decode(row, clock)?.cut(bounds.high_watermark.0)?;
        Some(ShareRow {
            key: row.key.clone(),
            version: row.version,
            start: Offset(window.start()),
            finished: window.finished(),
            log: (bounds.log_start, bounds.high_watermark),
            state: share_rows::encode(&window, share_rows::origin_of(row)?, clock).into(),
        })
    }
}

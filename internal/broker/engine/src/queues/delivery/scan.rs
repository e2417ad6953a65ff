//! Reads the pending records of several routes in steps, roughly by due time. So one cursor tells how far all routes are read.

use std::collections::BTreeSet;

use ottla_records::TimestampMs;
use ottla_storage::{PendingRecord, QueueStore, RouteSummary, StateStoreError};

/// The due time and the number of a pending record.
pub(super) type Cursor = (TimestampMs, i64);

pub(super) struct Scan {
    pub(super) routes: Vec<RouteSummary>,
    start: Cursor,
    /// The routes that may have more records: how far each is read, and its index.
    open: BTreeSet<(Cursor, usize)>,
}

impl Scan {
    pub(super) fn new(routes: Vec<RouteSummary>, after: Option<Cursor>) -> Self {
        let start = after.unwrap_or((TimestampMs(i64::MIN), 0));
        let open = routes.iter().map(|it| start.max((it.first_due, -1))).zip(0..).collect();
        Self { routes, start, open }
    }

    /// All records up to here are read. `None` at the end.
    pub(super) fn cursor(&self) -> Option<Cursor> {
        self.open.first().map(|it| it.0)
    }

    pub(super) fn has_advanced(&self) -> bool {
        self.cursor() != Some(self.start)
    }

    /// The route of the next step.
    pub(super) fn route(&self) -> Option<&RouteSummary> {
        self.open.first().map(|it| &self.routes[it.1])
    }

    /// Reads the records of the next step, and stays before them.
    pub(super) async fn peek(
        &self,
        store: &dyn QueueStore,
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError> {
        let Some(&(after, index)) = self.open.first() else { return Ok(Vec::new()) };
        store.pending_records_after(&self.routes[index].route, after, bytes).await
    }

    /// Moves behind the result of [`peek`](Self::peek).
    pub(super) fn pass(&mut self, records: &[(i64, PendingRecord)]) {
        if let (Some((_, index)), Some((number, last))) = (self.open.pop_first(), records.last()) {
            self.open.insert(((last.due, *number), index));
        }
    }
}

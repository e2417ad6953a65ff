//! Takes over a database that is older than the bucket. Running clients may still rely on the changes that it has lost.

use futures_util::future::try_join_all;
use ottla_records::{Outcome, ProducerInstance};
use ottla_storage::{
    SchemaChange, SchemaKey, SchemaStore, StateStoreError, TransactionChange, TransactionRow,
    clock_numbers::lowest_producer_id,
};

use crate::{meta::Meta, shared::Shared};

const PAGE: usize = 500;

/// Fences all brokers and all transactional producers. A transaction that is open here has lost records, or has ended since.
pub(super) async fn take_over(shared: &Shared, meta: &dyn Meta) -> Result<(), StateStoreError> {
    tracing::warn!(
        "the database is older than the bucket: it was restored, or has lost commits. The cluster continues from its state, and \
         aborts the open transactions"
    );
    meta.forget_other_incarnations().await?;
    skip_schema_ids(&*shared.stores).await?;
    let (stores, now) = (&shared.stores, shared.environment.clock.wall());
    let mut first = String::new();
    while let rows @ [.., last] = &stores.load_transactions(&first, PAGE).await?[..] {
        first = format!("{}\0", last.id);
        let ids = stores.reserve_producer_ids(rows.len() as u32, lowest_producer_id(now)).await?;
        let fence = |(row, id): (&TransactionRow, i64)| {
            let row = TransactionRow {
                producer: ProducerInstance::new(id, 0),
                previous: Some(row.producer),
                is_previous_fenced: true,
                outcome: row.outcome.or(row.started_at.map(|_| Outcome::Abort)),
                updated_at: now,
                ..row.clone()
            };
            stores.change_transaction(TransactionChange { row, partitions: Vec::new(), offsets: None })
        };
        try_join_all(rows.iter().zip(ids.first.0..).map(fence)).await?;
    }
    Ok(())
}

/// Skips the schema ids that the lost changes may have given out.
async fn skip_schema_ids(store: &dyn SchemaStore) -> Result<(), StateStoreError> {
    let (mut seen, mut highest) = (0, None);
    loop {
        let rows = store.schema_rows(seen, PAGE).await?;
        for row in &rows {
            seen = row.revision;
            if let SchemaKey::Schema(id) = row.key {
                highest = highest.max(Some(id));
            }
        }
        if rows.len() < PAGE {
            let Some(skip) = highest.and_then(SchemaChange::skipping_ids) else { return Ok(()) };
            if store.change_schemas(seen, vec![skip]).await? {
                return Ok(());
            }
        }
    }
}

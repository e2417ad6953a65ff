//! Compares the broker's gauges and settings with their limits.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use ottla_health::{
    catalogue::{
        DURABILITY, LIMITED_PRODUCER, MEMORY_SHORT, MERGING_BEHIND, OUT_OF_TOUCH, SUBJECT_GROUPS,
        SUBJECT_QUEUES, SUBJECT_SCHEMAS, TRANSACTION_LONG,
    },
    transaction::{AGE_MAX, excessive_age},
};
use ottla_storage::conditions::{Case, Named};

use super::ConditionChecks;
use crate::settings::Durability;

pub(super) fn measure(checks: &ConditionChecks) {
    if let Some(bucket) = checks.env.storage.metrics().bucket {
        let lost = || Case::of_broker(&"it does not know the current leaders, topics and permissions");
        checks.set_case(&OUT_OF_TOUCH, (!checks.env.ownership.is_in_touch()).then(lost));
        // A failing bucket stops merging too, and has its own condition.
        let is_behind = !bucket.is_failing && is_almost_full(bucket.runs, bucket.runs_max);
        let behind =
            || Case::of_broker(&format_args!("its index has {} of {} entries", bucket.runs, bucket.runs_max));
        checks.set_case(&MERGING_BEHIND, is_behind.then(behind));
    } else {
        let is_unsynced = checks.env.settings().durability == Durability::Os;
        checks.set_case(&DURABILITY, is_unsynced.then(|| Case::of_broker(&"it has durability=os")));
    }
    memory(checks);
    checks.set_case(&TRANSACTION_LONG, long_transaction(checks));
    checks.env.conditions.set(&LIMITED_PRODUCER, limited_producers(checks));
}

fn is_almost_full(used: usize, limit: usize) -> bool {
    used > limit / 10 * 9
}

fn memory(checks: &ConditionChecks) {
    // Other processes, and work that needs no admission, change the free memory too.
    checks.env.headroom.measure();
    checks.catalog.measure_tiered_memory();
    let settings = checks.env.settings();
    let registry = checks.registry.size();
    let groups = checks.env.metrics.group_bytes.get().map_or(0, |it| it.load(Ordering::Relaxed));
    let uses = [
        (SUBJECT_GROUPS, is_almost_full(groups, settings.memory.groups), groups),
        (SUBJECT_QUEUES, checks.queues.is_memory_almost_full(), checks.queues.memory().used()),
        (SUBJECT_SCHEMAS, registry.is_almost_full, registry.bytes),
    ];
    let cases = uses
        .into_iter()
        .filter(|(_, is_short, _)| *is_short)
        .map(|(subject, _, bytes)| Case::new(subject, &format_args!("{} KiB are in use", bytes >> 10)));
    checks.env.conditions.set(&MEMORY_SHORT, cases.collect());
}

fn long_transaction(checks: &ConditionChecks) -> Option<Case> {
    let transactions = checks.transactions.transaction_metrics();
    let (start, id) = transactions.oldest?;
    let minutes = excessive_age(start.0, checks.env.clock.wall().0, AGE_MAX)?.as_secs() / 60;
    let detail = format!("open for {minutes} minutes, and the oldest of {}", transactions.open);
    Some(Case::new(&id, &detail).with_argument(&id).naming(Named::TransactionalId(id.to_string())))
}

fn limited_producers(checks: &ConditionChecks) -> Vec<Case> {
    let connections = checks.env.metrics.connections.all();
    let clients = connections.iter().filter(|it| it.usage.window.is_limit()).map(|it| {
        format!("{:?} at {}", it.names.lock().client_id.as_deref().unwrap_or_default(), it.peer.ip())
    });
    BTreeSet::from_iter(clients)
        .iter()
        .map(|it| Case::new(it, &"its batches have the default size"))
        .collect()
}

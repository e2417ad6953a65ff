//! Takes over a database that is older than the bucket, or than a broker remembers, or that may be a backup. Running clients may
//! still rely on the changes that it has lost.
//!
//! A broker that finds such a loss may stop. So it leaves a note in the database, and each broker that joins reports it.

use std::time::Duration;

use futures_util::future::try_join_all;
use ottla_health::catalogue::DATABASE_RESTORED;
use ottla_records::{LeaderEpoch, Outcome, ProducerInstance, TimestampMs};
use ottla_storage::{
    GroupListing, GroupStore, SHARDS, SchemaChange, SchemaKey, SchemaStore, Shard, StateStoreError,
    TransactionChange, TransactionRow, changes_after_restore,
    clock_numbers::lowest_producer_id,
    conditions::{AFTER_LOSS, Case},
};
use tokio::time::{Instant, sleep};

use super::{gaps::leave_gaps, last_commit};
use crate::{
    incarnation::Incarnation,
    mark::WATCH_INTERVAL,
    membership::Member,
    meta::{BrokerRow, Condition, Fact, Lost, Meta, ShardSet},
};

const PAGE: usize = 500;
/// A group can be large.
const GROUPS_AT_ONCE: usize = 100;
/// How long a new process waits at least for a running broker to follow a failover.
const WITNESS_WAIT: Duration = Duration::from_secs(5);
/// The longest pause before an attempt. It is random, so that two brokers do not keep fencing each other.
const PAUSE_MS_MAX: u64 = 5000;
/// Another broker's takeover counts as stuck if it has not finished a page for this long.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// For this long, a takeover keeps an earlier note, which may know of lost records.
const SAME_LOSS_WITHIN: Duration = Duration::from_secs(600);
const LOST_RECORDS: &str = "the database has lost acknowledged records: it has failed over to a standby that was behind, or was restored";

/// Raises the condition for a loss that another process has noted.
pub(super) async fn recall_loss(member: &Member, meta: &dyn Meta) -> Result<(), Lost> {
    // Raising it again would prolong it.
    if let Some(detail) = meta.recent_loss(AFTER_LOSS.unwrap_or_default()).await?
        && member.conditions.cases(DATABASE_RESTORED.code).iter().all(|case| case.detail != detail)
    {
        member.conditions.raise(&DATABASE_RESTORED, member.bucket.with_check(Case::of_broker(&detail)));
    }
    Ok(())
}

/// Notes that this broker misses records. It stops in any case, and its log has the reason.
pub(super) async fn note_lost_records(meta: &dyn Meta) {
    let _ = meta.note_loss(LOST_RECORDS).await;
}

/// Whether a new process must take a database without a bucket for a backup: it lacks this machine's last commit, or its
/// tables have moved since brokers were running on them. If a broker still runs, it knows better, and notes the new location.
pub(super) async fn may_be_backup(member: &Member, meta: &dyn Meta) -> Result<bool, Lost> {
    let brokers = meta.roster().await?.brokers;
    let has_moved = meta.has_moved().await?;
    let is_serving = |row: &BrokerRow| row.is_connected && row.condition != Condition::TakingOver;
    if !brokers.iter().any(is_serving) && last_commit::is_lost(member, meta).await? {
        return Ok(true);
    }
    if brokers.iter().all(|row| !row.is_connected) && has_moved == brokers.is_empty() {
        let event = if has_moved {
            "has moved since the brokers stopped"
        } else {
            "lists brokers that did not stop in order"
        };
        // No condition: a planned move or a crash looks the same, and loses nothing.
        tracing::warn!(
            "the database {event}. If you have restored an older state, restart all producers that use transactions, \
             because the cluster cannot tell what is lost"
        );
    }
    if !has_moved || brokers.is_empty() {
        return Ok(false);
    }
    let until = Instant::now() + WITNESS_WAIT + random_pause(member);
    tracing::info!("the database has moved: waiting a few seconds for a broker that knows its last commits");
    while Instant::now() < until {
        sleep(WATCH_INTERVAL).await;
        if !meta.has_moved().await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether all brokers of a cluster without a bucket were down, so that none could notice a restore. The first start after an
/// import does not count: no broker has noted a location yet.
pub(super) async fn may_be_unnoticed_backup(member: &Member, meta: &dyn Meta) -> Result<bool, Lost> {
    // A broker notes the location after it has joined, so the roster comes second.
    Ok(member.bucket.is_database()
        && meta.fact(Fact::Location).await?.is_some()
        && meta.roster().await?.brokers.iter().all(|row| !row.is_connected))
}

/// Makes consumers fetch their offsets again, which costs each group a rebalance. Transactions go on.
pub(super) async fn make_groups_rejoin(member: &Member, meta: &dyn Meta) -> Result<(), Lost> {
    for row in meta.roster().await?.brokers.iter().filter(|row| !row.is_connected) {
        meta.fence(row.incarnation, row.heartbeat).await?;
    }
    // Another broker may have started meanwhile, and must not serve a group whose rows change.
    let shards = ShardSet::from_iter(meta.claim(ShardSet::ALL, LeaderEpoch(0)).await?.iter().map(|it| it.0));
    let is_affected = |group: &GroupListing| group.has_members && shards.contains(Shard::of_name(&group.id));
    let ended = end_memberships(&*member.stores, meta, member.time.now_for_numbers(), is_affected).await;
    ended.map_err(|error| Lost(error.to_string().into()))?;
    meta.release(shards).await
}

/// Waits while another broker takes over, because a second takeover would interrupt it. With many transactional ids, none would
/// then finish. Returns whether such a takeover has ended.
pub(super) async fn await_other_takeover(meta: &dyn Meta) -> Result<bool, Lost> {
    let mut seen = Vec::new();
    let mut changed_at = Instant::now();
    loop {
        let mut rows = meta.roster().await?.brokers;
        rows.retain(|row| row.is_connected && row.condition == Condition::TakingOver);
        let Some(other) = rows.first() else { return Ok(!seen.is_empty()) };
        if seen.is_empty() {
            tracing::info!("waiting for broker {}, which fences the clients after a restore", other.node.id);
        }
        if rows != seen {
            seen = rows;
            changed_at = Instant::now();
        } else if changed_at.elapsed() >= STUCK_AFTER {
            return Ok(false);
        }
        sleep(WATCH_INTERVAL).await;
    }
}

/// Fences all brokers, group members and transactional producers. A transaction that is open here has lost records, or has ended since.
pub(super) async fn take_over(
    member: &Member,
    incarnation: &Incarnation,
    was_running: bool,
) -> Result<(), StateStoreError> {
    let meta = &*incarnation.meta;
    if member.bucket.is_database() {
        let taken = take_over_without_mark(member, incarnation, was_running).await;
        if taken.is_err() {
            meta.close();
            sleep(random_pause(member)).await;
        }
        return taken;
    }
    let detail = "the database is older than the bucket, and now owns it. If you are only testing a backup, stop its brokers: \
                  they keep the original's brokers out, and later they delete the original's records";
    report_loss(member, meta, detail).await?;
    meta.forget_other_incarnations().await?;
    leave_gaps(member, incarnation).await?;
    fence_clients(member, meta).await
}

async fn report_loss(member: &Member, meta: &dyn Meta, detail: &str) -> Result<(), Lost> {
    member.conditions.raise(&DATABASE_RESTORED, member.bucket.with_check(Case::of_broker(&detail)));
    match meta.recent_loss(SAME_LOSS_WITHIN).await? {
        Some(_) => Ok(()),
        None => meta.note_loss(detail).await,
    }
}

fn random_pause(member: &Member) -> Duration {
    Duration::from_millis(member.random.next_u64() % PAUSE_MS_MAX)
}

/// No mark keeps the other brokers out, so this one holds all shards meanwhile.
async fn take_over_without_mark(
    member: &Member,
    incarnation: &Incarnation,
    was_running: bool,
) -> Result<(), StateStoreError> {
    let meta = &*incarnation.meta;
    let cause = if was_running {
        "has lost commits of this broker: it was restored, or has failed over to a standby that was behind"
    } else {
        "may have lost commits: it was restored, or has failed over while all brokers were down"
    };
    report_loss(member, meta, &format!("the database {cause}")).await?;
    // Clients ignore a leader whose epoch is lower than one that they know. So it must rise even if a clock is behind.
    let highest = member.status.view.borrow().leaders.iter().map(|it| it.epoch.0).max().unwrap_or(0);
    meta.forget_other_incarnations().await?;
    if meta.claim(ShardSet::ALL, LeaderEpoch(highest.saturating_add(1))).await?.len() < SHARDS {
        return Err(StateStoreError::Refused("another broker has joined during the takeover".into()));
    }
    leave_gaps(member, incarnation).await?;
    fence_clients(member, meta).await?;
    meta.note_location().await?;
    last_commit::outdate_all(member, meta).await?;
    Ok(meta.release(ShardSet::ALL).await?)
}

async fn fence_clients(member: &Member, meta: &dyn Meta) -> Result<(), StateStoreError> {
    let stores = &member.stores;
    let now = member.time.now_for_numbers();
    skip_schema_ids(&**stores, now).await?;
    end_memberships(&**stores, meta, now, |group| group.kind.is_some()).await?;
    let mut first = String::new();
    while let rows @ [.., last] = &stores.load_transactions(&first, PAGE).await?[..] {
        meta.keep_alive().await?;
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

/// Makes the [changes of a restore](changes_after_restore) to groups.
async fn end_memberships(
    store: &dyn GroupStore,
    meta: &dyn Meta,
    now: TimestampMs,
    is_affected: impl Fn(&GroupListing) -> bool,
) -> Result<(), StateStoreError> {
    let mut after = None;
    while let page @ [.., last] = &store.list_groups(after.as_deref(), GROUPS_AT_ONCE).await?[..] {
        meta.keep_alive().await?;
        after = Some(last.id.clone());
        let affected = page.iter().filter(|it| is_affected(it));
        let groups = try_join_all(affected.map(|it| store.load_group(&it.id))).await?;
        let changes =
            Vec::from_iter(groups.into_iter().flatten().flat_map(|it| changes_after_restore(it, now)));
        if !changes.is_empty() {
            store.change_groups(changes).await?;
        }
    }
    Ok(())
}

/// Skips the schema ids that the lost changes may have given out.
async fn skip_schema_ids(store: &dyn SchemaStore, now: TimestampMs) -> Result<(), StateStoreError> {
    let mut seen = 0;
    let mut highest = 0;
    loop {
        let rows = store.schema_rows(seen, PAGE).await?;
        for row in &rows {
            seen = row.revision;
            if let SchemaKey::Schema(id) = row.key {
                highest = highest.max(id);
            }
        }
        if rows.len() < PAGE {
            let Some(skip) = SchemaChange::skipping_ids(highest, Some(now)) else { return Ok(()) };
            if store.change_schemas(seen, vec![skip]).await? {
                return Ok(());
            }
        }
    }
}

//! Balances the brokers by traffic and by partitions. Each broker reports its traffic, and one stores a plan.
//!
//! `planner` decides when to move shards, and [`assignment`](crate::assignment) decides which.
//!
//! A plan only steers claims and handovers. So a wrong or missing plan never costs data.

mod planner;

use std::convert::Infallible;

use bytes::Bytes;
use ottla_records::LeaderEpoch;
use ottla_storage::{SHARDS, Shard};
use tokio::time::{Instant, sleep, timeout_at};

use self::planner::Planner;
use crate::{
    assignment::targets::Targets,
    format::plan::{Plan, decode_traffic, encode_traffic},
    incarnation::Incarnation,
    meta::{Lost, Meta, Roster},
    options::Options,
    state::State,
};

/// After this many checks without a new owner, each report covers all shards of its broker.
const SETTLING_CHECKS: u32 = 2;

/// Reports and plans until the incarnation ends.
pub(super) async fn run(
    state: &State,
    options: &Options,
    incarnation: &Incarnation,
) -> Result<Infallible, Lost> {
    tokio::select! {
        biased;
        lost = report(state, options, &*incarnation.meta) => lost,
        lost = plan(options, incarnation) => lost,
    }
}

/// Stores the traffic of the shards that this broker has served for a whole interval.
async fn report(state: &State, options: &Options, meta: &dyn Meta) -> Result<Infallible, Lost> {
    let mut before = counted_bytes(state);
    let mut began = Instant::now();
    let mut stored = Bytes::new();
    loop {
        sleep(options.balance_interval).await;
        let now = counted_bytes(state);
        let seconds = began.elapsed().as_secs_f64();
        let rates = (0..).zip(before.into_iter().zip(&now)).filter_map(|(shard, (before, now))| {
            let ((old_epoch, old), (epoch, new)) = before.zip(*now)?;
            (epoch == old_epoch && new > old).then(|| (shard, ((new - old) as f64 / seconds) as u32))
        });
        let report = encode_traffic(&Vec::from_iter(rates));
        before = now;
        began = Instant::now();
        if report != stored {
            meta.report_traffic(report.clone()).await?;
            stored = report;
        }
    }
}

/// For each served shard, its epoch and the bytes that clients have produced and consumed.
fn counted_bytes(state: &State) -> Vec<Option<(LeaderEpoch, u64)>> {
    let state = state.read();
    let mut shards = Vec::from_iter(Shard::all().map(|shard| Some((state.shards.epoch(shard)?, 0))));
    for log in state.logs.all().keys().filter_map(|log| state.open.get(*log)) {
        if let Some((_, bytes)) = &mut shards[Shard::of_log(log.id).index()] {
            *bytes += log.traffic.bytes_in.get() + log.traffic.bytes_out.get();
        }
    }
    shards
}

/// Plans while this broker has the lowest node id. Two planners do no harm: a plan replaces only the one that it was made from.
async fn plan(options: &Options, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let meta = &*incarnation.meta;
    let interval = options.balance_interval;
    let me = options.node.id;
    let mut rosters = incarnation.roster.subscribe();
    let mut due = Instant::now() + interval;
    let mut planner = Planner::default();
    let mut noted = None;
    let mut owners = Vec::new();
    let mut settled_checks = 0;
    loop {
        let _ = timeout_at(due, rosters.changed()).await;
        let roster = rosters.borrow_and_update().clone();
        let targets = Targets::of(&roster);
        if targets.nodes.first() != Some(&me) {
            planner = Planner::default();
            noted = None;
            due = Instant::now() + interval;
            continue;
        }
        let seen = Some((roster.plan.version, targets.nodes.clone()));
        let is_changed = std::mem::replace(&mut noted, seen.clone()) != seen;
        let plan = if is_changed && planner.note_brokers(&targets) {
            Some(planner.scale(&targets, &meta.partitions().await?))
        } else if !options.balances {
            due = Instant::now() + interval;
            None
        } else if Instant::now() >= due {
            settled_checks =
                if owners == roster.shards { SETTLING_CHECKS.min(settled_checks + 1) } else { 0 };
            owners.clone_from(&roster.shards);
            let sample = if settled_checks == SETTLING_CHECKS { sum(&meta.traffic().await?) } else { None };
            let plan = planner.check(&targets, &meta.partitions().await?, sample.as_deref());
            due = Instant::now() + interval;
            plan
        } else {
            None
        };
        if let Some(plan) = plan {
            store(meta, &roster, &plan).await?;
        }
    }
}

/// The traffic of each shard. `None` if a report cannot be read.
fn sum(reports: &[Bytes]) -> Option<Vec<u32>> {
    let mut shards = vec![0_u32; SHARDS];
    for report in reports {
        for (shard, traffic) in decode_traffic(report).ok()? {
            let total = shards.get_mut(usize::from(shard))?;
            *total = total.saturating_add(traffic);
        }
    }
    Some(shards)
}

async fn store(meta: &dyn Meta, roster: &Roster, plan: &Plan) -> Result<(), Lost> {
    let moving =
        plan.shards.iter().zip(Targets::of(roster).owners()).filter(|(shard, node)| shard.node != *node);
    let partitions: u64 = moving.map(|(shard, _)| u64::from(shard.partitions)).sum();
    if meta.store_plan(roster.plan.version, plan.encode()).await? && partitions > 0 {
        tracing::info!(partitions, "partitions move to balance the brokers");
    }
    Ok(())
}

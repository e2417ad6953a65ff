//! The transitions with which a broker comes to serve logs: it joins, claims shards, and installs the logs that it has read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_records::{LeaderEpoch, LogId};
use ottla_storage::{Shard, TimeJudge};

use super::{FoundLog, Owners, State};
use crate::{
    incarnation::Incarnation,
    meta::{ObjectRow, ShardSet},
};

impl State {
    pub(crate) fn join(&self, incarnation: Arc<Incarnation>) {
        self.change("join", |state| state.shards.set_incarnation(Some(incarnation)));
    }

    pub(crate) fn claim(&self, claimed: &[(Shard, LeaderEpoch)]) {
        self.change("claim", |state| state.shards.claim(claimed));
    }

    /// An object without users is given up for all served shards. So the shards, their objects and their logs appear together.
    pub(crate) fn serve(
        &self,
        shards: &ShardSet,
        objects: &[ObjectRow],
        logs: BTreeMap<LogId, FoundLog>,
        time: &TimeJudge,
    ) {
        self.add_logs("serve", |state| {
            state.shards.serve(shards);
            for row in objects {
                state.logs.add_object(row);
                let is_own = row.shards.without(state.shards.served()).is_empty();
                state.logs.set_foreign_bytes(row.id, if is_own { 0 } else { row.size });
            }
            let served = logs.into_values().filter(|found| shards.has_log(found.row.id));
            served.for_each(|found| state.logs.install(found, time));
        });
    }

    /// Replaces withheld logs with what a new read has found, if their shards are still in these epochs.
    pub(crate) fn serve_withheld(
        &self,
        withheld: impl Iterator<Item = (LogId, LeaderEpoch)>,
        objects: &[ObjectRow],
        mut logs: BTreeMap<LogId, FoundLog>,
        time: &TimeJudge,
    ) {
        self.add_logs("serve_withheld", |state| {
            let mut again = Vec::new();
            for (log, epoch) in withheld {
                if state.shards.epoch(Shard::of_log(log)) == Some(epoch) && state.logs.stop_withholding(log) {
                    match logs.remove(&log) {
                        Some(found) => again.push(found),
                        None => state.delete_log(log, None),
                    }
                }
            }
            // Another of these objects may belong to a commit under way, and must not count as unused.
            let needed = BTreeSet::from_iter(again.iter().flat_map(FoundLog::objects));
            objects.iter().filter(|row| needed.contains(&row.id)).for_each(|row| state.logs.add_object(row));
            again.into_iter().for_each(|found| state.logs.install(found, time));
        });
    }

    /// New logs may have markers waiting, and the engine must hear of them.
    fn add_logs(&self, name: &str, transition: impl FnOnce(&mut Owners)) {
        self.change(name, transition);
        self.status.announce();
        self.signals.to_verify.notify_one();
    }
}

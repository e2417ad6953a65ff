//! The statements for the balance of brokers, and the shards of new logs.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_storage::SHARDS;

use super::{
    brokers::hint,
    connection::{Columns, sql},
    session::Session,
};
use crate::{
    assignment::{log_shards, targets::Targets},
    meta::{Lost, StoredPlan},
};

/// A session's knowledge of the balance.
#[derive(Default)]
pub(super) struct KnownBalance {
    /// From the last roster. The next one has the plan's bytes only if its version differs.
    pub(super) plan: StoredPlan,
    pub(super) targets: Targets,
    /// The partitions of each shard, and how many more logs may be placed before they are counted again.
    partitions: Vec<u32>,
    logs_left: u32,
}

impl Session {
    /// The shards for new logs.
    pub(super) async fn next_shards(&self, count: u32) -> Result<Vec<i64>, Lost> {
        // Counting reads all logs. So a large cluster counts more rarely, and a new log costs the same at any size.
        if self.balance.lock().logs_left <= count {
            let partitions = self.count_partitions().await?;
            let mut known = self.balance.lock();
            known.logs_left = partitions.iter().sum::<u32>() / SHARDS as u32;
            known.partitions = partitions;
        }
        let first = self.link.created_logs.fetch_add(count.into(), Ordering::Relaxed);
        let seed = u64::from(self.link.node_id.cast_unsigned()) << 32;
        let known = &mut *self.balance.lock();
        known.logs_left = known.logs_left.saturating_sub(count);
        let shards = log_shards(&known.targets.owners(), &mut known.partitions, first, seed);
        Ok(shards.take(count as usize).map(|shard| shard as i64).collect())
    }

    pub(super) async fn count_partitions(&self) -> Result<Vec<u32>, Lost> {
        let mut partitions = vec![0; SHARDS];
        for row in self.read(sql!("SELECT (id % 1024)::int, count(*)::int FROM log GROUP BY 1")).await? {
            partitions[row.get::<_, i32>(0).unsigned_abs() as usize] = row.get::<_, i32>(1).unsigned_abs();
        }
        Ok(partitions)
    }

    pub(super) async fn replace_plan(&self, version: i64, plan: Bytes) -> Result<bool, Lost> {
        let replace = sql!(
            "WITH raised AS (
                 INSERT INTO counter VALUES ('plan', 1)
                 ON CONFLICT (name) DO UPDATE SET value = counter.value + 1 WHERE counter.value = $1 RETURNING name)
             INSERT INTO fact SELECT name, $2 FROM raised ON CONFLICT (name) DO UPDATE SET value = excluded.value RETURNING name",
            version,
            plan.to_vec(),
        );
        Ok(!self.write_or_end(vec![hint(), replace]).await?.is_empty())
    }

    pub(super) async fn replace_traffic(&self, report: Bytes) -> Result<(), Lost> {
        let replace = sql!(
            "INSERT INTO fact SELECT 'traffic:' || node, $2 FROM broker WHERE life = $1
             ON CONFLICT (name) DO UPDATE SET value = excluded.value",
            self.incarnation.0,
            report.to_vec(),
        );
        self.write_or_end(vec![replace]).await.map(drop)
    }

    pub(super) async fn read_traffic(&self) -> Result<Vec<Bytes>, Lost> {
        let rows = self.read(sql!("SELECT value FROM broker JOIN fact ON name = 'traffic:' || node")).await?;
        Ok(rows.iter().filter_map(|row| row.bytes(0)).collect())
    }
}

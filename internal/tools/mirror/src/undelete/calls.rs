//! Sends the calls that a single broker answers since 0.6.0. `ottla_engine::admin::undelete` defines their JSON.

use std::ops::Range;

use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    operator,
};
use ottla_client::Admin;
use serde_json::{Value, json};

use crate::topic::Side;

/// A call has at most 64 KiB, and the id of a group can take half of that.
const ITEMS_PER_CALL: usize = 500;

pub type TopicId = [u8; 16];

pub struct Calls {
    admin: Admin,
    broker: i32,
}

impl Calls {
    pub async fn to(admin: Admin) -> Result<Self> {
        let broker = operator::brokers(&admin).await?.pop();
        Ok(Self { admin, broker: broker.ok_or_else(|| Failure::other("the cluster lists no broker"))? })
    }

    /// The deleted topics of a name, each with whether it is restored. The latest comes first. `None` if the broker knows no calls.
    pub async fn deletions(&self, name: &str) -> Result<Option<Vec<(TopicId, bool)>>> {
        match operator::call(&self.admin, self.broker, &json!({"undelete": {"deletions": name}})).await {
            Err(failure) if failure.exit == Exit::Usage => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Moves a consumer group back to the first records. Returns whether it had members that read the topic, and must join again.
    /// `None` if the group belongs to the broker, and stays where it is.
    pub async fn restart(&self, group: &str, topic: &Side) -> Result<Option<bool>> {
        Ok(self.send("restart_group", json!({"group": group, "topic": topic.id})).await?.as_bool())
    }

    /// Lets a group begin at the first record of the partitions in which it has no offset, even if it has members.
    pub async fn begin(&self, group: &str, is_share: bool, topic: &Side, partitions: &[i32]) -> Result {
        let name = if is_share { "begin_queue" } else { "begin_group" };
        for partitions in partitions.chunks(ITEMS_PER_CALL) {
            self.send(name, json!({"group": group, "topic": topic.id, "partitions": partitions})).await?;
        }
        Ok(())
    }

    pub async fn finished_jobs(&self, queue: &str, topic: &Side, partition: i32) -> Result<Vec<Range<i64>>> {
        let mut all = Vec::<Range<i64>>::new();
        loop {
            let from = all.last().map_or(0, |it| it.end);
            let question = json!({"group": queue, "topic": topic.id, "partition": partition, "from": from});
            let call = json!({"undelete": {"finished_jobs": question}});
            let ranges: Vec<(i64, i64)> = operator::call(&self.admin, self.broker, &call).await?;
            if ranges.is_empty() {
                return Ok(all);
            }
            all.extend(ranges.into_iter().map(|(start, end)| start..end));
        }
    }

    /// Returns whether the queue had space for all ranges.
    pub async fn finish_jobs(
        &self,
        queue: &str,
        topic: &Side,
        partition: i32,
        ranges: &[Range<i64>],
    ) -> Result<bool> {
        for ranges in ranges.chunks(ITEMS_PER_CALL) {
            let ranges = Vec::from_iter(ranges.iter().map(|it| (it.start, it.end)));
            let change = json!({"group": queue, "topic": topic.id, "partition": partition, "ranges": ranges});
            if self.send("finish_jobs", change).await? != true {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// `ends` is the sum of the end offsets at the restore point. Returns how many more the deleted topic had.
    pub async fn complete(&self, deleted: TopicId, ends: i64, restored: &Side) -> Result<u64> {
        let lost =
            self.send("complete", json!({"topic": deleted, "ends": ends, "restored": restored.id})).await?;
        lost.as_u64()
            .ok_or_else(|| Failure::other("the broker has not counted the records after the restore point"))
    }

    async fn send(&self, name: &str, fields: Value) -> Result<Value> {
        operator::call(&self.admin, self.broker, &json!({"undelete": {name: fields}})).await
    }
}

//! Sends the calls that a single broker answers since 0.6.0. [`UndeleteCall`] defines them.

use std::ops::Range;

use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    operator,
};
use ottla_client::Admin;
use ottla_operator::{OperatorCall, UndeleteCall, WaitingCursor, WaitingPage, WaitingPiece};
use serde::de::DeserializeOwned;

use crate::topic::Side;

/// A call has at most 64 KiB, and the id of a group can take half of that.
const ITEMS_PER_CALL: usize = 500;
/// This leaves space for the escapes of JSON.
const PIECE_BYTES: usize = 48 << 10;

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
        match self.send(UndeleteCall::Deletions(name.into())).await {
            Err(failure) if failure.exit == Exit::Usage => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Moves a consumer group back to the first records. Returns whether it had members that read the topic, and must join again.
    /// `None` if the group belongs to the broker, and stays where it is.
    pub async fn restart(&self, group: &str, topic: &Side) -> Result<Option<bool>> {
        self.send(UndeleteCall::RestartGroup { group: group.into(), topic: id_of(topic)? }).await
    }

    /// Lets a group begin at the first record of the partitions in which it has no offset, even if it has members.
    pub async fn begin(&self, group: &str, is_share: bool, topic: &Side, partitions: &[i32]) -> Result {
        for partitions in partitions.chunks(ITEMS_PER_CALL) {
            let (group, topic, partitions) = (group.into(), id_of(topic)?, partitions.into());
            let call = match is_share {
                true => UndeleteCall::BeginQueue { group, topic, partitions },
                false => UndeleteCall::BeginGroup { group, topic, partitions },
            };
            self.send::<()>(call).await?;
        }
        Ok(())
    }

    pub async fn finished_jobs(&self, queue: &str, topic: &Side, partition: i32) -> Result<Vec<Range<i64>>> {
        let topic = id_of(topic)?;
        let mut all = Vec::<Range<i64>>::new();
        loop {
            let from = all.last().map_or(0, |it| it.end);
            let call = UndeleteCall::FinishedJobs { group: queue.into(), topic, partition, from };
            let ranges: Vec<(i64, i64)> = self.send(call).await?;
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
        let topic = id_of(topic)?;
        for ranges in ranges.chunks(ITEMS_PER_CALL) {
            let ranges = Vec::from_iter(ranges.iter().map(|it| (it.start, it.end)));
            let call = UndeleteCall::FinishJobs { group: queue.into(), topic, partition, ranges };
            if !self.send::<bool>(call).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Without this, an ordered topic and a view refuse copied batches.
    pub async fn allow_copies(&self, topic: &Side) -> Result {
        self.send(UndeleteCall::AllowCopies { topic: id_of(topic)? }).await
    }

    /// For each partition, the first offset that the schedule has not read.
    pub async fn schedule_positions(&self, topic: &Side) -> Result<Vec<i64>> {
        self.send(UndeleteCall::SchedulePositions { topic: id_of(topic)? }).await
    }

    pub async fn begin_schedule(&self, topic: &Side, positions: &[(i32, i64)]) -> Result {
        for positions in positions.chunks(ITEMS_PER_CALL) {
            let call = UndeleteCall::BeginSchedule { topic: id_of(topic)?, positions: positions.into() };
            self.send::<()>(call).await?;
        }
        Ok(())
    }

    /// `None` at the end.
    pub async fn waiting_page(
        &self,
        topic: &Side,
        after: Option<WaitingCursor>,
    ) -> Result<Option<WaitingPage>> {
        self.send(UndeleteCall::WaitingPage { topic: id_of(topic)?, after }).await
    }

    /// `page` is the number of earlier pages. The broker ignores a page that it has stored before.
    pub async fn restore_waiting(&self, topic: &Side, page: i64, text: &str) -> Result {
        for (index, bytes) in text.as_bytes().chunks(PIECE_BYTES).enumerate() {
            let at = index * PIECE_BYTES;
            let is_last = at + bytes.len() == text.len();
            let piece = WaitingPiece { page, at, text: String::from_utf8_lossy(bytes).into_owned(), is_last };
            self.send::<()>(UndeleteCall::RestoreWaiting { topic: id_of(topic)?, piece }).await?;
        }
        Ok(())
    }

    /// `ends` is the sum of the end offsets at the restore point. Returns how many more the deleted topic had.
    pub async fn complete(&self, deleted: TopicId, ends: i64, restored: &Side) -> Result<u64> {
        let restored = id_of(restored)?;
        self.send(UndeleteCall::Complete { topic: deleted, ends: ends as u64, restored }).await
    }

    async fn send<T: DeserializeOwned>(&self, call: UndeleteCall) -> Result<T> {
        operator::call(&self.admin, self.broker, &OperatorCall::Undelete(call)).await
    }
}

fn id_of(topic: &Side) -> Result<TopicId> {
    topic.id.ok_or_else(|| Failure::other("the broker tells no topic ids"))
}

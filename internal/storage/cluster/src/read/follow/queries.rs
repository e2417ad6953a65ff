//! A follower's reads and searches. It asks the leader about everything that it does not have in memory.

use std::time::Duration;

use ottla_records::Offset;
use ottla_storage::{AbortedSearch, Leader, Log, PeerService, Read, ReadError, ReadRequest};
use tokio::time::timeout;

use crate::{
    read::follow::{
        followed::Followed,
        wire::{self, Answer, Query, Question, Request, Wire},
    },
    read::{
        ClusterLog,
        locate::{DOWNLOADED_RUNS_MAX, Plan, select, with_window},
    },
    runs::Spot,
};

/// The leader may need several downloads for an answer.
const QUERY_PATIENCE: Duration = Duration::from_secs(20);
/// How often a read looks for a run that merges keep moving.
const READ_ATTEMPTS: usize = 4;

impl ClusterLog {
    /// Looks at the log as this broker follows it.
    pub(in crate::read) fn look_followed<T>(
        &self,
        look: impl FnOnce(&mut Followed) -> T,
    ) -> Result<T, ReadError> {
        if self.is_deleted() {
            return Err(ReadError::Deleted);
        }
        self.reader.follower.table.lock().logs.get_mut(&self.id()).map(look).ok_or(ReadError::Moved)
    }

    /// Whether this broker follows the log, and does not lead it.
    pub(in crate::read) fn is_followed(&self) -> bool {
        let leads = self.reader.state.read().epoch(self.id()).is_some();
        !leads && self.look_followed(|_| ()).is_ok()
    }

    /// The runs for a request. `None` if only the leader knows them.
    pub(in crate::read) fn plan_followed(
        &self,
        request: ReadRequest,
        runs_max: usize,
    ) -> Result<Option<Plan>, ReadError> {
        self.look_followed(|followed| {
            let offset = request.offset;
            let bounds = followed.bounds;
            let end = request.end.min(bounds.high_watermark);
            let runs = if offset < bounds.log_start {
                return Err(ReadError::OutOfRange { offset, bounds });
            } else if offset > bounds.high_watermark {
                None
            } else if offset >= end || (request.max_bytes == 0 && !request.at_least_one) {
                Some(Vec::new())
            } else {
                followed.runs_after(offset).map(|runs| select_spots(runs, request, end, runs_max))
            };
            Ok(runs.map(|runs| Plan {
                bounds,
                end,
                runs,
                is_followed_tail: followed.is_in_tail(offset),
                may_wait: false,
            }))
        })?
    }

    /// Reads as a follower. After a failure, the leader keeps its readers for a while.
    pub(in crate::read) async fn read_followed(&self, request: ReadRequest) -> Result<Read, ReadError> {
        let leader = self.leader();
        let mut last_damage = None;
        for _ in 0..READ_ATTEMPTS {
            match self.try_read_followed(request).await {
                // An object is damaged only if the leader names it again. Otherwise a merge has replaced it.
                Err(ReadError::Damaged { detail, .. }) if last_damage.as_ref() != Some(&detail) => {
                    last_damage = Some(detail);
                    self.look_followed(Followed::forget_locations)?;
                }
                Err(error @ (ReadError::Damaged { .. } | ReadError::Failed(_))) => {
                    leader.node.inspect(|node| self.reader.refuse_readers_of(*node));
                    return Err(error);
                }
                result => return result,
            }
        }
        Err(ReadError::Moved)
    }

    /// The runs for a request. It asks the leader for those that are not in memory.
    pub(in crate::read) async fn plan_with_leader(&self, request: ReadRequest) -> Result<Plan, ReadError> {
        // The reader may come from a broker that knows more.
        if request.offset > self.look_followed(|it| it.bounds.high_watermark)? {
            self.reader.follow_log(self.id()).await.map_err(|_| ReadError::Moved)?;
        }
        Ok(match self.plan_followed(request, DOWNLOADED_RUNS_MAX)? {
            Some(plan) => plan,
            // So only the leader calls an offset behind the end out of range.
            None => {
                let bounds = self.look_followed(|it| it.bounds)?;
                let runs = self.ask_for_runs(request.offset).await?;
                let end = request.end.min(bounds.high_watermark);
                if request.offset >= end {
                    return Err(ReadError::Moved);
                }
                let runs = select_spots(runs.into_iter(), request, end, DOWNLOADED_RUNS_MAX);
                // Each attempt of a waiting read would ask the leader again.
                Plan { bounds, end, runs, is_followed_tail: false, may_wait: false }
            }
        })
    }

    async fn try_read_followed(&self, request: ReadRequest) -> Result<Read, ReadError> {
        let plan = self.plan_with_leader(request).await?;
        let incarnation = self.incarnation()?;
        let needs_bucket = plan.runs.iter().any(|it| !it.placed.is_inline);
        let reading = self.collect(&incarnation, request, plan);
        let read =
            if needs_bucket { self.reader.bucket.unless_failing(reading).await } else { Some(reading.await) };
        read.unwrap_or_else(|| Err(ReadError::Failed("this broker cannot reach the bucket".into())))
    }

    /// Asks the leader for the next runs that end after this offset.
    pub(in crate::read) async fn ask_for_runs(&self, offset: Offset) -> Result<Vec<Spot>, ReadError> {
        let leader = self.leader();
        let (swaps, runs): (u64, Vec<Spot>) = self.ask(leader, Question::Runs(offset)).await?;
        let kept = &runs[..runs.len().min(self.reader.tail_max())];
        let _ = self.look_followed(|it| (it.leader == leader).then(|| it.keep_excerpt(offset, kept, swaps)));
        Ok(runs)
    }

    pub(in crate::read) async fn find_followed_aborted(
        &self,
        mut search: AbortedSearch,
    ) -> Result<AbortedSearch, ReadError> {
        if !self.look_followed(|it| it.find_aborted(&mut search))? {
            let max = u32::try_from(search.limit()).unwrap_or(u32::MAX);
            let (end, found) = self.ask_leader(Question::Aborted(search.range(), max)).await?;
            search.complete(end, found);
        }
        Ok(search)
    }

    pub(in crate::read) async fn ask_leader<T: Wire>(&self, question: Question) -> Result<T, ReadError> {
        self.ask(self.leader(), question).await
    }

    fn leader(&self) -> Leader {
        self.reader.status.leader(self.id())
    }

    async fn ask<T: Wire>(&self, leader: Leader, question: Question) -> Result<T, ReadError> {
        let node = leader.node.filter(|node| *node != self.reader.node).ok_or(ReadError::Moved)?;
        let body = wire::encode(&Request::Query(Query { log: self.id(), epoch: leader.epoch, question }));
        let call = async {
            let _turn = self.reader.follower.queries.acquire().await;
            self.reader.peers.ask(&self.reader.cache, node, PeerService::Reads, body, QUERY_PATIENCE).await
        };
        let answer = timeout(QUERY_PATIENCE, call).await.ok().and_then(Result::ok);
        let Some(answer) = answer.and_then(|bytes| wire::decode::<Answer<T>>(&bytes)) else {
            self.reader.refuse_readers_of(node);
            return Err(ReadError::Moved);
        };
        let (revision, value) = answer?;
        match self.look_followed(|it| (it.leader == leader).then(|| it.revise(revision))) {
            Ok(None) => Err(ReadError::Moved),
            // A response may read its bytes again after the log is no longer followed.
            Ok(Some(())) | Err(_) => Ok(value),
        }
    }
}

fn select_spots(
    runs: impl Iterator<Item = Spot> + Clone,
    request: ReadRequest,
    end: Offset,
    runs_max: usize,
) -> Vec<Spot> {
    let is_in_segment = runs.clone().next().is_some_and(|it| it.is_in_segment);
    let request = if is_in_segment { with_window(request) } else { request };
    let count = select(runs.clone().map(|it| it.placed), request, end, runs_max).len();
    runs.take(count).collect()
}

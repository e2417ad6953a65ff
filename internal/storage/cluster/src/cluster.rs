//! The trait [`Cluster`], through which the engine learns of shards and reaches other brokers.

use std::{fmt, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset};
use ottla_storage::{
    Admission, AppendError, BoxFuture, Cluster, ClusterCall, ClusterView, Following, LogProducers, PeerCall,
    PeerError, PeerService, PendingOffsets, Shard, StateStoreError, Tenure, Versions,
};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};

use crate::{incarnation::Incarnation, meta::Condition, parts::Parts, status::StopPhase};

/// How long a broker tries to hand over its shards before it stops, and how long it then waits for their new owners.
pub(crate) const HANDOVER_MAX: Duration = Duration::from_secs(10);
const SUCCESSORS_MAX: Duration = Duration::from_secs(1);

impl Parts {
    pub(crate) async fn poll_until(&self, condition: impl Fn(&Self) -> bool) {
        while !condition(self) {
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Whether every shard has an owner, or no broker wants any.
    fn has_successors(&self) -> bool {
        let Some(incarnation) = self.state.incarnation() else { return true };
        let roster = incarnation.roster.borrow();
        roster.shards.iter().all(|(owner, _)| owner.is_some_and(|owner| owner != incarnation.id))
            || roster.brokers.iter().all(|row| row.condition == Condition::Stopping)
    }

    fn call<T: Send + 'static, C>(&self, call: impl FnOnce(Arc<Incarnation>) -> C) -> ClusterCall<T>
    where
        C: Future<Output = Result<T, StateStoreError>> + Send + 'static,
    {
        match self.state.incarnation() {
            Some(incarnation) => Box::pin(call(incarnation)),
            None => {
                Box::pin(async { Err(StateStoreError::Failed("the broker has no connection to it".into())) })
            }
        }
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("node", &self.member.options.node.id).finish_non_exhaustive()
    }
}

impl Cluster for Parts {
    fn view(&self) -> Arc<ClusterView> {
        self.status.view.borrow().clone()
    }

    fn changes(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.status.view.subscribe()
    }

    fn epoch(&self, shard: Shard) -> Option<LeaderEpoch> {
        self.state.read().shards.epoch(shard)
    }

    fn epoch_of_log(&self, log: LogId) -> Option<LeaderEpoch> {
        self.state.read().epoch(log)
    }

    fn tenure(&self, shard: Shard) -> Option<Tenure> {
        let state = self.state.read();
        state.shards.epoch(shard).and(state.shards.tenure(shard).cloned())
    }

    fn has_lease(&self) -> bool {
        self.member.lease.is_valid()
    }

    fn has_its_shards(&self) -> bool {
        let (view, me) = (self.status.view.borrow().clone(), self.member.options.node.id);
        let Some(incarnation) = self.state.incarnation() else { return false };
        let roster = incarnation.roster.borrow().clone();
        let wanted = incarnation.wanted.lock().of(&roster, me);
        let served = *self.state.read().shards.served();
        !wanted.is_empty()
            && wanted.iter().all(|shard| served.contains(shard) && view.leader(shard).node == Some(me))
    }

    fn is_unreachable(&self) -> bool {
        self.status.is_unreachable()
    }

    fn set_unreachable(&self, is_unreachable: bool) {
        self.status.set_unreachable(is_unreachable);
    }

    fn withdrawn_brokers(&self) -> Vec<i32> {
        let Some(incarnation) = self.state.incarnation() else { return Vec::new() };
        let roster = incarnation.roster.borrow();
        roster
            .brokers
            .iter()
            .filter(|row| row.condition == Condition::Withdrawn)
            .map(|row| row.node.id)
            .collect()
    }

    fn versions(&self) -> ClusterCall<Versions> {
        self.call(async |incarnation| {
            Ok(Versions {
                incarnation: incarnation.id.0.cast_unsigned(),
                ..incarnation.meta.versions().await?
            })
        })
    }

    fn offer_together(&self, shards: &[Shard]) {
        self.member.together.send_replace(shards.iter().copied().collect());
    }

    fn offers_together(&self, node: i32) -> bool {
        self.state
            .incarnation()
            .is_some_and(|it| it.roster.borrow().offerers().any(|row| row.node.id == node))
    }

    fn owner_of_together(&self) -> Option<i32> {
        let incarnation = self.state.incarnation()?;
        incarnation.roster.borrow().together().map(|(node, _)| node)
    }

    fn has_pending_markers(&self, transaction: &str) -> ClusterCall<bool> {
        let transaction = transaction.to_owned();
        // Some of them may be for this broker's logs.
        self.state.signals.to_verify.notify_one();
        self.call(async move |incarnation| Ok(incarnation.meta.has_pending_markers(&transaction).await?))
    }

    fn add_pending_offsets(&self, offsets: PendingOffsets) -> ClusterCall<Admission> {
        self.call(|incarnation| incarnation.meta.add_pending_offsets(offsets))
    }

    fn batch_bytes_max(&self) -> usize {
        self.writer.limits.pending
    }

    fn note_refused(&self, log: LogId, header: &BatchHeader) {
        self.state.note_refusal(log, header, None);
    }

    fn ask(
        &self,
        node: i32,
        service: PeerService,
        body: Bytes,
        patience: Duration,
    ) -> BoxFuture<Result<Bytes, PeerError>> {
        self.member.peers.ask(&self.reader.cache, node, service, body, patience)
    }

    fn serve(&self, service: PeerService) -> mpsc::Receiver<PeerCall> {
        self.member.peers.serve(service)
    }

    fn stands_in_without_zone(&self, node: i32) -> bool {
        self.member.peers.is_member_with(node, |row| row.stands_in_without_zone)
    }

    fn is_member(&self, node: i32) -> bool {
        self.member.peers.is_member(node)
    }

    fn delete_records_at_leader(
        &self,
        log: LogId,
        before: Option<Offset>,
    ) -> BoxFuture<Result<Offset, AppendError>> {
        self.writer.relay_deletion(log, before)
    }

    fn producers_at_leader(&self, log: LogId) -> BoxFuture<Result<LogProducers, AppendError>> {
        self.writer.ask_for_producers(log)
    }

    fn follow(&self, log: LogId) -> ClusterCall<Following> {
        self.reader.follow_log(log)
    }

    fn following(&self, log: LogId) -> Option<Following> {
        self.reader.followed_log(log)
    }

    fn recall_readers_after(&self, follower: i32, log: LogId) -> bool {
        self.state.incarnation().is_some_and(|own| self.reader.follower.plan_recall(&own, follower, log))
    }

    fn takes_readers(&self, node: i32) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(self.reader.ask_for_consent(node))
    }

    fn set_deletion_delay(&self, delay: Duration) {
        self.state.set_deletion_delay(delay);
    }

    fn set_takeover_code(&self, code: Option<&str>) {
        *self.upkeep.takeover_code.lock() = code.map(String::from);
    }

    fn fail(&self, reason: &str) {
        (self.stop_broker)(reason);
    }

    fn leave(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {
            if self.status.advance(StopPhase::Leaving) {
                // Clients with old metadata add batches until their connections close.
                let relayed = self.state.read().pending.relayed_count();
                let released = self.state.wait_for(|state| {
                    state.shards.incarnation().is_none()
                        || (state.shards.holds_none() && state.pending.are_first_relayed_answered(relayed))
                });
                let _ = timeout(HANDOVER_MAX, released).await;
                let _ = timeout(SUCCESSORS_MAX, self.poll_until(Self::has_successors)).await;
            }
        })
    }
}

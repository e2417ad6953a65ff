//! The cluster of a broker that runs alone. That broker always owns all shards, and no other broker changes its state.

use std::{future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset};
use ottla_storage::{
    Admission, AppendError, BoxFuture, Cluster, ClusterCall, ClusterView, Following, Leader, LogProducers,
    Node, PeerCall, PeerError, PeerService, PendingOffsets, SHARDS, Shard, StateStoreError, Tenure, Versions,
};
use tokio::sync::{mpsc, watch};

const NO_PEERS: &str = "this broker runs alone";

#[derive(Debug)]
pub(super) struct Alone {
    pub(super) epoch: LeaderEpoch,
    view: Arc<ClusterView>,
}

impl Alone {
    pub(super) fn new(id: i32, zone: Option<String>, epoch: LeaderEpoch) -> Self {
        let nodes = vec![Node { id, zone, endpoints: Vec::new() }];
        let leaders = vec![Leader { node: Some(id), epoch }; SHARDS];
        Self { epoch, view: Arc::new(ClusterView { nodes, leaders, ..ClusterView::default() }) }
    }
}

impl Cluster for Alone {
    fn view(&self) -> Arc<ClusterView> {
        self.view.clone()
    }

    /// The channel is closed, like that of `serve`. So the tasks that wait on them end at once.
    fn changes(&self) -> watch::Receiver<Arc<ClusterView>> {
        watch::channel(self.view()).1
    }

    fn serve(&self, _: PeerService) -> mpsc::Receiver<PeerCall> {
        mpsc::channel(1).1
    }

    fn epoch(&self, _: Shard) -> Option<LeaderEpoch> {
        Some(self.epoch)
    }

    fn tenure(&self, _: Shard) -> Option<Tenure> {
        Some(Tenure::default())
    }

    fn has_its_shards(&self) -> bool {
        true
    }

    fn versions(&self) -> ClusterCall<Versions> {
        Box::pin(ready(Ok(Versions::default())))
    }

    fn has_pending_markers(&self, _: &str) -> ClusterCall<bool> {
        Box::pin(ready(Ok(false)))
    }

    fn add_pending_offsets(&self, _: PendingOffsets) -> ClusterCall<Admission> {
        Box::pin(ready(Err(StateStoreError::Refused(NO_PEERS.into()))))
    }

    fn batch_bytes_max(&self) -> usize {
        usize::MAX
    }

    fn ask(&self, _: i32, _: PeerService, _: Bytes, _: Duration) -> BoxFuture<Result<Bytes, PeerError>> {
        Box::pin(ready(Err(PeerError::Unreachable(NO_PEERS.into()))))
    }

    fn is_member(&self, node: i32) -> bool {
        self.view.node(node).is_some()
    }

    fn delete_records_at_leader(
        &self,
        _: LogId,
        _: Option<Offset>,
    ) -> BoxFuture<Result<Offset, AppendError>> {
        Box::pin(ready(Err(AppendError::NotLeader)))
    }

    fn producers_at_leader(&self, _: LogId) -> BoxFuture<Result<LogProducers, AppendError>> {
        Box::pin(ready(Err(AppendError::NotLeader)))
    }

    fn follow(&self, _: LogId) -> ClusterCall<Following> {
        Box::pin(ready(Err(StateStoreError::Refused(NO_PEERS.into()))))
    }

    fn following(&self, _: LogId) -> Option<Following> {
        None
    }

    fn takes_readers(&self, _: i32) -> BoxFuture<bool> {
        Box::pin(ready(false))
    }

    fn recall_readers_after(&self, _: i32, _: LogId) -> bool {
        false
    }

    fn offers_together(&self, _: i32) -> bool {
        false
    }

    fn owner_of_together(&self) -> Option<i32> {
        None
    }

    fn leave(&self) -> BoxFuture<()> {
        Box::pin(ready(()))
    }

    fn note_refused(&self, _: LogId, _: &BatchHeader) {}
    fn offer_together(&self, _: &[Shard]) {}
    fn set_deletion_delay(&self, _: Duration) {}
    fn set_takeover_code(&self, _: Option<&str>) {}
    fn fail(&self, _: &str) {}
}

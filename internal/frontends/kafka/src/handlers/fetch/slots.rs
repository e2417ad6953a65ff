//! Finds the log of each requested partition, and decides whether this broker reads it. In a cluster,
//! [a broker in the client's zone](crate::handlers::following) may serve it in place of the leader.

use std::sync::Arc;

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::{ApiKey, ErrorCode, messages::fetch::FetchRequest};
use ottla_records::Offset;
use ottla_storage::Log;

use super::{gaps, response::PartitionResult};
use crate::{
    context::{Call, Context, permitted_topic},
    fetch_session::Wanted,
    handlers::following::{FollowedLogs, Role, is_near, preferred_replicas},
    permissions::CLUSTER,
};

/// A requested partition, and the result of reading it.
pub(super) struct Slot<'a> {
    pub(super) wanted: &'a Wanted,
    /// Where to read. This is after the requested offset if that lies in a gap, or if an old client gets nothing of the batches there.
    pub(super) offset: Offset,
    /// Where to stop, if the client must not get the batches of a gap.
    pub(super) end: Offset,
    pub(super) log: Result<Arc<dyn Log>, ErrorCode>,
    /// This broker's role when the request arrived. `None` if it does not read the log.
    pub(super) role: Option<Role>,
    pub(super) result: PartitionResult,
    /// Whether the result is out of date.
    pub(super) is_stale: bool,
    /// Whether its records may be converted for old clients (`message.downconversion.enable`).
    pub(super) may_convert: bool,
    /// The replication factor of its topic.
    replicas: Option<i16>,
}

pub(super) async fn resolve<'a>(
    context: &Context,
    call: Call,
    request: &FetchRequest,
    partitions: &'a [Wanted],
) -> Vec<Slot<'a>> {
    let mut slots = find_logs(context, request, partitions);
    let rack = &request.rack_id;
    let is_near = is_near(context, rack);
    let mut followed = FollowedLogs::default();
    if is_near {
        let logs = slots.iter().filter_map(|slot| Some((slot.log.as_ref().ok()?, Some(slot.offset))));
        followed = Box::pin(FollowedLogs::of(context, logs)).await;
    }
    for slot in &mut slots {
        slot.assign_role(context, &followed);
        if let Ok(log) = &slot.log {
            let offsets = gaps::readable(&**log, slot.offset, gaps::may_show_markers(call, request));
            slot.offset = offsets.start;
            slot.end = offsets.end;
        }
    }
    // KafkaJS would wait minutes for a follower that has left, even in a new leader epoch.
    if !is_near && !rack.is_empty() && !context.may_be_kafkajs(ApiKey::FETCH, call.version) {
        Box::pin(refer_to_rack(context, rack, &mut slots)).await;
    }
    slots
}

impl Slot<'_> {
    pub(super) fn max_bytes(&self) -> usize {
        usize::try_from(self.wanted.from.partition_max_bytes).unwrap_or(0)
    }

    /// The log, if it must be read.
    pub(super) fn stale_log(&self) -> Option<&Arc<dyn Log>> {
        self.log.as_ref().ok().filter(|_| self.is_stale && self.role.is_some())
    }

    pub(super) fn count_traffic(&self) {
        let Ok(log) = &self.log else { return };
        log.traffic().fetches.add(1);
        if self.result.bytes > 0 {
            log.traffic().bytes_out.add(self.result.bytes as u64);
        }
    }

    fn assign_role(&mut self, context: &Context, followed: &FollowedLogs) {
        let (Ok(log), from) = (&self.log, &self.wanted.from) else { return };
        let role = followed.role(context, log, from.current_leader_epoch).and_then(|role| match role {
            // The client has read from a later leader than this broker follows.
            Role::Follower(it) if from.last_fetched_epoch > it.epoch.0 => {
                Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            role => Ok(role),
        });
        match role {
            Ok(role) => self.role = Some(role),
            Err(error) => (self.log, self.result.error) = (Err(error), error),
        }
    }
}

fn find_logs<'a>(context: &Context, request: &FetchRequest, partitions: &'a [Wanted]) -> Vec<Slot<'a>> {
    let topics = context.broker().topics();
    let is_follower = request.replica_id >= 0 || request.replica_state.replica_id >= 0;
    // Followers read every topic or none.
    let reads_all =
        is_follower.then(|| context.allows(Operation::ClusterAction, ResourceKind::Cluster, CLUSTER));
    let may_read = |name: &str| match reads_all {
        None => context.check(Operation::Read, ResourceKind::Topic, name),
        Some(true) => Ok(()),
        Some(false) => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
    };
    let mut slots = Vec::with_capacity(partitions.len());
    for of_topic in partitions.chunk_by(|one, next| one.topic == next.topic) {
        let (name, id) = of_topic[0].topic.name_and_id();
        let topic = permitted_topic(&topics, &name, id, may_read);
        slots.extend(of_topic.iter().map(|wanted| {
            let log = topic.and_then(|topic| {
                topic.partition(wanted.from.partition).cloned().ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            });
            Slot {
                wanted,
                offset: Offset(wanted.from.fetch_offset),
                end: Offset(i64::MAX),
                role: None,
                result: PartitionResult::failed(log.as_ref().err().copied().unwrap_or_default(), None),
                log,
                is_stale: true,
                may_convert: topic.is_ok_and(|topic| topic.settings.downconversion),
                replicas: topic.ok().and_then(|topic| topic.replicas),
            }
        }));
    }
    slots
}

/// Names a broker in the client's rack for each partition that has one.
async fn refer_to_rack(context: &Context, rack: &str, slots: &mut [Slot<'_>]) {
    // Clients believe only the leader that an offset is out of range.
    let movable = slots.iter().map(|slot| {
        let log =
            slot.log.as_ref().ok().filter(|log| !context.broker().offsets_topic().needs_refresh(log))?;
        let bounds = log.bounds();
        (bounds.log_start..=bounds.high_watermark).contains(&slot.offset).then(|| (log.id(), slot.replicas))
    });
    let preferred = preferred_replicas(context, rack, movable).await;
    for (slot, preferred) in slots.iter_mut().zip(preferred).filter(|(_, node)| node.is_some()) {
        let Ok(log) = &slot.log else { continue };
        slot.role = None;
        slot.result = PartitionResult { preferred, ..PartitionResult::empty(log) };
    }
}

//! The members of a group with the classic protocol. This module reads no clock.
//!
//! A rebalance waits until all members have joined, starts a generation, and waits for the leader's assignment. The
//! session of a member does not expire while it waits.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        join_group::{JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember},
        sync_group::{SyncGroupRequest, SyncGroupResponse},
    },
};
use tokio::{sync::oneshot, time::Instant};

use super::{GroupMember, MEMBERS_MAX, millis, require};

/// The first version of JoinGroup in which a member gets its id before it joins (KIP-394).
const ID_REQUIRED_FROM: i16 = 4;
/// The first version that can tell a leader not to assign (KIP-814).
const SKIP_ASSIGNMENT_FROM: i16 = 9;

/// Delivers a response that may wait for other members.
pub(crate) type Reply<R> = oneshot::Sender<Result<R, ErrorCode>>;

#[derive(Debug, Default)]
pub(crate) struct ClassicGroup {
    phase: Phase,
    generation: i32,
    leader: Str,
    protocol: Str,
    members: BTreeMap<Str, Member>,
    /// The ids that have not joined yet, and when they expire.
    pending: BTreeMap<Str, Instant>,
    last_id: u64,
}

/// The step of a rebalance, with its deadline.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Phase {
    #[default]
    Stable,
    Joining(Instant),
    Syncing(Instant),
}

#[derive(Debug)]
struct Member {
    client_id: Str,
    request: JoinGroupRequest,
    seen_at: Instant,
    assignment: Bytes,
    joining: Option<Reply<JoinGroupResponse>>,
    syncing: Option<Reply<SyncGroupResponse>>,
}

impl ClassicGroup {
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = GroupMember> {
        self.members.iter().map(|(id, member)| GroupMember {
            id: id.to_string(),
            client_id: member.client_id.to_string(),
            generation: self.generation,
        })
    }

    pub(crate) fn join(
        &mut self,
        request: JoinGroupRequest,
        version: i16,
        client_id: Str,
        reply: Reply<JoinGroupResponse>,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        let mut id = request.member_id.clone();
        let instance = request.group_instance_id.as_ref();
        let replaced = self.id_of(instance).filter(|_| id.is_empty());
        self.check_join(&request, replaced.as_ref().unwrap_or(&id))?;
        if id.is_empty() {
            self.last_id += 1;
            id = format!("member-{}", self.last_id).into();
            if instance.is_none() && version >= ID_REQUIRED_FROM {
                self.pending.insert(id.clone(), now + millis(request.session_timeout_ms));
                let error_code = ErrorCode::MEMBER_ID_REQUIRED;
                let _ = reply.send(Ok(JoinGroupResponse { error_code, member_id: id, ..Default::default() }));
                return Ok(());
            }
        } else if self.pending.remove(&id).is_none() {
            self.member(&id, instance)?;
        }
        let mut member = Member {
            client_id,
            request,
            seen_at: now,
            assignment: Bytes::new(),
            joining: None,
            syncing: None,
        };
        let mut keeps_generation = false;
        if let Some(mut old) = self.members.remove(replaced.as_ref().unwrap_or(&id)) {
            let is_same = old.request.protocols == member.request.protocols;
            keeps_generation = match (self.phase, &replaced) {
                (Phase::Stable, Some(_)) => member.metadata(&self.protocol).is_some(),
                (Phase::Stable, None) => is_same && id != self.leader,
                (Phase::Syncing(_), None) => is_same,
                _ => false,
            };
            old.refuse(if replaced.is_some() {
                ErrorCode::FENCED_INSTANCE_ID
            } else {
                ErrorCode::REBALANCE_IN_PROGRESS
            });
            member.assignment = old.assignment;
        }
        if keeps_generation {
            self.members.insert(id.clone(), member);
            let _ = reply.send(Ok(self.rejoined(id, replaced, version)));
        } else {
            self.members.insert(id, Member { joining: Some(reply), ..member });
            self.rebalance(now);
            self.advance(now);
        }
        Ok(())
    }

    pub(crate) fn sync(
        &mut self,
        request: SyncGroupRequest,
        reply: Reply<SyncGroupResponse>,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        let id = &request.member_id;
        let instance = request.group_instance_id.as_ref();
        self.heartbeat(id, instance, request.generation_id, now)?;
        require(
            request.protocol_name.is_none_or(|name| name == self.protocol),
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        )?;
        self.member(id, instance)?.syncing = Some(reply);
        if self.phase != Phase::Stable && *id == self.leader {
            self.phase = Phase::Stable;
            for (id, member) in &mut self.members {
                let given = request.assignments.iter().find(|it| it.member_id == *id);
                member.assignment = given.map(|it| it.assignment.clone()).unwrap_or_default();
            }
        }
        if self.phase == Phase::Stable {
            for member in self.members.values_mut() {
                let response = SyncGroupResponse {
                    protocol_type: Some(member.request.protocol_type.clone()),
                    protocol_name: Some(self.protocol.clone()),
                    assignment: member.assignment.clone(),
                    ..Default::default()
                };
                member.end_sync(Ok(response), now);
            }
        }
        Ok(())
    }

    pub(crate) fn heartbeat(
        &mut self,
        id: &str,
        instance: Option<&Str>,
        generation: i32,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        self.renew(id, instance, generation, now)?;
        require(!matches!(self.phase, Phase::Joining(_)), ErrorCode::REBALANCE_IN_PROGRESS)
    }

    pub(super) fn check_commit(
        &mut self,
        id: &str,
        instance: Option<&Str>,
        generation: i32,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        self.renew(id, instance, generation, now)?;
        require(!matches!(self.phase, Phase::Syncing(_)), ErrorCode::REBALANCE_IN_PROGRESS)
    }

    /// Removes a member. The instance id alone is enough to name a static one.
    pub(crate) fn leave(&mut self, id: &str, instance: Option<&Str>, now: Instant) -> Result<(), ErrorCode> {
        let id = self.id_of(instance).filter(|_| id.is_empty()).unwrap_or_else(|| id.into());
        if self.pending.remove(&id).is_none() {
            self.member(&id, instance)?.refuse(ErrorCode::UNKNOWN_MEMBER_ID);
            self.members.remove(&id);
            self.rebalance(now);
        }
        Ok(())
    }

    /// Continues on another coordinator.
    pub(super) fn reload(&mut self, now: Instant) {
        self.pending.clear();
        for member in self.members.values_mut() {
            member.refuse(ErrorCode::NOT_COORDINATOR);
            member.seen_at = now;
        }
    }

    /// Removes the members that are late, and starts a generation if all others have joined.
    pub(super) fn advance(&mut self, now: Instant) {
        let is_overdue = matches!(self.phase, Phase::Joining(end) | Phase::Syncing(end) if end <= now);
        let before = self.members.len();
        self.pending.retain(|_, end| now < *end);
        self.members.retain(|_, it| {
            let is_waiting = it.joining.is_some() || it.syncing.is_some();
            is_waiting || (!is_overdue && now < it.seen_at + millis(it.request.session_timeout_ms))
        });
        if self.members.len() < before {
            self.rebalance(now);
        }
        if self.members.values().all(|it| it.joining.is_some()) {
            self.start_generation(now);
        }
    }

    fn rebalance(&mut self, now: Instant) {
        if !matches!(self.phase, Phase::Joining(_)) {
            self.phase = Phase::Joining(now + self.rebalance_timeout());
            self.members.values_mut().for_each(|it| it.end_sync(Err(ErrorCode::REBALANCE_IN_PROGRESS), now));
        }
    }

    fn start_generation(&mut self, now: Instant) {
        let Some((id, leader)) = self.members.get_key_value(&self.leader).or(self.members.first_key_value())
        else {
            self.phase = Phase::Stable;
            return;
        };
        let mut names = leader.request.protocols.iter().map(|it| &it.name);
        let common = names.find(|name| self.members.values().all(|it| it.metadata(name).is_some()));
        self.leader = id.clone();
        self.protocol = common.cloned().unwrap_or_default();
        self.generation = self.generation.wrapping_add(1);
        self.phase = Phase::Syncing(now + self.rebalance_timeout());
        let responses: Vec<_> = self.members.keys().map(|id| self.joined(id)).collect();
        for (member, response) in self.members.values_mut().zip(responses) {
            member.seen_at = now;
            send(&mut member.joining, Ok(response));
        }
    }

    fn joined(&self, id: &Str) -> JoinGroupResponse {
        let describe = |(id, member): (&Str, &Member)| JoinGroupResponseMember {
            member_id: id.clone(),
            group_instance_id: member.request.group_instance_id.clone(),
            metadata: member.metadata(&self.protocol).cloned().unwrap_or_default(),
            ..Default::default()
        };
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.members.get(id).map(|it| it.request.protocol_type.clone()),
            protocol_name: Some(self.protocol.clone()),
            leader: self.leader.clone(),
            member_id: id.clone(),
            members: self.members.iter().filter(|_| *id == self.leader).map(describe).collect(),
            ..Default::default()
        }
    }

    /// The response to a join without a rebalance. A static leader that returns must not assign again.
    fn rejoined(&mut self, id: Str, replaced: Option<Str>, version: i16) -> JoinGroupResponse {
        let response = self.joined(&id);
        if replaced.as_ref() == Some(&self.leader) {
            self.leader = id;
            if version >= SKIP_ASSIGNMENT_FROM {
                return JoinGroupResponse { skip_assignment: true, ..self.joined(&self.leader) };
            }
        }
        response
    }

    fn check_join(&self, request: &JoinGroupRequest, id: &Str) -> Result<(), ErrorCode> {
        require(request.session_timeout_ms > 0, ErrorCode::INVALID_SESSION_TIMEOUT)?;
        require(
            !id.is_empty() || self.members.len() + self.pending.len() < MEMBERS_MAX,
            ErrorCode::GROUP_MAX_SIZE_REACHED,
        )?;
        let suits_all = |name| {
            let mut others = self.members.iter().filter(|(other, _)| *other != id);
            others.all(|(_, it)| {
                it.request.protocol_type == request.protocol_type && it.metadata(name).is_some()
            })
        };
        require(
            request.protocols.iter().any(|it| suits_all(&it.name)),
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        )
    }

    /// Prolongs the session of a member of the current generation.
    fn renew(
        &mut self,
        id: &str,
        instance: Option<&Str>,
        generation: i32,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        let is_current = generation == self.generation;
        let member = self.member(id, instance)?;
        require(is_current, ErrorCode::ILLEGAL_GENERATION)?;
        member.seen_at = now;
        Ok(())
    }

    fn member(&mut self, id: &str, instance: Option<&Str>) -> Result<&mut Member, ErrorCode> {
        require(self.id_of(instance).is_none_or(|owner| owner == id), ErrorCode::FENCED_INSTANCE_ID)?;
        self.members.get_mut(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    fn id_of(&self, instance: Option<&Str>) -> Option<Str> {
        instance?;
        self.members
            .iter()
            .find(|(_, it)| it.request.group_instance_id.as_ref() == instance)
            .map(|(id, _)| id.clone())
    }

    fn rebalance_timeout(&self) -> Duration {
        // Version 0 has only the session timeout.
        let of = |it: &JoinGroupRequest| {
            if it.rebalance_timeout_ms < 0 { it.session_timeout_ms } else { it.rebalance_timeout_ms }
        };
        millis(self.members.values().map(|it| of(&it.request)).max().unwrap_or(0))
    }
}

impl Member {
    fn metadata(&self, protocol: &Str) -> Option<&Bytes> {
        self.request.protocols.iter().find(|it| it.name == *protocol).map(|it| &it.metadata)
    }

    fn end_sync(&mut self, response: Result<SyncGroupResponse, ErrorCode>, now: Instant) {
        if self.syncing.is_some() {
            self.seen_at = now;
            send(&mut self.syncing, response);
        }
    }

    fn refuse(&mut self, code: ErrorCode) {
        send(&mut self.joining, Err(code));
        send(&mut self.syncing, Err(code));
    }
}

fn send<R>(waiting: &mut Option<Reply<R>>, response: Result<R, ErrorCode>) {
    if let Some(reply) = waiting.take() {
        // The client may have disconnected.
        let _ = reply.send(response);
    }
}

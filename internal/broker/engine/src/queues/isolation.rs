//! Lets a worker run a job alone, if that is the last delivery of a job that may have crashed a worker.
//!
//! A member has a session with each leader. So in a cluster, the leader of such a job first asks the other brokers whether the member
//! holds jobs of theirs. A broker that was asked gives the member no job until it has asked in turn, and no broker objects.
//! A broker that does not answer, or has release 0.5, does not object.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_coordinator::share::Holder;
use ottla_lean::{SortedMap, boxed};
use ottla_records::{PartitionIndex, TopicId};
use ottla_storage::{OffsetKey, PeerService, ShareKey};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{queue::Queue, table::Queues};
use crate::Env;

/// The call that asks whether a member may get jobs. A [`Question`] follows it.
pub(crate) const ISOLATION_CALL: &[u8] = b"isolation ";
const OBJECTION: &[u8] = b"no";
const CALL_PATIENCE: Duration = Duration::from_millis(500);
/// The pause after an objection.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// For this long after a fetch, the other brokers keep the member free for the job that the fetch has not got.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The group and the id of a member.
type Names = (Arc<str>, Arc<str>);

/// The members with a session on this broker.
#[derive(Default)]
pub(super) struct Members(Arc<Mutex<SortedMap<Names, Weak<Mutex<MemberState>>>>>);

/// One session's part in that rule.
pub struct Isolation {
    env: Arc<Env>,
    members: Members,
    names: Names,
    state: Arc<Mutex<MemberState>>,
}

/// Lets a fetch take jobs. Until it is dropped, the member counts as holding some.
pub struct Admission<'a>(&'a Mutex<MemberState>);

struct MemberState {
    holder: Holder,
    /// The number of admissions.
    fetches: u32,
    /// Until when the member counts as waiting for a job of this broker that must run alone.
    waits_until: Duration,
    /// How often other brokers have claimed the member for such a job, and how many of those claims have certainly ended.
    claims: u64,
    ended_claims: u64,
    next_ask: Duration,
}

#[derive(Deserialize, Serialize)]
struct Question {
    group: String,
    member: String,
    node: i32,
    /// Whether the asking broker has a job that must run alone.
    isolates: bool,
}

impl Isolation {
    pub fn new(queues: &Queues, names: Names, holder: Holder) -> Self {
        let (waits_until, next_ask) = Default::default();
        // Another broker may have claimed the member before it had this session.
        let state = MemberState { holder, fetches: 0, waits_until, claims: 1, ended_claims: 0, next_ask };
        let (state, members) = (Arc::new(Mutex::new(state)), Members(queues.members.0.clone()));
        members.0.lock().insert(names.clone(), Arc::downgrade(&state));
        Self { env: queues.context.env.clone(), members, names, state }
    }

    /// `None` if the member must answer its jobs before it gets more. `queues` are all open queues of the session.
    pub async fn admit(&self, queues: &[&Queue], is_work_queue: bool) -> Option<Admission<'_>> {
        let (holder, now) = (self.state.lock().holder, self.env.clock.monotonic());
        let asks = is_work_queue && !self.env.ownership.owns_all_shards();
        let isolates = asks && queues.iter().any(|it| it.isolates(holder));
        let (claims, ended_claims, next_ask) = {
            let mut state = self.state.lock();
            state.waits_until = if isolates { now + WAIT_MAX } else { Duration::ZERO };
            (state.claims, state.ended_claims, state.next_ask)
        };
        if Queue::must_finish_first(holder, queues) {
            return None;
        }
        if (isolates || (asks && claims != ended_claims))
            && (now < next_ask || self.others_object(isolates).await)
        {
            return None;
        }
        let mut state = self.state.lock();
        if asks && state.claims != claims {
            return None;
        }
        state.ended_claims = claims;
        state.fetches += 1;
        Some(Admission(&self.state))
    }

    #[boxed]
    async fn others_object(&self, isolates: bool) -> bool {
        let (ownership, node) = (&self.env.ownership, self.env.settings().node_id);
        let question =
            Question { group: self.names.0.to_string(), member: self.names.1.to_string(), node, isolates };
        let body = Bytes::from([ISOLATION_CALL, &serde_json::to_vec(&question).unwrap_or_default()].concat());
        let others = Vec::from_iter(ownership.view().nodes.iter().map(|it| it.id).filter(|id| *id != node));
        let ask = |id| ownership.peers().ask(id, PeerService::Engine, body.clone(), CALL_PATIENCE);
        let answers = join_all(Vec::from_iter(others.into_iter().map(ask))).await;
        let objects = answers.iter().flatten().any(|it| *it == OBJECTION);
        if objects {
            self.state.lock().next_ask = self.env.clock.monotonic() + ASK_INTERVAL;
        }
        objects
    }
}

impl Drop for Isolation {
    fn drop(&mut self) {
        let mut members = self.members.0.lock();
        // The member may have opened a new session.
        if members.get(&self.names).is_some_and(|it| it.ptr_eq(&Arc::downgrade(&self.state))) {
            members.remove(&self.names);
        }
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        self.0.lock().fetches -= 1;
    }
}

impl Queues {
    /// Answers an [`ISOLATION_CALL`].
    pub(crate) fn answer_isolation(&self, body: &[u8]) -> Bytes {
        let objects = serde_json::from_slice(body).is_ok_and(|question| self.objects_to(question));
        Bytes::from_static(if objects { OBJECTION } else { b"" })
    }

    fn objects_to(&self, Question { group, member, node, isolates }: Question) -> bool {
        let (env, names): (_, Names) = (&self.context.env, (group.into(), member.into()));
        let Some(state) = self.members.0.lock().get(&names).and_then(Weak::upgrade) else { return false };
        let partition = OffsetKey { topic: TopicId::ZERO, partition: PartitionIndex(0) };
        let first = ShareKey { group: names.0.clone(), partition };
        let queues = Vec::from_iter(
            self.table
                .lock()
                .range(first..)
                .take_while(|(key, _)| key.group == names.0)
                .map(|(_, it)| it.clone()),
        );
        let mut state = state.lock();
        let holds = state.fetches > 0 || queues.iter().any(|it| it.is_held_by(state.holder));
        let is_needed = (holds || env.clock.monotonic() < state.waits_until)
            && queues.iter().any(|it| it.isolates(state.holder));
        // If two brokers need the member, the one with the lower id goes first.
        if !isolates || (is_needed && env.settings().node_id < node) {
            return is_needed;
        }
        state.claims += 1;
        holds
    }
}

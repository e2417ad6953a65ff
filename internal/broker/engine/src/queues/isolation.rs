//! Lets a worker run a job alone, if that is the last delivery of a job that may have crashed a worker.
//!
//! A member has a session with each leader. So in a cluster, the leader of such a job first asks the other brokers whether the member
//! holds jobs of theirs. A broker that was asked gives the member no job until it has asked in turn, and no broker objects.
//! A broker that does not answer does not object.
//!
//! Workers without a session cannot be told apart. For them, such a job only keeps clear of its *rivals*: the group's other jobs
//! that may have crashed a worker. Each leader locks its job before it looks for rivals, so two rivals never both go out.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_coordinator::share::{Holder, State};
use ottla_records::{PartitionIndex, TopicId};
use ottla_storage::{OffsetKey, PeerService, ShareKey};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{queue::Queue, table::Queues};
use crate::Env;

/// The call that asks whether a member may get jobs. A [`Question`] follows it.
pub(crate) const ISOLATION_CALL: &[u8] = b"isolation ";
/// The call that asks whether a job has a rival. The group and whether the delivery is the last one follow as JSON.
pub(crate) const RIVALS_CALL: &[u8] = b"rivals ";
const OBJECTION: &[u8] = b"no";
const CALL_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause after an objection.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// For this long after a fetch, the other brokers keep the member free for the job that the fetch has not got.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The group and the id of a member.
type Names = (Arc<str>, Arc<str>);

/// The members with a session on this broker.
#[derive(Default)]
pub(super) struct Members(Arc<Mutex<BTreeMap<Names, Weak<Mutex<MemberState>>>>>);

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
        let state = Arc::new(Mutex::new(state));
        let members = Members(queues.members.0.clone());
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

    async fn others_object(&self, isolates: bool) -> bool {
        let group = self.names.0.to_string();
        let member = self.names.1.to_string();
        let question = Question { group, member, node: self.env.settings().node_id, isolates };
        let objects = any_objects(&self.env, ISOLATION_CALL, serde_json::to_vec(&question)).await;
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
        let env = &self.context.env;
        let names: Names = (group.into(), member.into());
        let Some(state) = self.members.0.lock().get(&names).and_then(Weak::upgrade) else { return false };
        let queues = self.of_group(&names.0);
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

    /// Whether a job that this holder has locked has a rival on any broker. One of the two must be on its last delivery.
    pub(crate) async fn has_rival(&self, group: &Arc<str>, holder: Holder, is_last: bool) -> bool {
        self.holds_rival(group, Some(holder), is_last)
            || any_objects(&self.context.env, RIVALS_CALL, serde_json::to_vec(&(&**group, is_last))).await
    }

    /// Answers a [`RIVALS_CALL`].
    pub(crate) fn answer_rivals(&self, body: &[u8]) -> Bytes {
        let objects = serde_json::from_slice::<(String, bool)>(body)
            .is_ok_and(|(group, is_last)| self.holds_rival(&group.into(), None, is_last));
        Bytes::from_static(if objects { OBJECTION } else { b"" })
    }

    fn holds_rival(&self, group: &Arc<str>, own: Option<Holder>, is_last: bool) -> bool {
        self.of_group(group).iter().any(|queue| {
            let found = queue.with(|it| {
                it.window.runs().any(|(_, run)| {
                    run.is_unanswered
                        && matches!(run.state, State::Held(holder, _) if Some(holder) != own)
                        && (is_last || run.deliveries >= it.settings.rules.deliveries_max)
                })
            });
            found.unwrap_or(false)
        })
    }

    /// The open queues of a group.
    fn of_group(&self, group: &Arc<str>) -> Vec<Arc<Queue>> {
        let partition = OffsetKey { topic: TopicId::ZERO, partition: PartitionIndex(0) };
        let first = ShareKey { group: group.clone(), partition };
        let table = self.table.lock();
        table.range(first..).take_while(|(key, _)| key.group == *group).map(|(_, it)| it.clone()).collect()
    }
}

impl Queue {
    /// If this locked job of a work queue may have crashed a worker, returns whether it is on its last delivery.
    pub(crate) fn is_last_after_crash(&self, offset: i64) -> Option<bool> {
        let found = self.with(|it| {
            let run = it.window.run_at(offset);
            (run.is_unanswered && it.settings.is_work_queue)
                .then_some(run.deliveries >= it.settings.rules.deliveries_max)
        });
        found.ok().flatten()
    }

    /// Undoes the delivery of a job that has a rival. It waits a moment, and so do the jobs that would have the same rival.
    pub(crate) fn give_way(&self, holder: Holder, offset: i64) {
        let env = &self.context.env;
        // Two leaders may give way to each other, and must not try again at the same time.
        let delay = ASK_INTERVAL * (2 + (env.random.next_u64() % 4) as u32);
        let now = env.clock.monotonic();
        let _ = self.with(|it| {
            it.window.put_back(holder, offset..offset + 1);
            let least = it.window.run_at(offset).deliveries;
            let alike = it.window.runs().filter(|(_, run)| {
                run.is_unanswered && run.state == State::Available && run.deliveries >= least
            });
            for (offsets, _) in Vec::from_iter(alike) {
                offsets.for_each(|offset| it.window.postpone(offset, delay, now));
            }
        });
    }
}

/// Asks all other brokers.
async fn any_objects(env: &Env, call: &[u8], question: serde_json::Result<Vec<u8>>) -> bool {
    let ownership = &env.ownership;
    let node = env.settings().node_id;
    let body = Bytes::from([call, &question.unwrap_or_default()].concat());
    let others = Vec::from_iter(ownership.view().nodes.iter().map(|it| it.id).filter(|id| *id != node));
    let ask = |id| ownership.peers().ask(id, PeerService::Engine, body.clone(), CALL_TIMEOUT);
    let answers = join_all(Vec::from_iter(others.into_iter().map(ask))).await;
    answers.iter().flatten().any(|it| *it == OBJECTION)
}

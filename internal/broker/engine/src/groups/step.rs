//! One step of a group on the owner's task: a request, a timeout, or a change of topics.

use std::{any::Any, collections::HashMap, sync::Arc, time::Duration};

use futures_util::stream::FuturesUnordered;
use ottla_budget::Reservation;
use ottla_coordinator::{
    Token,
    classic::{self, Joining},
    consumer::{self, TopicInfo},
};
use ottla_records::{Offset, TopicId};
use ottla_storage::{BoxFuture, GroupChange, GroupKind, OffsetKey, OffsetRow, StateStoreError, StoredGroup};
use tokio::sync::oneshot;

use super::{
    claims::{CommitClaim, FetchClaim},
    description::{GroupDescription, Subscription},
    error::GroupError,
    memory::{MEMBER_BYTES, Share, Short},
    parts::GroupParts,
    patterns::{Resolved, SubscribedPattern},
    settings::GroupSettings,
};
use crate::Topics;

/// Takes the answer to a request. The receiver may be gone.
pub(super) type Requester<T> = oneshot::Sender<Result<T, GroupError>>;

/// Answers a request. It gets the result of storing the step's changes.
type Reply = Box<dyn FnOnce(Result<(), StateStoreError>) + Send>;

/// The behaviour that all kinds of group have. Methods that get a [`Step`] add their changes and replies to it.
pub(super) trait StateMachine: Any + Send {
    fn kind(&self) -> GroupKind;

    /// Kafka's name for the group's state.
    fn state_name(&self) -> &'static str;

    /// Empty if the group never had members.
    fn protocol_type(&self) -> &str;

    /// The number of members, including clients that have been given a member id to join with.
    fn member_count(&self) -> usize;

    /// Approximately how many bytes it holds.
    fn held_bytes(&self) -> usize;

    fn subscription(&self, settings: &GroupSettings) -> Subscription;

    fn describe(&self, topics: &dyn consumer::Topics) -> GroupDescription;

    fn configure(&mut self, id: &str, settings: &GroupSettings);

    /// When `tick` must be called next.
    fn next_deadline(&self) -> Option<Duration>;

    /// Handles all timeouts that are due.
    fn tick(&mut self, step: &mut Step<'_>);

    /// Makes all members give up their partitions, and assigns them again.
    fn force_rebalance(&mut self, step: &mut Step<'_>);

    /// Refuses a commit if its sender is an unknown member, or its generation or epoch is stale.
    fn may_commit(
        &mut self,
        claim: &CommitClaim,
        offsets: &[OffsetRow],
        now: Duration,
    ) -> Result<(), GroupError>;

    fn may_fetch_offsets(&self, claim: &FetchClaim) -> Result<(), GroupError>;

    /// Marks the group as dead. Fails if it has members.
    fn delete(&mut self) -> Result<(), GroupError>;

    /// Handles a Heartbeat request, if this kind serves members of the classic protocol.
    fn classic_heartbeat(&mut self, _: &classic::Claim<'_>, _now: Duration) -> Result<(), GroupError> {
        Err(classic::Refusal::UnknownMember.into())
    }

    /// Returns the refusals for its waiting requests, before the group is dropped.
    fn close(&mut self) -> Vec<(Token, classic::Answer)> {
        Vec::new()
    }

    /// Whether it has no state worth keeping.
    fn is_blank(&self) -> bool {
        false
    }

    /// Whether changes to topics can affect it.
    fn watches_topics(&self) -> bool {
        false
    }

    /// The regular expressions that members subscribe to.
    fn patterns(&self) -> Vec<SubscribedPattern> {
        Vec::new()
    }

    /// Handles changed topics and newly resolved regular expressions.
    fn topics_changed(&mut self, _: &Resolved, _: &mut Step<'_>) {}
}

/// The result of background work.
pub(super) enum Event {
    Loaded(Arc<str>, Result<Option<StoredGroup>, StateStoreError>),
    Written {
        id: Arc<str>,
        is_durable: bool,
    },
    Resolved(Resolved),
    /// A regular expression has another subscriber.
    SubscriberChanged,
    Granted(Option<Reservation>),
    /// The groups of gained shards are in memory.
    Adopted,
    /// The check for expired offsets has ended.
    Swept,
    /// Work has ended that needs no reaction.
    Done,
}

pub(super) struct Step<'a> {
    pub(super) id: Arc<str>,
    /// Whether the group had a row before the step.
    pub(super) is_stored: bool,
    pub(super) now: Duration,
    pub(super) context: &'a mut StepContext,
    pub(super) outcome: Outcome,
}

/// The effects of a step. The changes are stored before the replies are sent.
#[derive(Default)]
pub(super) struct Outcome {
    /// A store operation that must succeed before the changes are stored.
    pub(super) earlier_write: Option<BoxFuture<Result<(), StateStoreError>>>,
    pub(super) changes: Vec<GroupChange>,
    /// The offsets that the group gets, unless it has others in these partitions.
    pub(super) new_offsets: Vec<(OffsetKey, Offset)>,
    pub(super) replies: Vec<Reply>,
    /// The group's new state machine, if the step changes its kind.
    pub(super) successor: Option<Box<dyn StateMachine>>,
    /// Approximately how many bytes the request may have added to the group.
    pub(super) growth: usize,
    /// How many joins the step answers.
    pub(super) joins: usize,
    /// Whether the broker has removed the members. They will join again, so the group keeps its interests.
    pub(super) keeps_interests: bool,
}

/// The state that the steps of all groups share. Only the owner uses it.
pub(super) struct StepContext {
    pub(super) parts: Arc<GroupParts>,
    pub(super) settings: GroupSettings,
    /// The version of the broker's settings from which these follow.
    settings_version: u64,
    pub(super) share: Share,
    /// Requests of the classic protocol. Only these can wait for a later step.
    pub(super) waiting: HashMap<Token, Requester<classic::Answer>>,
    last_token: u64,
    /// The owner polls these futures, and drops them when it ends.
    pub(super) background: FuturesUnordered<BoxFuture<Event>>,
}

impl<'a> Step<'a> {
    pub(super) fn new(id: Arc<str>, is_stored: bool, context: &'a mut StepContext) -> Self {
        Self { id, is_stored, now: context.now(), context, outcome: Outcome::default() }
    }

    pub(super) fn topics(&self) -> TopicsView {
        TopicsView(self.context.parts.catalog.topics())
    }

    /// Checks that the group may grow by about `bytes`. Data that it already holds must not be counted.
    ///
    /// # Errors
    /// If memory is short. A request `by_member` is told to retry even if groups have reached their limit, because the
    /// other error would make its client stop.
    pub(super) fn grow(&mut self, bytes: usize, by_member: bool) -> Result<(), GroupError> {
        self.context.share.check(bytes).map_err(|short| match short {
            Short::Full => {
                self.context
                    .parts
                    .env
                    .failures
                    .refused_request("adding members or tasks to a group", &GroupError::NoMemory);
                if by_member { GroupError::Busy } else { GroupError::NoMemory }
            }
            Short::ForNow => {
                self.context.ask_for_memory(bytes);
                GroupError::Busy
            }
        })?;
        self.outcome.growth = bytes;
        Ok(())
    }

    /// Sends the answer when the step's changes are durable, or the error if storing them fails.
    pub(super) fn reply<T: Send + 'static>(&mut self, to: Requester<T>, answer: Result<T, GroupError>) {
        let reply = move |stored: Result<(), StateStoreError>| {
            drop(to.send(stored.map_err(GroupError::from).and(answer)));
        };
        self.outcome.replies.push(Box::new(reply));
    }

    /// Replies to waiting requests.
    pub(super) fn reply_to_waiting(&mut self, answers: Vec<(Token, classic::Answer)>) {
        for (token, answer) in answers {
            self.outcome.joins += usize::from(matches!(answer, classic::Answer::Joined(_)));
            if let Some(requester) = self.context.waiting.remove(&token) {
                self.reply(requester, Ok(answer));
            }
        }
    }
}

impl StepContext {
    pub(super) fn new(parts: Arc<GroupParts>, mut settings: GroupSettings) -> Self {
        settings.own = parts.env.live_settings.groups.clone();
        Self {
            settings: settings.with_lowest_epoch(parts.lowest_group_epoch()),
            settings_version: parts.env.live_settings.settings_version(),
            share: Share::new(parts.env.memory.clone(), parts.env.settings().memory.groups),
            waiting: HashMap::new(),
            last_token: 0,
            background: FuturesUnordered::new(),
            parts,
        }
    }

    /// Adopts changed settings of the broker. Returns their version.
    pub(super) fn renew_settings(&mut self) -> u64 {
        let version = self.parts.env.live_settings.settings_version();
        if version != self.settings_version {
            self.settings = self.settings.renewed(&self.parts.env.settings());
            self.settings_version = version;
        }
        version
    }

    pub(super) fn now(&self) -> Duration {
        self.parts.env.clock.monotonic()
    }

    /// Runs a future in the background, and passes its result to the owner.
    pub(super) fn start(&self, future: impl Future<Output = Event> + Send + 'static) {
        self.background.push(Box::pin(future));
    }

    /// Starts to reserve memory in the background.
    pub(super) fn ask_for_memory(&mut self, more: usize) {
        if let Some(asked) = self.share.ask(more) {
            self.start(async move { Event::Granted(asked.await) });
        }
    }

    /// Adds a waiting request, and returns the token by which a state machine answers it.
    pub(super) fn add_waiting(&mut self, requester: Requester<classic::Answer>) -> Token {
        self.last_token += 1;
        let token = Token(self.last_token);
        self.waiting.insert(token, requester);
        token
    }

    /// Answers a waiting request at once.
    pub(super) fn refuse(&mut self, token: Token, refusal: Result<classic::Answer, GroupError>) {
        if let Some(requester) = self.waiting.remove(&token) {
            drop(requester.send(refusal));
        }
    }
}

/// The topics, as the coordinator needs them.
pub(super) struct TopicsView(Arc<Topics>);

impl consumer::Topics for TopicsView {
    fn topic(&self, name: &str) -> Option<TopicInfo> {
        let topic = self.0.named(name)?;
        Some(TopicInfo { id: topic.id, partitions: topic.partitions.len() as u32 })
    }

    fn name(&self, id: TopicId) -> Option<Arc<str>> {
        self.0.with_id(id).map(|topic| topic.name.clone())
    }
}

/// Checks the memory for a join. `by_rejoin` is the growth if the sender is a member already.
pub(super) fn grow_by_join(
    by_rejoin: Option<usize>,
    joining: &Joining,
    step: &mut Step<'_>,
) -> Result<(), GroupError> {
    step.grow(by_rejoin.unwrap_or_else(|| new_member_bytes(joining)), by_rejoin.is_some())
}

fn new_member_bytes(joining: &Joining) -> usize {
    let protocols = joining.protocols.iter().map(|own| 64 + own.name.len() + own.metadata.len());
    let texts = [&*joining.client_id, &*joining.client_host, joining.fresh_id.as_str()];
    let instance = joining.instance_id.as_ref().map_or(0, |instance| instance.as_str().len());
    MEMBER_BYTES + protocols.sum::<usize>() + texts.into_iter().map(str::len).sum::<usize>() + instance
}

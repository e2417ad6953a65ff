//! One step of a group on the owner's task: a request, a timeout, or a change of topics.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::stream::FuturesUnordered;
use ottla_coordinator::{
    Token, classic,
    consumer::{self, TopicInfo},
};
use ottla_records::TopicId;
use ottla_storage::{BoxFuture, GroupChange, StateStoreError};
use tokio::sync::oneshot;

use super::{
    error::GroupError,
    group::{Group, StateMachine},
    memory::{Share, Short},
    owner::Event,
    settings::GroupSettings,
};
use crate::{broker::Broker, topics::Topics};

/// Takes the answer to a request. The receiver may be gone.
pub(super) type Requester<T> = oneshot::Sender<Result<T, GroupError>>;

/// Answers a request. It gets the result of storing the step's changes.
type Reply = Box<dyn FnOnce(Result<(), StateStoreError>) + Send>;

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
    /// A store operation that was started before the changes and belongs to them.
    pub(super) earlier_write: Option<BoxFuture<Result<(), StateStoreError>>>,
    pub(super) changes: Vec<GroupChange>,
    pub(super) replies: Vec<Reply>,
    /// The group's new state machine, if the step changes its kind.
    pub(super) successor: Option<Box<dyn StateMachine>>,
    /// Approximately how many bytes the request may have added to the group.
    pub(super) growth: usize,
    /// How many joins the step answers.
    pub(super) joins: usize,
}

/// The state that the steps of all groups share. Only the owner uses it.
pub(super) struct StepContext {
    pub(super) broker: Arc<Broker>,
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
    pub(super) fn new(group: &Group, context: &'a mut StepContext) -> Self {
        let (id, is_stored) = (group.id.clone(), group.is_stored);
        Self { id, is_stored, now: context.now(), context, outcome: Outcome::default() }
    }

    pub(super) fn topics(&self) -> TopicsView {
        TopicsView(self.context.broker.topics())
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
                    .broker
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
    pub(super) fn new(broker: Arc<Broker>, mut settings: GroupSettings) -> Self {
        settings.own = broker.client_settings.groups();
        Self {
            settings: settings.with_lowest_epoch(broker.lowest_group_epoch()),
            settings_version: broker.settings_version(),
            share: Share::new(broker.memory().clone(), broker.settings().memory_shares().groups),
            waiting: HashMap::new(),
            last_token: 0,
            background: FuturesUnordered::new(),
            broker,
        }
    }

    /// Gives a group the current settings before its next step.
    pub(super) fn configure(&mut self, group: &mut Group) {
        let version = self.broker.settings_version();
        if version != self.settings_version {
            self.settings = self.settings.renewed(&self.broker.settings());
            self.settings_version = version;
        }
        if version != group.settings_version {
            group.machine.configure(&group.id, &self.settings);
            group.settings_version = version;
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.broker.clock().monotonic()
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

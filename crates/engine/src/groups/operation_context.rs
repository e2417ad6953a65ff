//! What operations on groups need: the store, the clock, the topics, the memory, and the requests that wait for
//! an answer.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_coordinator::{
    Token,
    consumer::{self, TopicInfo},
};
use ottla_records::TopicId;
use ottla_storage::{Reservation, StateStoreError, StoredGroup};
use tokio::sync::{mpsc, oneshot};

use super::{
    error::GroupError,
    group::{Answer, Group, Outcome},
    memory::Share,
    patterns::Resolved,
    pending_writes::{PendingWrite, WriteCallback},
    settings::GroupSettings,
};
use crate::{broker::Broker, topics::Topics};

/// The answer to a request, or the error.
pub(super) type AnswerResult = Result<Answer, GroupError>;

/// Results of background tasks, for the owner.
pub(super) enum OwnerEvent {
    Loaded(Arc<str>, Result<Option<StoredGroup>, StateStoreError>),
    Written(Arc<str>, Result<(), StateStoreError>),
    Resolved(Resolved),
    /// A regular expression has another subscriber.
    SubscriberChanged,
    Granted(Option<Reservation>),
    /// The groups of gained shards are in memory.
    Adopted,
    /// The check for expired offsets has ended.
    Swept,
}

/// The state that the operations on all groups share.
pub(super) struct OperationContext {
    pub(super) broker: Arc<Broker>,
    pub(super) settings: GroupSettings,
    /// The version of the broker's settings from which these follow.
    settings_version: u64,
    pub(super) share: Share,
    /// Requests that wait for the answer of a state machine.
    waiting: HashMap<Token, oneshot::Sender<AnswerResult>>,
    last_token: u64,
    to_writes: mpsc::UnboundedSender<PendingWrite>,
    to_owner: mpsc::UnboundedSender<OwnerEvent>,
}

impl OperationContext {
    pub(super) fn new(
        broker: Arc<Broker>,
        mut settings: GroupSettings,
        to_writes: mpsc::UnboundedSender<PendingWrite>,
        to_owner: mpsc::UnboundedSender<OwnerEvent>,
    ) -> Self {
        let share = Share::new(broker.memory().clone(), broker.settings().memory_shares().groups);
        settings.own = broker.client_settings.groups();
        let settings = settings.with_lowest_epoch(broker.lowest_group_epoch());
        let settings_version = broker.settings_version();
        let waiting = HashMap::new();
        Self { broker, settings, settings_version, share, waiting, last_token: 0, to_writes, to_owner }
    }

    /// Gives a group the current settings before its next step.
    pub(super) fn configure(&mut self, group: &mut Group) {
        let version = self.broker.settings_version();
        if version != self.settings_version {
            self.settings = self.settings.renewed(&self.broker.settings());
            self.settings_version = version;
        }
        group.configure(&self.settings, version);
    }

    pub(super) fn now(&self) -> Duration {
        self.broker.clock().monotonic()
    }

    pub(super) fn topics(&self) -> TopicsView {
        TopicsView(self.broker.topics())
    }

    /// Starts to reserve memory in the background.
    pub(super) fn ask_for_memory(&mut self, more: usize) {
        if let Some(asked) = self.share.ask(more) {
            let to_owner = self.to_owner.clone();
            tokio::spawn(async move {
                let _ = to_owner.send(OwnerEvent::Granted(asked.await));
            });
        }
    }

    /// Tells the owner to resolve regular expressions again.
    pub(super) fn subscriber_changed(&self) {
        // The owner is gone if the broker stops.
        let _ = self.to_owner.send(OwnerEvent::SubscriberChanged);
    }

    /// Starts to read the rows of a group.
    pub(super) fn load(&self, id: Arc<str>) {
        let (broker, to_owner) = (self.broker.clone(), self.to_owner.clone());
        tokio::spawn(async move {
            let loaded = broker.storage().groups().load_group(&id).await;
            // The owner is gone if the broker stops.
            let _ = to_owner.send(OwnerEvent::Loaded(id, loaded));
        });
    }

    /// Stores the receiver of an answer and returns a token for it.
    pub(super) fn token(&mut self, answer: oneshot::Sender<AnswerResult>) -> Token {
        self.last_token += 1;
        let token = Token(self.last_token);
        self.waiting.insert(token, answer);
        token
    }

    /// Starts to store the changes, and sends the answers after that. Returns whether there are changes to
    /// wait for.
    pub(super) fn store_and_answer(&mut self, id: &Arc<str>, outcome: Outcome) -> bool {
        let Outcome { before, changes, answers, mut callbacks, .. } = outcome;
        if changes.is_empty() {
            self.answer_all(answers);
            return false;
        }
        let waiting: Vec<_> = answers
            .into_iter()
            .filter_map(|(token, answer)| Some((self.waiting.remove(&token)?, answer)))
            .collect();
        let (to_owner, id) = (self.to_owner.clone(), id.clone());
        let answer_all: WriteCallback = Box::new(move |result| {
            for (waiting, answer) in waiting {
                // The receiver may be gone.
                let _ = waiting.send(result.clone().map(|()| answer).map_err(GroupError::from));
            }
            let _ = to_owner.send(OwnerEvent::Written(id, result.clone()));
        });
        let changed = self.broker.storage().groups().change_groups(changes);
        callbacks.push(answer_all);
        let write = Box::pin(async move {
            if let Some(before) = before {
                before.await?;
            }
            changed.await
        });
        // The receiver is gone if the broker stops. The dropped answers then report this.
        let _ = self.to_writes.send(PendingWrite { write, callbacks });
        true
    }

    pub(super) fn answer_all(&mut self, answers: Vec<(Token, Answer)>) {
        for (token, answer) in answers {
            if let Some(waiting) = self.waiting.remove(&token) {
                let _ = waiting.send(Ok(answer));
            }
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

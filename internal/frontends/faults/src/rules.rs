//! The rules in force, and the choice of one for a request.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use ottla_protocol::{ApiKey, ErrorCode, RequestFrame, RequestHeader, messages::fetch::FetchResponse};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

use crate::{
    InvalidRule, Rule,
    offline::{DeadLeaders, FindTopic, Offline},
    plan::{Answer, Delay, LENGTH_BYTES, Plan, Unreadable},
    refusals::{self, FirstBatches, Kind, Selection},
    rule::{Action, Checked, Moment},
};

/// The most rules at a time. Each request is compared with all of them.
const RULES_MAX: usize = 1000;

/// The rules of all brokers of a temporary server. Clones share them.
#[derive(Clone, Debug)]
pub struct Rules(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    brokers: Vec<i32>,
    /// In the order in which they were added.
    rules: Vec<(RuleState, Checked)>,
    last_id: u64,
    is_disk_full: bool,
    dead_leaders: Arc<DeadLeaders>,
    first_batches: FirstBatches,
}

/// A rule, and how often it has applied.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RuleState {
    pub id: u64,
    pub hits: u64,
    #[serde(flatten)]
    pub rule: Rule,
}

/// A broker to whose requests rules apply.
#[derive(Clone)]
pub struct KafkaBroker {
    pub id: i32,
    pub rules: Rules,
    /// Finds the id and the partition count of a topic. Newer requests do not have its name.
    pub find_topic: Arc<FindTopic>,
}

/// The effect of a rule on a matching request.
struct Hit {
    action: Action,
    selection: Selection,
    rule: watch::Receiver<()>,
}

impl Rules {
    /// No rules yet, for the brokers with these ids.
    pub fn new(brokers: Vec<i32>) -> Self {
        Self(Arc::new(Mutex::new(State { brokers, ..State::default() })))
    }

    /// Adds a rule behind the others. Only the first one that fits a request applies to it.
    ///
    /// # Errors
    /// If the rule could never apply, or there are too many.
    pub fn add(&self, rule: Rule) -> Result<RuleState, InvalidRule> {
        let mut state = self.0.lock();
        let checked = rule.check(&state.brokers)?;
        if state.rules.len() >= RULES_MAX {
            return Err(InvalidRule(format!("there may be at most {RULES_MAX} rules; remove the old ones")));
        }
        state.last_id += 1;
        let added = RuleState { id: state.last_id, hits: 0, rule };
        state.rules.push((added.clone(), checked));
        Ok(added)
    }

    pub fn list(&self) -> Vec<RuleState> {
        self.0.lock().rules.iter().map(|(rule, _)| rule.clone()).collect()
    }

    pub fn get(&self, id: u64) -> Option<RuleState> {
        self.0.lock().rules.iter().find(|(rule, _)| rule.id == id).map(|(rule, _)| rule.clone())
    }

    pub fn remove(&self, id: u64) -> Option<RuleState> {
        self.0.lock().rules.extract_if(.., |(rule, _)| rule.id == id).next().map(|(rule, _)| rule)
    }

    pub fn clear(&self) {
        self.0.lock().rules.clear();
    }

    /// Refuses all records as a full disk does. This is for a cluster, whose brokers have no disk.
    pub fn set_disk_full(&self, is_full: bool) {
        self.0.lock().is_disk_full = is_full;
    }

    /// Shows a broker's partitions, given by topic id and index, without a leader. A partition that is offline already keeps its broker.
    pub fn set_offline(&self, broker: i32, partitions: Vec<([u8; 16], i32)>) {
        let mut state = self.0.lock();
        let leaders = Arc::make_mut(&mut state.dead_leaders);
        for (topic, index) in partitions {
            leaders.entry((topic.into(), index)).or_insert(broker);
        }
    }

    /// Shows the leaders of a broker's offline partitions again.
    pub fn set_online(&self, broker: i32) {
        Arc::make_mut(&mut self.0.lock().dead_leaders).retain(|_, dead| *dead != broker);
    }
}

impl KafkaBroker {
    /// Decides what happens to a request, and counts the rule that applies. The frame has its length field.
    pub(crate) fn plan(&self, frame: &Bytes) -> Plan {
        // The broker judges what cannot be read here, such as the bare messages of old SASL clients.
        self.try_plan(frame).unwrap_or_else(|_| Plan::pass(frame.clone(), Answer::FromBroker))
    }

    fn try_plan(&self, frame: &Bytes) -> Result<Plan, Unreadable> {
        let request = RequestFrame::decode(&frame.slice(LENGTH_BYTES..))?;
        let key = request.header.api_key;
        let mut state = self.rules.0.lock();
        let hit = self.hit(&mut state, &request);
        let mut refusals = Vec::new();
        if let Some(Hit { action: Action::Refuse(code), selection, .. }) = &hit {
            refusals.push((*code, selection.clone()));
        }
        if let Some(offline) = self.offline(&state).filter(|_| Offline::REFUSED.contains(&key)) {
            refusals.push((ErrorCode::NOT_LEADER_OR_FOLLOWER, Selection::Offline(offline)));
        }
        if state.is_disk_full && key == ApiKey::PRODUCE {
            refusals.push((ErrorCode::KAFKA_STORAGE_ERROR, Selection::All));
        }
        let mut plan = || refusals::plan(frame, &request, &refusals, &mut state.first_batches);
        let plan = match hit.map(|hit| (hit.action, hit.rule)) {
            Some((Action::Drop(Moment::Before), _)) => Plan::answer(Answer::Close),
            Some((Action::Drop(Moment::After), _)) => plan()?.without_answer(),
            Some((Action::Delay(time), rule)) => Plan { delay: Some(Delay { time, rule }), ..plan()? },
            Some((Action::Refuse(_), _)) | None => plan()?,
        };
        Ok(self.edit_answer(plan, &request.header, state.last_id))
    }

    /// A request may wait at the broker while a test causes a fault. So these changes depend on the state when the answer arrives.
    fn edit_answer(&self, plan: Plan, header: &RequestHeader, last_id: u64) -> Plan {
        let broker = self.clone();
        let rules = self.rules.clone();
        let version = header.api_version;
        let offline = move || broker.offline(&broker.rules.0.lock());
        let new_rule = move || (rules.0.lock().last_id != last_id).then_some(());
        match header.api_key {
            ApiKey::METADATA => {
                plan.edit_answer_if(header, offline, move |it, answer| it.edit_metadata(answer, version))
            }
            ApiKey::DESCRIBE_TOPIC_PARTITIONS => {
                plan.edit_answer_if(header, offline, |it, answer| it.edit_description(answer))
            }
            // A fetch that began before a new rule must not return records. The client asks for them again.
            ApiKey::FETCH => plan.edit_answer_if(header, new_rule, |(), answer: &mut FetchResponse| {
                for partition in answer.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    partition.records = Bytes::new().into();
                }
            }),
            _ => plan,
        }
    }

    fn offline(&self, state: &State) -> Option<Offline> {
        (!state.dead_leaders.is_empty())
            .then(|| Offline { leaders: state.dead_leaders.clone(), find_topic: self.find_topic.clone() })
    }

    /// Counts the request at the first rule that fits it and is not used up.
    fn hit(&self, state: &mut State, request: &RequestFrame) -> Option<Hit> {
        let key = request.header.api_key;
        let client = request.header.client_id.as_deref().unwrap_or_default();
        state.rules.iter_mut().find_map(|(RuleState { id, hits, .. }, rule)| {
            let fits = rule.count.is_none_or(|count| *hits < count)
                && rule.request.is_none_or(|wanted| wanted == key)
                && rule.broker.is_none_or(|wanted| wanted == self.id)
                && rule.client.as_deref().is_none_or(|wanted| wanted == client);
            let selection = fits.then(|| self.selection(rule)).flatten()?;
            if rule.topic.is_some() && !Kind::of(key)?.names_any(request, &selection) {
                return None;
            }
            *hits += 1;
            tracing::debug!(rule = *id, broker = self.id, request = %key, ?client, "a rule applies");
            Some(Hit { action: rule.action, selection, rule: rule.in_force.subscribe() })
        })
    }

    /// `None` if the topic lacks the rule's partition. Otherwise Metadata would count hits that have no effect.
    fn selection(&self, rule: &Checked) -> Option<Selection> {
        let Some(name) = &rule.topic else { return Some(Selection::All) };
        let (id, count) = (self.find_topic)(name).unzip();
        let may_exist = rule.partition.zip(count).is_none_or(|(index, count)| (index as usize) < count);
        may_exist.then(|| Selection::Topic {
            name: name.clone(),
            id: id.map(Into::into),
            partition: rule.partition,
        })
    }
}

impl fmt::Debug for KafkaBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaBroker").field("id", &self.id).finish_non_exhaustive()
    }
}

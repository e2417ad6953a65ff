//! The rules in force, and the choice of one for a request.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use ottla_protocol::{ApiKey, ErrorCode, RequestFrame};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

use crate::{
    InvalidRule, Rule,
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
    /// Finds the id of a topic, because newer requests do not have its name.
    pub topic_id: Arc<TopicIdOf>,
}

/// The effect of a rule on a matching request.
struct Hit {
    action: Action,
    selection: Selection,
    rule: watch::Receiver<()>,
}

type TopicIdOf = dyn Fn(&str) -> Option<[u8; 16]> + Send + Sync;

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
        let refusal = match &hit {
            Some(Hit { action: Action::Refuse(code), selection, .. }) => Some((*code, selection.clone())),
            _ if state.is_disk_full && key == ApiKey::PRODUCE => {
                Some((ErrorCode::KAFKA_STORAGE_ERROR, Selection::All))
            }
            _ => None,
        };
        let plan = || refusals::plan(frame, &request, refusal, &mut state.first_batches);
        let plan = match hit.map(|hit| (hit.action, hit.rule)) {
            Some((Action::Drop(Moment::Before), _)) => Plan::answer(Answer::Close),
            Some((Action::Drop(Moment::After), _)) => plan()?.without_answer(),
            Some((Action::Delay(time), rule)) => Plan { delay: Some(Delay { time, rule }), ..plan()? },
            Some((Action::Refuse(_), _)) | None => plan()?,
        };
        if key != ApiKey::FETCH {
            return Ok(plan);
        }
        // A Fetch may wait at the broker while a test adds a rule, and must not carry records past that rule.
        let (rules, last_id) = (self.rules.clone(), state.last_id);
        Ok(plan.without_records_if(&request.header, move || rules.0.lock().last_id != last_id))
    }

    /// Counts the request at the first rule that fits it and is not used up.
    fn hit(&self, state: &mut State, request: &RequestFrame) -> Option<Hit> {
        let (key, client) = (request.header.api_key, request.header.client_id.as_deref().unwrap_or_default());
        state.rules.iter_mut().find_map(|(RuleState { id, hits, .. }, rule)| {
            let fits = rule.count.is_none_or(|count| *hits < count)
                && rule.request.is_none_or(|wanted| wanted == key)
                && rule.broker.is_none_or(|wanted| wanted == self.id)
                && rule.client.as_deref().is_none_or(|wanted| wanted == client);
            let selection = fits.then(|| self.selection(rule))?;
            if rule.topic.is_some() && !Kind::of(key)?.names_any(request, &selection) {
                return None;
            }
            *hits += 1;
            tracing::debug!(rule = *id, broker = self.id, request = %key, ?client, "a rule applies");
            Some(Hit { action: rule.action, selection, rule: rule.in_force.subscribe() })
        })
    }

    fn selection(&self, rule: &Checked) -> Selection {
        match &rule.topic {
            Some(name) => Selection::Topic { id: (self.topic_id)(name).map(Into::into), name: name.clone() },
            None => Selection::All,
        }
    }
}

impl fmt::Debug for KafkaBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaBroker").field("id", &self.id).finish_non_exhaustive()
    }
}

//! Answers an operator's calls about sessions and retained messages. `docs/reference/mqtt.md` describes the JSON.

use std::collections::BTreeMap;

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use ottla_engine::broker::operator::MqttCall;
use ottla_mqtt_protocol::{Properties, Publish, QoS, Reason, names};
use ottla_operator::{
    MqttSession, MqttSubscription, OperatorCall, OperatorError, Page, Paging, RetainedMessage, RetainedName,
    SessionName, SessionQuery,
};
use ottla_records::{Offset, TimestampMs};
use ottla_storage::Clock;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::{
    commit::Commit,
    hub::{Hub, Session, SessionId, Subscription},
    index::{ALL_TOPICS, IndexError, ScanLimits},
    parking::{decode, read_sessions},
    record::{Message, Origin},
    server::{Server, create_topic},
};

/// How many keys of sessions one read of the index looks at.
const KEYS_AT_ONCE: u32 = 2000;
/// A page of subscriptions or retained messages ends at about this size.
const PAGE_BYTES: usize = 256 << 10;
/// A list has at most this much of each payload.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

type Answer = Result<Value, OperatorError>;

impl Server {
    /// Answers calls one after the other.
    pub(crate) async fn answer_calls(&self, calls: &mut mpsc::Receiver<MqttCall>) {
        while let Some((call, sender)) = calls.recv().await {
            if sender.is_closed() {
                continue;
            }
            // The answer must include the messages that were acknowledged before the call.
            self.settle().await;
            let answer = async {
                match call {
                    OperatorCall::Sessions(query, paging) => {
                        self.list_sessions(query, cursor(&paging)?, paging.limit).await
                    }
                    OperatorCall::Session(name, paging) => {
                        self.describe_session(&name, cursor(&paging)?, paging.limit).await
                    }
                    OperatorCall::Kick(name) => self.kick(&name, false).await,
                    OperatorCall::DeleteSession(name) => self.kick(&name, true).await,
                    OperatorCall::Retained(filter, paging) => {
                        self.list_retained(filter, cursor(&paging)?, paging.limit).await
                    }
                    OperatorCall::RemoveRetained(name) => self.remove_retained(&name).await,
                    OperatorCall::EndRemovedSessions => self.end_removed_sessions().await.map(|()| json!({})),
                    _ => Err(OperatorError::Invalid("this call is not for the MQTT server".into())),
                }
            };
            let _ = sender.send(answer.await);
        }
    }

    async fn list_sessions(&self, mut query: SessionQuery, from: String, limit: usize) -> Answer {
        query.search = query.search.map(|search| search.to_lowercase());
        let mut items = Vec::new();
        let mut next = Some(from);
        while items.len() < limit
            && let Some(from) = next.take()
        {
            let (mut index, wanted) = (self.index.lock().await, limit - items.len());
            let start = from.clone();
            let selected = query.clone();
            // The step covers the keys up to `end`.
            let (parked, end) = index
                .run(move |db| {
                    let mut keys = db.session_keys(
                        &start,
                        if selected.connected == Some(true) { 0 } else { KEYS_AT_ONCE },
                    )?;
                    let end = (keys.len() == KEYS_AT_ONCE as usize).then(|| keys.pop()).flatten();
                    keys.retain(|key| selects(&selected, key, false));
                    let parked = read_sessions(db, &keys[..keys.len().min(wanted)])?;
                    let unread = keys.get(parked.len()).cloned();
                    Ok((parked, unread.or(end)))
                })
                .await?;
            let hub = self.hub.borrow();
            let mut found = BTreeMap::new();
            for mut saved in parked.iter().filter_map(|parked| decode(parked, &self.memory)) {
                hub.parked.complete_backlog(&mut saved);
                let end_of = |log| hub.positions.get(&log).map_or(Offset::ZERO, |position| position.next);
                saved.session.queue.backlog.clip(|log| Offset::ZERO..end_of(log));
                found.insert(saved.session.key.clone(), describe(&hub, &saved.session, &saved.subscriptions));
            }
            let resident = hub
                .sessions
                .starting_at(&from)
                .take_while(|it| end.as_deref().is_none_or(|end| *it.key < *end));
            let resident = resident.filter(|it| selects(&query, &it.key, it.link.is_some())).take(wanted + 1);
            found.extend(resident.map(|it| (it.key.clone(), describe(&hub, it, &it.subscriptions))));
            next = found.keys().nth(wanted).map(|key| key.to_string()).or(end);
            items.extend(found.into_values().take(wanted));
        }
        Ok(page(items, next))
    }

    async fn describe_session(&self, name: &SessionName, from: String, limit: usize) -> Answer {
        let id = self.find_session(name).await?;
        let hub = self.hub.borrow();
        let session = &hub.sessions[id];
        let mut bytes = 0;
        let (Ok(first) | Err(first)) = session.find(&from);
        let mut active = session.subscriptions[first..].iter().filter(|it| !it.has_ended);
        let fitting = active.clone().take(limit).take_while(|subscription| {
            bytes += subscription.text.len();
            bytes < PAGE_BYTES
        });
        let item = |Subscription { text, options, identifier, .. }: &Subscription| MqttSubscription {
            filter: text.to_string(),
            qos: options.qos as u8,
            no_local: options.no_local,
            retain_as_published: options.retain_as_published,
            identifier: *identifier,
        };
        let items = Vec::from_iter(fitting.map(item));
        let next = active.nth(items.len()).map(|it| it.text.to_string());
        let mut answer = page(items, next);
        answer["session"] = json!(describe(&hub, session, &session.subscriptions));
        Ok(answer)
    }

    async fn kick(&self, name: &SessionName, deletes: bool) -> Answer {
        let id = self.find_session(name).await?;
        let saved = {
            let hub = &mut *self.hub.borrow_mut();
            match hub.sessions[id].link.clone() {
                Some(link) => hub.dismiss(id, &link, Reason::ADMINISTRATIVE_ACTION, "an operator closed it"),
                None if !deletes => {
                    return Err(OperatorError::NotFound(format!("{:?} is not connected", name.client_id)));
                }
                None => {}
            }
            if deletes && hub.sessions.get(id).is_some() {
                hub.end_session(id);
            }
            hub.changes.save_now()
        };
        self.publish_wills();
        Commit::all(vec![saved.clone()]).await;
        match saved.outcome() {
            Some(true) => Ok(json!({})),
            _ => Err(OperatorError::Unavailable(
                "the change is made, but cannot be saved; a restart may undo it".into(),
            )),
        }
    }

    /// A parked session returns to the hub until the next checkpoint.
    async fn find_session(
        &self,
        SessionName { user, client_id }: &SessionName,
    ) -> Result<SessionId, OperatorError> {
        let key = format!("{user}\0{client_id}");
        self.fetch_session(&key).await?;
        let missing = || {
            OperatorError::NotFound(format!(
                "the user {user:?} has no session with the client id {client_id:?}"
            ))
        };
        self.hub.borrow().sessions.find(&key).ok_or_else(missing)
    }

    async fn list_retained(&self, filter: String, from: String, limit: usize) -> Answer {
        if !names::is_text(&filter) || !names::is_filter(&filter) {
            let why = format!(
                "{filter:?} is not a filter: + and # must each be a whole level, and # must be the last one"
            );
            return Err(OperatorError::Invalid(why));
        }
        let filter = if filter == "#" { ALL_TOPICS.into() } else { filter };
        let mut items = Vec::new();
        let mut next = Some(from);
        let mut bytes = 0;
        while items.len() < limit && bytes < PAGE_BYTES && next.is_some() {
            let (mut index, filter, mut limits) =
                (self.index.lock().await, filter.clone(), ScanLimits::new(limit - items.len()));
            self.index_retained(&mut index).await?;
            let page = index.run(move |db| db.scan(&filter, next, &mut limits)).await?;
            for message in page.messages.iter().filter(|message| !message.has_expired(self.broker().time())) {
                bytes += message.topic.len() + message.payload().len().min(PAYLOAD_BYTES_MAX);
                items.push(describe_retained(message));
            }
            next = page.next;
        }
        Ok(page(items, next))
    }

    /// The removal is a record like a device's, so that it also holds after a restart.
    async fn remove_retained(&self, RetainedName { topic, published }: &RetainedName) -> Answer {
        let missing = || OperatorError::NotFound(format!("the topic {topic:?} has no retained message"));
        let old = self.find_retained(topic).await?.ok_or_else(missing)?;
        if published.is_some_and(|seen| seen != old.time.0) {
            return Err(OperatorError::Refused(format!(
                "the topic {topic:?} has got a new retained message meanwhile, so nothing is removed"
            )));
        }
        let commit = self.publish_empty(topic).await.map_err(|why| {
            OperatorError::Unavailable(format!("the retained message is not removed: {why}"))
        })?;
        Commit::all(vec![commit.clone()]).await;
        if commit.outcome() != Some(true) {
            return Err(OperatorError::Unavailable("the removal cannot be stored; try again".into()));
        }
        self.settle().await;
        if self.find_retained(topic).await?.is_some_and(|it| it.location == old.location) {
            return Err(OperatorError::Unavailable(
                "the removal is stored, but waits behind other records or an open transaction".into(),
            ));
        }
        Ok(json!({}))
    }

    async fn find_retained(&self, topic: &str) -> Result<Option<Message>, IndexError> {
        let mut index = self.index.lock().await;
        self.index_retained(&mut index).await?;
        let topic = topic.to_owned();
        index.run(move |db| db.retained(&topic)).await
    }

    async fn publish_empty(&self, topic: &str) -> Result<Commit, String> {
        let (name, key) = self.config.routes.topic_and_key(topic);
        let target = create_topic(self.broker(), name).await.map_err(|error| error.to_string())?;
        target.check_takes_records().map_err(|error| format!("{name}: {error}"))?;
        let properties = Properties::default();
        let empty = Publish { topic, qos: QoS::AtMostOnce, retain: true, id: 0, properties, payload: &[] };
        self.outbox.publish(&target, &key, &empty, Origin::default()).map_err(|it| it.why("an empty message"))
    }
}

impl From<IndexError> for OperatorError {
    fn from(error: IndexError) -> Self {
        Self::Unavailable(format!("MQTT cannot answer: {error}"))
    }
}

/// The key with which a page begins.
fn cursor(Paging { after, .. }: &Paging) -> Result<String, OperatorError> {
    let key = URL_SAFE_NO_PAD.decode(after.as_deref().unwrap_or_default()).ok();
    let invalid = || OperatorError::Invalid("after must be the field next of the page before".into());
    key.and_then(|key| String::from_utf8(key).ok()).ok_or_else(invalid)
}

fn page<T: Serialize>(items: Vec<T>, next: Option<String>) -> Value {
    json!(Page { items, next: next.map(|key| URL_SAFE_NO_PAD.encode(key)) })
}

/// The search must be in lower case. The key of a shared subscription is never selected.
fn selects(query: &SessionQuery, key: &str, is_connected: bool) -> bool {
    key.split_once('\0').is_some_and(|(user, client_id)| {
        query.connected.is_none_or(|wanted| wanted == is_connected)
            && query.user.as_ref().is_none_or(|wanted| wanted == user)
            && query.client_id.as_ref().is_none_or(|wanted| wanted == client_id)
            && query.search.as_ref().is_none_or(|search| key.to_lowercase().contains(search))
    })
}

fn describe(hub: &Hub, session: &Session, subscriptions: &[Subscription]) -> MqttSession {
    let (user, client_id) = session.names();
    let connection = session.link.as_ref().map(|link| &link.connection);
    let left_at = session.left_at.map(|TimestampMs(left_at)| hub.clock.wall().0 - (hub.now().0 - left_at));
    let backlog = |Session { queue, .. }: &Session| {
        let queued = queue.entries.iter().filter(|entry| entry.qos != QoS::AtMostOnce).count();
        queue.backlog.messages().saturating_add(queued as u64)
    };
    let groups = subscriptions.iter().filter(|it| it.text.starts_with(names::SHARED));
    let shared =
        groups.filter_map(|it| hub.sessions.find(&it.text)).map(|group| backlog(&hub.sessions[group]));
    MqttSession {
        client_id: client_id.into(),
        user: user.into(),
        connected: connection.is_some(),
        since: connection.map(|it| it.opened.0).or(left_at),
        address: connection.map(|it| it.peer.to_string()),
        version: connection.and_then(|it| it.names.lock().version.as_deref().map(Into::into)),
        subscriptions: Subscription::count_active(subscriptions),
        backlog: shared.fold(backlog(session), u64::saturating_add),
        expires: left_at.map(|left_at| left_at + 1000 * i64::from(session.expiry)),
    }
}

fn describe_retained(message: &Message) -> RetainedMessage {
    let payload = message.payload();
    let (encoding, shown) = match str::from_utf8(payload) {
        Ok(text) => ("text", text[..text.floor_char_boundary(PAYLOAD_BYTES_MAX)].to_owned()),
        Err(_) => ("base64", STANDARD.encode(&payload[..payload.len().min(PAYLOAD_BYTES_MAX)])),
    };
    RetainedMessage {
        topic: message.topic.to_string(),
        qos: message.qos as u8,
        bytes: payload.len(),
        expires: message.expires.map(|time| time.0),
        encoding: encoding.into(),
        payload: shown,
        published: (message.time.0 > 0).then_some(message.time.0),
    }
}

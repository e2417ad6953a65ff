//! The calls of an operator that Kafka's protocol has no request for. HTTP and the command line make the same calls.
//!
//! The MQTT server answers most of them, on its own thread. In a cluster, a broker passes those to the one that runs the server.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use ottla_security::{CLUSTER, Operation, ResourceKind};
use ottla_storage::{PeerCall, PeerService};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use thiserror::Error;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::{
    Controller, Env, MQTT_STATE_TOPIC, Security, SecurityError,
    conditions::ConditionChecks,
    consumers::{
        reader_holds::HOLD_CALL,
        start_positions::{CREATOR_CALL, NEWS_CALL, WATCH_CALL},
    },
    diagnostics::metrics::Connection,
    metadata::ownership::{AWAITS_GROUPS, CATCH_UP, ENDS_LOGINS, PROTECTS_LETTERS},
    queues::{ISOLATION_CALL, PROGRESS_CALL, RIVALS_CALL, delivery::ScheduleError},
    records::follower_reads::{self, LOSSES_CALL, READS_CALL},
    transactions::JOIN_CALL,
};

/// The most items in the answer to a call.
pub const PAGE_ITEMS_MAX: usize = 1000;
/// How long the MQTT server may take for an answer.
const ANSWER_TIME: Duration = Duration::from_secs(10);
const NOT_RUNNING: &str = "the MQTT server is starting or stopping; try again";

/// A call. Its JSON is a part of the protocol between the command line and the broker.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorCall {
    /// Ends the connections of a user to the broker that gets the call, and counts them. It then fails if that broker has
    /// recently dropped another one, which may still have such connections.
    DisconnectUser(String),
    /// Ends the connections of a user to all brokers. A broker that is out of touch does so when it
    /// returns. The field `older_broker` of the answer names a broker that needs [`DisconnectUser`](Self::DisconnectUser) instead.
    EndLogins(String),
    /// Removes a user with its passwords, Allows, connections and MQTT sessions.
    RemoveUser(String),
    /// Tells whether a first password for this name would take over the Allows of a token or a certificate.
    WouldTakeOver(String),
    /// Ends the MQTT sessions of the [removed users](crate::removed_mqtt_users).
    EndRemovedSessions,
    /// Lists MQTT sessions.
    Sessions(SessionQuery, Paging),
    /// Describes an MQTT session, with a page of its subscriptions.
    Session(SessionName, Paging),
    /// Ends the connection of an MQTT session.
    Kick(SessionName),
    /// Ends an MQTT session, and its connection.
    DeleteSession(SessionName),
    /// Lists the retained messages that match a filter. `#` also matches the topics that begin with `$`.
    Retained(String, Paging),
    /// Removes a retained message, by publishing an empty one.
    RemoveRetained(RetainedName),
    /// Describes the MQTT routes of the broker that gets the call, whether or not it is the active one.
    MqttRoutes,
    /// Lists the [conditions](crate::conditions) of the broker that gets the call.
    Conditions,
    /// Lists the partition and the first offset of each hanging transaction of a topic, where the broker that gets the call leads.
    HangingTransactions(String),
    /// Makes the broker that gets the call send an alert, and call its heartbeat's URL.
    TestAlerts,
}

/// Selects MQTT sessions. The default selects all.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SessionQuery {
    /// The exact user.
    pub user: Option<String>,
    /// The exact client id.
    pub client_id: Option<String>,
    /// A part of the client id or the user, in any case.
    pub search: Option<String>,
    /// Whether the client is connected.
    pub connected: Option<bool>,
}

/// The name of an MQTT session. Each user has its own client ids.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SessionName {
    pub user: String,
    pub client_id: String,
}

/// Selects a retained message.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RetainedName {
    pub topic: String,
    /// The field `published` of the message that the caller has seen. The call then refuses to remove another one.
    pub published: Option<i64>,
}

/// Selects a page of a list.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Paging {
    /// The field `next` of the page before.
    pub after: Option<String>,
    /// The most items.
    pub limit: usize,
}

/// The reasons why a call fails.
#[derive(Clone, Debug, Deserialize, Error, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorError {
    /// The call is wrong, or the broker does not know it.
    #[error("{0}")]
    Invalid(String),
    /// The broker knows the call, but a rule forbids the change. The caller must not make it in another way.
    #[error("{0}")]
    Refused(String),
    /// The user or the session does not exist, or MQTT is off.
    #[error("{0}")]
    NotFound(String),
    /// The same call can succeed later.
    #[error("{0}")]
    Unavailable(String),
}

impl From<ScheduleError> for OperatorError {
    fn from(error: ScheduleError) -> Self {
        match error {
            ScheduleError::Invalid(_) | ScheduleError::Protected(_) => Self::Invalid(error.to_string()),
            ScheduleError::NoSchedule(_) => Self::NotFound(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

/// A call for the MQTT server, and the sender for its answer.
pub type MqttCall = (OperatorCall, oneshot::Sender<Result<Value, OperatorError>>);

impl OperatorCall {
    /// The permission that it needs.
    pub fn permission(&self) -> (Operation, ResourceKind, &str) {
        let on_cluster = |operation| (operation, ResourceKind::Cluster, CLUSTER);
        match self {
            Self::Sessions(..) | Self::Session(..) | Self::Conditions => on_cluster(Operation::Describe),
            Self::DisconnectUser(_)
            | Self::EndLogins(_)
            | Self::RemoveUser(_)
            | Self::WouldTakeOver(_)
            | Self::EndRemovedSessions
            | Self::Kick(_)
            | Self::DeleteSession(_)
            | Self::RemoveRetained(_)
            | Self::TestAlerts => on_cluster(Operation::Alter),
            Self::HangingTransactions(topic) => (Operation::Read, ResourceKind::Topic, topic),
            Self::MqttRoutes => on_cluster(Operation::DescribeConfigs),
            Self::Retained(..) => (Operation::Read, ResourceKind::Topic, MQTT_STATE_TOPIC),
        }
    }

    /// The change that it requests, and its object. `None` if it only reads.
    pub fn change(&self) -> Option<(&'static str, Vec<String>)> {
        let parts = |name: &SessionName| vec![name.user.clone(), name.client_id.clone()];
        match self {
            Self::DisconnectUser(user) => Some(("disconnected a user", vec![user.clone()])),
            Self::EndLogins(user) => Some(("ended the logins of a user", vec![user.clone()])),
            Self::RemoveUser(user) => Some(("removed a user", vec![user.clone()])),
            Self::EndRemovedSessions => Some(("deleted the MQTT sessions of removed users", Vec::new())),
            Self::Kick(name) => Some(("disconnected an MQTT client", parts(name))),
            Self::DeleteSession(name) => Some(("deleted an MQTT session", parts(name))),
            Self::RemoveRetained(name) => Some(("removed a retained message", vec![name.topic.clone()])),
            Self::TestAlerts => Some(("tested the alerts", Vec::new())),
            Self::Sessions(..)
            | Self::Session(..)
            | Self::Retained(..)
            | Self::WouldTakeOver(_)
            | Self::MqttRoutes
            | Self::HangingTransactions(_)
            | Self::Conditions => None,
        }
    }

    /// Its line in the audit log, and its object. `None` if it only reads, or was refused.
    pub fn audit_line(&self, outcome: &Result<Value, OperatorError>) -> Option<(String, Vec<String>)> {
        let (change, name) = self.change()?;
        match outcome {
            Ok(_) => Some((change.into(), name)),
            Err(OperatorError::Unavailable(_)) => Some((format!("may have {change}"), name)),
            Err(OperatorError::Invalid(_) | OperatorError::Refused(_) | OperatorError::NotFound(_)) => None,
        }
    }
}

/// Answers the calls.
pub struct Operator {
    env: Arc<Env>,
    security: Arc<Security>,
    controller: Arc<Controller>,
    condition_checks: Arc<ConditionChecks>,
    /// Reaches the MQTT server, if there is one.
    mqtt_calls: OnceLock<mpsc::Sender<MqttCall>>,
    /// The MQTT routes of this broker, in words.
    mqtt_routes: OnceLock<String>,
    /// Reaches the sender of alerts, if there is one.
    alert_tests: OnceLock<mpsc::Sender<oneshot::Sender<Value>>>,
}

/// Makes the caller the part that answers [`OperatorCall::TestAlerts`]. Only the first caller gets any calls.
pub fn receive_alert_tests(operator: &Operator) -> mpsc::Receiver<oneshot::Sender<Value>> {
    let (sender, tests) = mpsc::channel(1);
    let _ = operator.alert_tests.set(sender);
    tests
}

impl Operator {
    pub(crate) fn new(controller: Arc<Controller>, condition_checks: Arc<ConditionChecks>) -> Self {
        let env = controller.env.clone();
        let security = controller.security.clone();
        let (mqtt_calls, mqtt_routes, alert_tests) = Default::default();
        Self { env, security, controller, condition_checks, mqtt_calls, mqtt_routes, alert_tests }
    }

    /// Makes the caller the MQTT server that answers calls. Only the first caller gets any. `routes` describes its routes.
    pub fn receive_mqtt_calls(&self, routes: String) -> mpsc::Receiver<MqttCall> {
        let _ = self.mqtt_routes.set(routes);
        let (sender, calls) = mpsc::channel(1);
        let _ = self.mqtt_calls.set(sender);
        calls
    }

    /// Whether an MQTT server answers calls, here or elsewhere in the cluster.
    pub fn serves_mqtt(&self) -> bool {
        self.mqtt_calls.get().is_some() || self.env.ownership.mqtt_node().is_some()
    }

    /// Checks that this broker takes MQTT clients now.
    pub fn check_mqtt(&self) -> Result<(), OperatorError> {
        if self.env.metrics.mqtt.active.get() > 0 {
            return Ok(());
        }
        if !self.serves_mqtt() {
            return Err(mqtt_is_off());
        }
        Err(OperatorError::Unavailable(match self.env.ownership.mqtt_node() {
            Some(node) if node != self.env.settings().node_id => format!("broker {node} serves MQTT"),
            _ => NOT_RUNNING.into(),
        }))
    }

    /// Answers the calls of other brokers, until the storage closes.
    pub(crate) async fn answer_peers(self: &Arc<Self>) {
        let mut calls = self.env.ownership.peers().serve(PeerService::Engine);
        while let Some(PeerCall { body, answer, .. }) = calls.recv().await {
            let operator = self.clone();
            tokio::spawn(async move {
                if let Some(group) = body.strip_prefix(PROGRESS_CALL) {
                    let _ = answer.send(operator.condition_checks.queues.answer_progress(group).await);
                } else if let Some(question) = body.strip_prefix(ISOLATION_CALL) {
                    let _ = answer.send(operator.condition_checks.queues.answer_isolation(question));
                } else if let Some(question) = body.strip_prefix(RIVALS_CALL) {
                    let _ = answer.send(operator.condition_checks.queues.answer_rivals(question));
                } else if let Some(positions) = body.strip_prefix(HOLD_CALL) {
                    operator.condition_checks.queues.hold_for_peer(positions);
                    let _ = answer.send(Bytes::new());
                } else if let Some(request) = body.strip_prefix(WATCH_CALL) {
                    let starts = &operator.env.consumer_watch.starts;
                    let now = operator.env.clock.monotonic();
                    let _ = answer.send(starts.watch_for_peer(request, now).into());
                } else if let Some(news) = body.strip_prefix(NEWS_CALL) {
                    operator.env.consumer_watch.outbox.add_from_peer(news, &operator.env.ownership);
                    let _ = answer.send(Bytes::new());
                } else if let Some(reads) = body.strip_prefix(READS_CALL) {
                    follower_reads::note_for_peer(&operator.env, reads);
                    let _ = answer.send(Bytes::new());
                } else if let Some(creator) = body.strip_prefix(CREATOR_CALL) {
                    operator
                        .env
                        .consumer_watch
                        .creators
                        .add_for_peer(creator, operator.env.clock.monotonic());
                    let _ = answer.send(Bytes::new());
                } else if let Some(starts) = body.strip_prefix(LOSSES_CALL) {
                    follower_reads::count_losses_for_peer(&operator.env, starts).await;
                    let _ = answer.send(Bytes::new());
                } else if let Some(join) = body.strip_prefix(JOIN_CALL) {
                    let _ = answer.send(operator.condition_checks.transactions.answer_join(join).await);
                } else if body == AWAITS_GROUPS || body == PROTECTS_LETTERS || body == ENDS_LOGINS {
                    let _ = answer.send(Bytes::new());
                } else if body != CATCH_UP {
                    let _ = answer.send(operator.answer_passed_call(&body).await);
                } else if operator.controller.catch_up().await.is_ok() {
                    let _ = answer.send(Bytes::new());
                }
            });
        }
    }

    /// Answers a call that another broker has passed on. That broker has checked the permissions.
    async fn answer_passed_call(&self, body: &[u8]) -> Bytes {
        let result = match serde_json::from_slice(body) {
            Ok(call) => self.ask_own_mqtt(call).await,
            Err(_) => {
                Err(OperatorError::Invalid("the broker that serves MQTT does not know this call".into()))
            }
        };
        json!(result).to_string().into()
    }

    /// Makes a call. The caller must check its [permission](OperatorCall::permission).
    pub async fn operate(&self, call: OperatorCall) -> Result<Value, OperatorError> {
        self.operate_for(None, call).await
    }

    /// Makes a call for a connection. That connection stays open if the call disconnects its user, so that a command can
    /// change its own password and go on.
    pub async fn operate_for(
        &self,
        caller: Option<Arc<Connection>>,
        call: OperatorCall,
    ) -> Result<Value, OperatorError> {
        if let OperatorCall::DisconnectUser(user) = call {
            return self.disconnect_user(user, caller.as_ref());
        }
        if let OperatorCall::EndLogins(user) = call {
            return self.end_logins(user, caller).await;
        }
        if let OperatorCall::RemoveUser(user) = call {
            return self.remove_user(user).await;
        }
        if let OperatorCall::WouldTakeOver(user) = &call {
            return Ok(json!(self.security.would_take_over(user)));
        }
        if let OperatorCall::Conditions = call {
            // The user is unknown here, so the answer has no names.
            self.condition_checks.measure().await;
            return Ok(json!(self.condition_checks.health(&|_, _| false)));
        }
        if let OperatorCall::HangingTransactions(topic) = &call {
            let found = self.condition_checks.transactions.hanging_in(topic).await;
            return found.map(|it| json!(it)).map_err(|error| OperatorError::Unavailable(error.to_string()));
        }
        if let OperatorCall::TestAlerts = call {
            return self.test_alerts().await;
        }
        if let OperatorCall::MqttRoutes = call {
            return self.mqtt_routes.get().map(|routes| json!(routes)).ok_or_else(mqtt_is_off);
        }
        self.ask_mqtt(call).await
    }

    fn disconnect_user(
        &self,
        user: String,
        caller: Option<&Arc<Connection>>,
    ) -> Result<Value, OperatorError> {
        let connections = self.security.revoke(&[user], caller);
        // Only the broker that has fenced another one knows that it did not stop in order.
        match self.env.conditions.cases(ottla_health::catalogue::BROKER_LOST.code).first() {
            None => Ok(json!({ "connections": connections })),
            Some(lost) => Err(OperatorError::Unavailable(format!(
                "{} does not answer, and closes the user's connections only when it is back",
                lost.subject
            ))),
        }
    }

    async fn end_logins(
        &self,
        user: String,
        caller: Option<Arc<Connection>>,
    ) -> Result<Value, OperatorError> {
        let incomplete =
            |why: String| OperatorError::Unavailable(format!("{why}, so {user:?} may still be connected"));
        self.controller
            .end_logins(user.clone(), caller)
            .await
            .map_err(|error| incomplete(error.to_string()))?;
        if let Some(node) = self.env.ownership.broker_that_lacks(CATCH_UP).await {
            return Err(incomplete(format!("broker {node} does not answer")));
        }
        Ok(json!({ "older_broker": self.env.ownership.broker_that_lacks(ENDS_LOGINS).await }))
    }

    async fn remove_user(&self, user: String) -> Result<Value, OperatorError> {
        let removed = self.controller.remove_user(user.clone()).await;
        let failed = |error: SecurityError| match error {
            SecurityError::LastSuperUser(_) => OperatorError::Refused(error.to_string()),
            _ => OperatorError::Unavailable(error.to_string()),
        };
        if !removed.map_err(failed)? {
            return Err(OperatorError::NotFound(format!("there is no user {user:?}")));
        }
        // An older broker also disconnects a user without a password when it catches up.
        let logins = self.end_logins(user, None).await;
        let why = match (logins, self.ask_mqtt(OperatorCall::EndRemovedSessions).await) {
            (Ok(_), Ok(_) | Err(OperatorError::NotFound(_))) => return Ok(json!({})),
            (Err(error), _) => error.to_string(),
            (_, Err(error)) => {
                format!("its MQTT sessions may stay until the MQTT server starts again: {error}")
            }
        };
        Err(OperatorError::Unavailable(format!("the user is removed, but {why}")))
    }

    async fn ask_mqtt(&self, call: OperatorCall) -> Result<Value, OperatorError> {
        let other = self.env.ownership.mqtt_node().filter(|node| *node != self.env.settings().node_id);
        let Some(node) = other else { return self.ask_own_mqtt(call).await };
        let cluster = self.env.ownership.peers();
        let answer =
            cluster.ask(node, PeerService::Engine, json!(call).to_string().into(), ANSWER_TIME).await;
        answer.ok().and_then(|answer| serde_json::from_slice(&answer).ok()).unwrap_or_else(|| {
            Err(OperatorError::Unavailable(format!(
                "broker {node} serves MQTT, but does not answer; try again"
            )))
        })
    }

    async fn test_alerts(&self) -> Result<Value, OperatorError> {
        let is_off =
            || OperatorError::NotFound("the broker has neither alert.url nor alert.heartbeat.url".into());
        let tests = self.alert_tests.get().ok_or_else(is_off)?;
        let (sender, answer) = oneshot::channel();
        let is_busy =
            || OperatorError::Unavailable("other tests are running, or the broker is stopping".into());
        tests.try_send(sender).map_err(|_| is_busy())?;
        answer.await.map_err(|_| is_busy())
    }

    async fn ask_own_mqtt(&self, call: OperatorCall) -> Result<Value, OperatorError> {
        if let OperatorCall::Sessions(_, paging)
        | OperatorCall::Session(_, paging)
        | OperatorCall::Retained(_, paging) = &call
            && !(1..=PAGE_ITEMS_MAX).contains(&paging.limit)
        {
            return Err(OperatorError::Invalid(format!("the limit must be from 1 to {PAGE_ITEMS_MAX}")));
        }
        // Only a server that is about to start is worth the wait.
        if !self.env.ownership.owns_all_shards()
            && self.env.ownership.mqtt_node() != Some(self.env.settings().node_id)
        {
            self.check_mqtt()?;
        }
        let server = self.mqtt_calls.get().ok_or_else(mqtt_is_off)?;
        let (sender, answer) = oneshot::channel();
        let asking = async {
            server.send((call, sender)).await.ok()?;
            answer.await.ok()
        };
        let silent = || Err(OperatorError::Unavailable(NOT_RUNNING.into()));
        timeout(ANSWER_TIME, asking).await.ok().flatten().unwrap_or_else(silent)
    }
}

fn mqtt_is_off() -> OperatorError {
    OperatorError::NotFound("this broker does not serve MQTT; start it with --mqtt".into())
}

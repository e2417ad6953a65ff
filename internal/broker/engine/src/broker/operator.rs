//! Answers [an operator's calls](ottla_operator) about users, MQTT and the broker itself, and the calls of other brokers.
//!
//! The MQTT server answers most of them, on its own thread. In a cluster, a broker passes those to the one that runs the server.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use ottla_operator::{AlertTest, Disconnected, EndedLogins, OperatorCall, OperatorError, PAGE_ITEMS_MAX};
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{PeerCall, PeerService};
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::{
    Controller, Env, Security, SecurityError,
    conditions::ConditionChecks,
    consumers::{
        reader_holds::HOLD_CALL,
        start_positions::{NOTICE_CALL, WATCH_CALL},
    },
    diagnostics::metrics::Connection,
    metadata::ownership::{AWAITS_GROUPS, CATCH_UP, ENDS_LOGINS, PROTECTS_LETTERS},
    queues::{ISOLATION_CALL, PROGRESS_CALL, RIVALS_CALL, delivery::ScheduleError},
    records::follower_reads::{self, LOSSES_CALL, READS_CALL},
    topics::{next_deletion::start_after_check, read::look_up_all},
    transactions::JOIN_CALL,
};

/// How long the MQTT server may take for an answer.
const ANSWER_TIME: Duration = Duration::from_secs(10);
const NOT_RUNNING: &str = "the MQTT server is starting or stopping; try again";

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
    alert_tests: OnceLock<mpsc::Sender<oneshot::Sender<Vec<AlertTest>>>>,
}

/// Makes the caller the part that answers [`OperatorCall::TestAlerts`]. Only the first caller gets any calls.
pub fn receive_alert_tests(operator: &Operator) -> mpsc::Receiver<oneshot::Sender<Vec<AlertTest>>> {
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
                if let Some(body) = operator.answer_peer(body).await {
                    let _ = answer.send(body);
                }
            });
        }
    }

    /// `None` leaves the call unanswered.
    async fn answer_peer(&self, body: Bytes) -> Option<Bytes> {
        let (env, queues) = (&self.env, &self.condition_checks.queues);
        if let Some(group) = body.strip_prefix(PROGRESS_CALL) {
            return Some(queues.answer_progress(group).await);
        } else if let Some(question) = body.strip_prefix(ISOLATION_CALL) {
            return Some(queues.answer_isolation(question));
        } else if let Some(question) = body.strip_prefix(RIVALS_CALL) {
            return Some(queues.answer_rivals(question));
        } else if let Some(request) = body.strip_prefix(WATCH_CALL) {
            return env.consumer_watch.fetches.answer_peer(request).map(Bytes::from);
        } else if let Some(join) = body.strip_prefix(JOIN_CALL) {
            return Some(self.condition_checks.transactions.answer_join(join).await);
        } else if let Some(positions) = body.strip_prefix(HOLD_CALL) {
            queues.hold_for_peer(positions);
        } else if let Some(notices) = body.strip_prefix(NOTICE_CALL) {
            env.consumer_watch.outbox.add_from_peer(notices, &env.ownership);
        } else if let Some(reads) = body.strip_prefix(READS_CALL) {
            follower_reads::note_for_peer(env, reads);
        } else if let Some(starts) = body.strip_prefix(LOSSES_CALL) {
            follower_reads::count_losses_for_peer(env, starts).await;
        } else if body == CATCH_UP {
            self.controller.catch_up().await.ok()?;
        } else if body != AWAITS_GROUPS && body != PROTECTS_LETTERS && body != ENDS_LOGINS {
            return Some(self.answer_passed_call(&body).await);
        }
        Some(Bytes::new())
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
        match call {
            OperatorCall::DisconnectUser(user) => self.disconnect_user(user, caller.as_ref()),
            OperatorCall::EndLogins(user) => self.end_logins(user, caller).await,
            OperatorCall::RemoveUser(user) => self.remove_user(user).await,
            OperatorCall::WouldTakeOver(user) => Ok(json!(self.security.would_take_over(&user))),
            OperatorCall::HangingTransactions(topic) => {
                let found = self.condition_checks.transactions.hanging_in(&topic).await;
                found.map(|it| json!(it)).map_err(|error| OperatorError::Unavailable(error.to_string()))
            }
            OperatorCall::StartsAfterCheck { topic, kept_since, by_size } => {
                self.starts_after_check(&topic, kept_since.map(TimestampMs), by_size).await
            }
            OperatorCall::BackUpRevocations => Ok(json!(crate::back_up_revocations(&self.controller).await)),
            OperatorCall::TestAlerts => self.test_alerts().await,
            OperatorCall::MqttRoutes => {
                self.mqtt_routes.get().map(|routes| json!(routes)).ok_or_else(mqtt_is_off)
            }
            call => self.ask_mqtt(call).await,
        }
    }

    async fn starts_after_check(
        &self,
        name: &str,
        kept_since: Option<TimestampMs>,
        by_size: Vec<i64>,
    ) -> Result<Value, OperatorError> {
        let topic = self.controller.catalog.topics().named(name).cloned();
        let topic = topic.ok_or_else(|| OperatorError::NotFound(format!("there is no topic {name:?}")))?;
        let storage = self.env.storage.capabilities();
        let mut lookups = Vec::new();
        for (log, by_size) in topic.partitions.iter().zip(by_size) {
            let topic = &*topic;
            lookups.push(async move {
                if !self.env.ownership.leads(log) || log.bounds().high_watermark.0 < 0 {
                    return None;
                }
                let start = start_after_check(storage, topic, log, kept_since, Offset(by_size)).await;
                start.ok().map(|it| it.0)
            });
        }
        Ok(json!(look_up_all(storage, lookups.into_iter()).await))
    }

    fn disconnect_user(
        &self,
        user: String,
        caller: Option<&Arc<Connection>>,
    ) -> Result<Value, OperatorError> {
        let connections = self.security.revoke(&[user], caller);
        // Only the broker that has fenced another one knows that it did not stop in order.
        match self.env.conditions.cases(ottla_health::catalogue::BROKER_LOST.code).first() {
            None => Ok(json!(Disconnected { connections })),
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
        Ok(json!(EndedLogins { older_broker: self.env.ownership.broker_that_lacks(ENDS_LOGINS).await }))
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
            (Ok(_), Ok(_) | Err(OperatorError::NotFound(_))) => {
                let warning = crate::revocation_warning(&self.controller);
                return Ok(warning.map_or_else(|| json!({}), |it| json!({ "backup_warning": it })));
            }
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
        Ok(json!(answer.await.map_err(|_| is_busy())?))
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

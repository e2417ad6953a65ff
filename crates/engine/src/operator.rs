//! The calls of an operator that Kafka's protocol has no request for. HTTP and the command line make the same calls.
//!
//! The MQTT server answers most of them, on its own thread.

use std::time::Duration;

use ottla_security::{CLUSTER, Operation, ResourceKind};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use thiserror::Error;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::{Broker, MQTT_STATE_TOPIC};

/// The most items in the answer to a call.
pub const PAGE_ITEMS_MAX: usize = 1000;
/// How long the MQTT server may take for an answer.
const ANSWER_TIME: Duration = Duration::from_secs(10);

/// A call. Its JSON is a part of the protocol between the command line and the broker.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorCall {
    /// Ends the connections of a user.
    DisconnectUser(String),
    /// Lists MQTT sessions.
    Sessions(SessionQuery, Paging),
    /// Describes an MQTT session, with a page of its subscriptions.
    Session(SessionName, Paging),
    /// Ends the connection of an MQTT session.
    Kick(SessionName),
    /// Ends an MQTT session, and its connection.
    DeleteSession(SessionName),
    /// Lists the retained messages that match a filter.
    Retained(String, Paging),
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
    /// The call is wrong.
    #[error("{0}")]
    Invalid(String),
    /// The session does not exist, or MQTT is off.
    #[error("{0}")]
    NotFound(String),
    /// The same call can succeed later.
    #[error("{0}")]
    Unavailable(String),
}

/// A call for the MQTT server, and the sender for its answer.
pub type MqttCall = (OperatorCall, oneshot::Sender<Result<Value, OperatorError>>);

impl OperatorCall {
    /// The permission that it needs.
    pub fn permission(&self) -> (Operation, ResourceKind, &'static str) {
        let on_cluster = |operation| (operation, ResourceKind::Cluster, CLUSTER);
        match self {
            Self::Sessions(..) | Self::Session(..) => on_cluster(Operation::Describe),
            Self::DisconnectUser(_) | Self::Kick(_) | Self::DeleteSession(_) => on_cluster(Operation::Alter),
            Self::Retained(..) => (Operation::Read, ResourceKind::Topic, MQTT_STATE_TOPIC),
        }
    }

    /// For the audit log: the change that it makes, and its object. `None` if it only reads.
    pub fn change(&self) -> Option<(&'static str, Vec<String>)> {
        let parts = |name: &SessionName| vec![name.user.clone(), name.client_id.clone()];
        match self {
            Self::DisconnectUser(user) => Some(("disconnected a user", vec![user.clone()])),
            Self::Kick(name) => Some(("disconnected an MQTT client", parts(name))),
            Self::DeleteSession(name) => Some(("deleted an MQTT session", parts(name))),
            Self::Sessions(..) | Self::Session(..) | Self::Retained(..) => None,
        }
    }
}

impl Broker {
    /// Makes the caller the MQTT server that answers calls. Only the first caller gets any.
    pub fn receive_mqtt_calls(&self) -> mpsc::Receiver<MqttCall> {
        let (sender, calls) = mpsc::channel(1);
        let _ = self.mqtt_calls.set(sender);
        calls
    }

    /// Whether an MQTT server answers calls.
    pub fn serves_mqtt(&self) -> bool {
        self.mqtt_calls.get().is_some()
    }

    /// Makes a call. The caller must check its [permission](OperatorCall::permission).
    pub async fn operate(&self, call: OperatorCall) -> Result<Value, OperatorError> {
        match &call {
            OperatorCall::DisconnectUser(user) => {
                return Ok(json!({ "connections": self.disconnect_users(std::slice::from_ref(user)) }));
            }
            OperatorCall::Sessions(_, paging)
            | OperatorCall::Session(_, paging)
            | OperatorCall::Retained(_, paging)
                if !(1..=PAGE_ITEMS_MAX).contains(&paging.limit) =>
            {
                return Err(OperatorError::Invalid(format!("the limit must be from 1 to {PAGE_ITEMS_MAX}")));
            }
            _ => {}
        }
        let off = || OperatorError::NotFound("this broker does not serve MQTT; start it with --mqtt".into());
        let (server, (sender, answer)) = (self.mqtt_calls.get().ok_or_else(off)?, oneshot::channel());
        let asking = async {
            server.send((call, sender)).await.ok()?;
            answer.await.ok()
        };
        let silent =
            || Err(OperatorError::Unavailable("the MQTT server is starting or stopping; try again".into()));
        timeout(ANSWER_TIME, asking).await.ok().flatten().unwrap_or_else(silent)
    }
}

//! Sends the calls that only Ottla's broker knows. `ottla_engine::broker::operator` defines their JSON.

use ottla_client::{Admin, ErrorKind};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::failure::{Exit, Failure, Result};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Refusal {
    Invalid(String),
    Refused(String),
    NotFound(String),
    Unavailable(String),
}

/// The ids of all brokers.
pub async fn brokers(admin: &Admin) -> Result<Vec<i32>> {
    Ok(admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).collect())
}

/// Sends a call to a broker, and reads the answer.
pub async fn call<T: DeserializeOwned>(admin: &Admin, broker: i32, call: &Value) -> Result<T> {
    let answer = admin.operate(broker, call.to_string().into()).await?;
    let answer = answer.ok_or_else(|| Failure::other("this command needs an Ottla broker"))?;
    read(&answer)
}

/// Sends a call that any broker can answer. `None` if the broker is too old for the call, or is of Kafka.
/// A broker that knows such a call never answers that it is invalid.
///
/// It asks the broker that the command is connected to, because the command's password may have just changed.
pub async fn call_any<T: DeserializeOwned>(admin: &Admin, call: &Value) -> Result<Option<T>> {
    let answer = match admin.operate(admin.usual_broker().await?, call.to_string().into()).await {
        Err(error) if error.kind() == ErrorKind::UnsupportedVersion => None,
        answer => answer?,
    };
    match answer.as_deref().map(read) {
        Some(Err(failure)) if failure.exit == Exit::Usage => Ok(None),
        answer => answer.transpose(),
    }
}

/// The brokers' figures for a queue. `None` if they are of Kafka.
///
/// Any broker can answer. One that fails goes to the end of the list.
pub async fn describe_queue<T: DeserializeOwned>(
    admin: &Admin,
    brokers: &mut [i32],
    queue: &str,
) -> Result<Option<T>> {
    let mut outcome = Ok(None);
    for _ in 0..brokers.len() {
        let answer = admin.operate(brokers[0], json!({ "describe_queue": queue }).to_string().into()).await;
        match answer.map_err(Failure::from).and_then(|it| it.as_deref().map(read).transpose()) {
            Ok(description) => return Ok(description),
            Err(failure) => outcome = Err(failure),
        }
        brokers.rotate_left(1);
    }
    outcome
}

/// Reads the answer to a call.
pub fn read<T: DeserializeOwned>(answer: &[u8]) -> Result<T> {
    match serde_json::from_slice(answer) {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(Refusal::Invalid(why))) => Err(Failure::usage(why)),
        Ok(Err(Refusal::NotFound(why))) => Err(Failure::new(Exit::NotFound, why)),
        Ok(Err(Refusal::Refused(why) | Refusal::Unavailable(why))) => Err(Failure::other(why)),
        Err(error) => Err(Failure::other(format!("cannot read the broker's answer: {error}"))),
    }
}

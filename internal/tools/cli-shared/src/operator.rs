//! Sends the calls that only Ottla's broker knows. [`ottla_operator`] defines them.

use bytes::Bytes;
use ottla_client::{Admin, Error, ErrorKind};
use ottla_operator::{OperatorCall, OperatorError, QueueDescription};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::failure::{Exit, Failure, Result};

/// The ids of all brokers.
pub async fn brokers(admin: &Admin) -> Result<Vec<i32>> {
    Ok(admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).collect())
}

/// Sends a call to a broker, and reads the answer.
pub async fn call<T: DeserializeOwned>(admin: &Admin, broker: i32, call: &OperatorCall) -> Result<T> {
    let answer = send(admin, broker, call).await?;
    read(&answer.ok_or_else(|| Failure::other("this command needs an Ottla broker"))?)
}

/// Sends a call that any broker can answer. `None` if the broker is too old for the call, or is of Kafka.
/// A broker that knows such a call never answers that it is invalid.
///
/// It asks the broker that the command is connected to, because the command's password may have just changed.
pub async fn call_any<T: DeserializeOwned>(admin: &Admin, call: &OperatorCall) -> Result<Option<T>> {
    let answer = match send(admin, admin.usual_broker().await?, call).await {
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
pub async fn describe_queue(
    admin: &Admin,
    brokers: &mut [i32],
    queue: &str,
) -> Result<Option<QueueDescription>> {
    let mut outcome = Ok(None);
    for _ in 0..brokers.len() {
        let answer = send(admin, brokers[0], &OperatorCall::DescribeQueue(queue.into())).await;
        match answer.map_err(Failure::from).and_then(|it| it.as_deref().map(read).transpose()) {
            Ok(description) => return Ok(description),
            Err(failure) => outcome = Err(failure),
        }
        brokers.rotate_left(1);
    }
    outcome
}

/// Returns the unread answer. `None` if the broker is of Kafka.
pub async fn send(admin: &Admin, broker: i32, call: &OperatorCall) -> Result<Option<Bytes>, Error> {
    admin.operate(broker, json!(call).to_string().into()).await
}

/// Reads the answer to a call.
pub fn read<T: DeserializeOwned>(answer: &[u8]) -> Result<T> {
    match serde_json::from_slice(answer) {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(OperatorError::Invalid(why))) => Err(Failure::usage(why)),
        Ok(Err(OperatorError::NotFound(why))) => Err(Failure::new(Exit::NotFound, why)),
        Ok(Err(OperatorError::Refused(why) | OperatorError::Unavailable(why))) => Err(Failure::other(why)),
        Err(error) => Err(Failure::other(format!("cannot read the broker's answer: {error}"))),
    }
}

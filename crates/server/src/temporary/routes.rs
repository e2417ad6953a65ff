//! The faults over HTTP, below `/api/v1/faults`. `docs/test/faults.md` describes the routes.

use std::{net::SocketAddr, str::FromStr};

use ottla_http::{FaultCall, FaultRoutes};
use ottla_storage::BoxFuture;
use serde_json::{Value, json};

use super::{FaultError, Faults};

/// A status, and a message for people.
type Refusal = (u16, String);

const ROUTES: &str = "POST brokers/ID/kill, kill-without-takeover, restart, freeze and thaw; POST disk/fill and free; \
                      POST groups/GROUP/rebalance; GET, POST and DELETE rules; GET and DELETE rules/ID";

impl FaultRoutes for Faults {
    fn broker(&self) -> Option<SocketAddr> {
        self.0.consoles.lock().first().map(|(_, address)| *address)
    }

    fn answer(&self, call: FaultCall) -> BoxFuture<Result<Value, Refusal>> {
        Box::pin(answer(Self(self.0.clone()), call))
    }
}

async fn answer(faults: Faults, FaultCall { method, path, body }: FaultCall) -> Result<Value, Refusal> {
    let path = Vec::from_iter(path.iter().map(String::as_str));
    match (&*method, &path[..]) {
        ("POST", ["brokers", id, "kill"]) => faults.kill(number(id)?).await?,
        ("POST", ["brokers", id, "kill-without-takeover"]) => {
            faults.kill_without_takeover(number(id)?).await?
        }
        ("POST", ["brokers", id, "restart"]) => faults.restart(number(id)?).await?,
        ("POST", ["brokers", id, "freeze"]) => faults.freeze(number(id)?).await?,
        ("POST", ["brokers", id, "thaw"]) => faults.thaw(number(id)?).await?,
        ("POST", ["disk", "fill"]) => faults.fill_disk().await?,
        ("POST", ["disk", "free"]) => faults.free_disk().await?,
        ("POST", ["groups", group, "rebalance"]) => faults.rebalance(group).await?,
        ("POST", ["rules"]) => {
            let rule = serde_json::from_value(body)
                .map_err(|error| (400, format!("the body is not a rule: {error}")))?;
            return Ok(json!(faults.add_rule(rule)?));
        }
        ("GET", ["rules"]) => return Ok(json!({ "items": faults.rules()?.list() })),
        ("DELETE", ["rules"]) => faults.rules()?.clear(),
        ("GET", ["rules", id]) => return Ok(json!(faults.rule(number(id)?)?)),
        ("DELETE", ["rules", id]) => return Ok(json!(faults.remove_rule(number(id)?)?)),
        _ => return Err((404, format!("there is no such route; below /api/v1/faults/ are {ROUTES}"))),
    }
    Ok(json!({}))
}

fn number<T: FromStr>(id: &str) -> Result<T, Refusal> {
    id.parse().map_err(|_| (400, format!("{id:?} is not an id, which is a number")))
}

impl From<FaultError> for Refusal {
    fn from(error: FaultError) -> Self {
        let status = match error {
            FaultError::Rule(_) => 400,
            FaultError::Off | FaultError::NoBroker(..) | FaultError::NoRule(_) => 404,
            FaultError::Killed(_)
            | FaultError::Frozen(_)
            | FaultError::NoneRuns
            | FaultError::NoMembers(_) => 409,
            FaultError::Group(_) | FaultError::Server(_) => 503,
        };
        (status, error.to_string())
    }
}

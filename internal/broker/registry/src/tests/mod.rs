//! Tests the registry through its routes, over a store in memory.

mod deleting;
mod importing;
mod lookups;
mod parameters;
mod registering;
mod warning;

use std::sync::Arc;

use ottla_storage::{ManualClock, Storage, TimeJudge, conditions::Conditions};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use crate::{Action, Call, Caller, Registry};

struct Anybody;

impl Caller for Anybody {
    fn may(&self, _: Action, _: &str) -> bool {
        true
    }

    fn refuse(&self, _: Action, _: &str) -> String {
        unreachable!("everything is allowed")
    }

    fn audit(&self, _: &'static str, _: &str) {}
}

/// A caller with every permission except this one.
struct Without(Action, &'static str);

impl Caller for Without {
    fn may(&self, action: Action, subject: &str) -> bool {
        (action, subject) != (self.0, self.1)
    }

    fn refuse(&self, _: Action, _: &str) -> String {
        String::new()
    }

    fn audit(&self, _: &'static str, _: &str) {}
}

struct Api {
    storage: Arc<dyn Storage>,
    registry: Arc<Registry>,
    runtime: Runtime,
    caller: Arc<dyn Caller>,
}

impl Api {
    fn new() -> Self {
        Self::open(Arc::new(MemoryStorage::new(MemoryOptions::default())), 64 << 20)
    }

    fn open(storage: Arc<dyn Storage>, memory_bytes: usize) -> Self {
        let clock = Arc::new(ManualClock::default());
        let time = TimeJudge::new(clock.clone(), Conditions::new(clock));
        let registry = Registry::new(storage.clone(), time, memory_bytes);
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(registry.follow()).unwrap();
        registry.skip_no_ids();
        Self { storage, registry, runtime, caller: Arc::new(Anybody) }
    }

    fn reopened(&self) -> Self {
        Self::open(self.storage.clone(), 64 << 20)
    }

    /// The answer or the error for a line such as `GET /subjects`.
    fn send(&self, line: &str, body: &Value) -> Value {
        let (method, target) = line.split_once(' ').unwrap();
        let call = Call { method: method.into(), target: target.into(), body: body.to_string().into() };
        let answer = self.runtime.block_on(self.registry.answer(call, self.caller.clone()));
        serde_json::from_str(&answer.unwrap_or_else(|error| error.to_json())).unwrap()
    }

    /// The answer to a request without a body, or the code of its error.
    fn ask(&self, line: &str) -> Value {
        let answer = self.send(line, &Value::Null);
        answer.get("error_code").cloned().unwrap_or(answer)
    }

    /// The id and the version, or the code of the error.
    fn post(&self, target: &str, body: &Value) -> Result<(u64, u64), u64> {
        let answer = self.send(&format!("POST {target}"), body);
        answer["id"]
            .as_u64()
            .zip(answer["version"].as_u64())
            .ok_or_else(|| answer["error_code"].as_u64().unwrap())
    }

    fn add(&self, subject: &str, body: &Value) -> Result<(u64, u64), u64> {
        self.post(&format!("/subjects/{subject}/versions"), body)
    }

    fn set(&self, target: &str, field: &str, value: &str) {
        assert_eq!(self.send(&format!("PUT {target}"), &json!({ field: value })), json!({ field: value }));
    }
}

/// The body for an Avro record with these fields. A field with a question mark has a default.
fn record(fields: &str) -> Value {
    let field = |name: &str| match name.strip_suffix('?') {
        Some(name) => json!({"name": name, "type": "int", "default": 0}),
        None => json!({"name": name, "type": "int"}),
    };
    let fields = Value::from_iter(fields.split_whitespace().map(field));
    json!({ "schema": json!({"type": "record", "name": "R", "fields": fields}).to_string() })
}

/// An array of the record in this subject.
fn referring(subject: &str, version: i32) -> Value {
    json!({"schema": r#"{"type":"array","items":"R"}"#, "references": [{"name": "R", "subject": subject, "version": version}]})
}

fn with(mut body: Value, mut more: Value) -> Value {
    body.as_object_mut().unwrap().append(more.as_object_mut().unwrap());
    body
}

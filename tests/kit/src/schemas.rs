//! Schemas in the registry of a [`TestBroker`], and values for topics that validate them.

use ottla_engine::{records::schemas::RegistryUser, registry::Call, rules::Client};
use ottla_network::runtime::block_on;

use crate::TestBroker;

/// An Avro schema. The values below expect that it has the id 1.
pub const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"item","type":"string"}]}"#;
pub const VALID: &str = "\0\0\0\0\x01\x06tea";
/// The id is right, but the field `item` is incomplete.
pub const TRUNCATED: &str = "\0\0\0\0\x01\x06t";
/// It has the id 2.
pub const OTHER: &str = "\0\0\0\0\x02\x06tea";

/// Settings of a topic.
pub const IDS: (&str, &str) = ("confluent.value.schema.validation", "true");
pub const PAYLOADS: (&str, &str) = ("schema.validation.payload", "true");

impl TestBroker {
    /// Makes a call of the registry that must succeed, and returns its JSON.
    pub fn call_registry(&self, method: &str, target: &str, body: String) -> String {
        let call = Call { method: method.into(), target: target.into(), body: body.into() };
        let user = RegistryUser::new(
            self.broker().security(),
            Client { principal: "User:ANONYMOUS", host: "127.0.0.1" },
            self.address(),
        );
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        block_on(&runtime, self.broker().registry().answer(call, user)).unwrap()
    }

    /// Registers a schema of printable ASCII, and returns the JSON of the answer.
    pub fn register(&self, subject: &str, format: &str, schema: &str) -> String {
        let body = format!(r#"{{"schemaType":{format:?},"schema":{schema:?}}}"#);
        self.call_registry("POST", &format!("/subjects/{subject}/versions"), body)
    }
}

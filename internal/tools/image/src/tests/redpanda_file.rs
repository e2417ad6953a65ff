//! `compat/testcontainers` has the real modules that write such files.

use super::{Setup, arguments};
use crate::Entry;

const PATH: &str = "/etc/redpanda/redpanda.yaml";
const FILE: &str = "
redpanda:
  admin: {address: 0.0.0.0, port: 9644}
  node_id: 3
  kafka_api:
    - {name: out, address: 0.0.0.0, port: 9092, authentication_method: none}
    - {name: in, address: 0.0.0.0, port: 9093}
  advertised_kafka_api:
    - {name: out, address: localhost, port: 32768}
    - {name: in, address: '::1', port: 9093}
schema_registry:
  schema_registry_api: {address: 0.0.0.0, port: 18081, authentication_method: none}
pandaproxy:
  pandaproxy_api: [{address: 0.0.0.0, port: 8082}]
rpk:
  kafka_api: {brokers: ['localhost:9093']}
auto_create_topics_enabled: false
";

#[test]
fn the_file_gives_the_addresses_that_no_flag_gives() {
    let setup = Setup::new(&[]).file(PATH, FILE);
    let started = setup.start(Entry::Redpanda(&[]));
    assert_eq!(started.get("listeners"), Some("out://0.0.0.0:9092,in://0.0.0.0:9093"));
    assert_eq!(started.get("advertised.listeners"), Some("out://localhost:32768,in://[::1]:9093"));
    assert_eq!(started.get("registry.listen"), Some("0.0.0.0:18081"));
    assert_eq!(started.get("node.id"), Some("3"));
    assert_eq!(started.warnings, "Ottla ignores these properties of Redpanda: auto_create_topics_enabled");

    let started = setup.start(Entry::Redpanda(&arguments("--advertise-kafka-addr out://a:1,in://b:2")));
    assert_eq!(started.get("advertised.listeners"), Some("out://a:1,in://b:2"));
}

#[test]
fn security_and_other_nodes_are_refused() {
    let deep = format!("a: {}{}", "[".repeat(40), "]".repeat(40));
    for (text, reason) in [
        (
            "redpanda:\n  kafka_api: [{authentication_method: sasl}]",
            "yaml:2: kafka_api has an authentication_method",
        ),
        (
            "schema_registry: {schema_registry_api: [{authentication_method: http_basic}]}",
            "authentication_method",
        ),
        ("redpanda: {kafka_api: [{port: 9092, tls: true}]}", "takes only listeners"),
        ("redpanda: {kafka_api_tls: [{enabled: true}]}", "kafka_api_tls"),
        ("schema_registry: {schema_registry_api_tls: [{enabled: true}]}", "schema_registry_api_tls"),
        ("kafka_api_tls: {enabled: true}", "kafka_api_tls"),
        ("redpanda: [{enable_sasl: true}]", "nested value of redpanda"),
        ("redpanda: {enable_sasl: true}", "needs a first user"),
        ("redpanda: {seed_servers: [{host: {address: other}}]}", "seed_servers"),
        (&deep, "nested too deeply"),
    ] {
        Setup::new(&[]).file(PATH, text).refuses(Entry::Redpanda(&[]), &[reason]);
    }
}

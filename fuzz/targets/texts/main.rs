//! Logins, configuration, and the arguments and input of commands.

#![no_main]

mod commands;
mod configuration;
// The crate `ottla` has no library that could export this parser.
#[expect(dead_code, reason = "only the faults are needed")]
#[path = "../../../crates/ottla/src/log_variable.rs"]
mod log_variable;
mod logins;

use ottla_fuzz_checks::{
    allocations,
    parsers::{self, Parser, parts},
};

const PARSERS: &[Parser] = &[
    Parser::new("plain", logins::plain),
    Parser::new("scram", logins::scram),
    Parser::new("scram-challenge", logins::scram_challenge),
    Parser::new("bearer", ottla_kafka::fuzzing::has_bearer_token),
    Parser::new("token", logins::token),
    Parser::new("token-keys", logins::token_keys),
    Parser::new("jaas", logins::jaas),
    Parser::new("client-pem", logins::client_pem),
    Parser::new("certificate-name", |it| ottla_engine::rules::distinguished_name(it).is_some()),
    // Each rule may compile to two automata of 10 MiB.
    Parser::new("principal-rules", logins::principal_rules).with_mib(256),
    Parser::new("http-login", |it| ottla_http::fuzzing::has_credentials(parts(it))),
    Parser::new("websocket-upgrade", logins::websocket_upgrade),
    Parser::new("client-id", ottla_kafka::fuzzing::has_zone),
    Parser::new("properties", configuration::properties),
    Parser::new("setting", configuration::setting),
    Parser::new("broker-toml", |it| configuration::broker("ottla.toml", it)).with_mib(1),
    Parser::new("broker-properties", |it| configuration::broker("server.properties", it)).with_mib(1),
    Parser::new("client-properties", configuration::client).with_mib(1),
    Parser::new("postgres-url", configuration::postgres_url),
    Parser::new("password-file", configuration::password_file),
    Parser::new("topic-pattern", configuration::topic_pattern),
    Parser::new("consume", commands::consume).with_mib(64),
    Parser::new("produce", commands::produce).with_mib(2),
    Parser::new("offsets-file", commands::offsets_file),
    Parser::new("profiles", commands::profiles).with_mib(1),
    // The library compiles the value of each field to an automaton.
    Parser::new("log-levels", |it| log_variable::parse(&String::from_utf8_lossy(it)).faults.is_empty())
        .with_mib(256),
    // A section has an ACL for each combination of its users, resources and operations.
    Parser::new("apply", commands::apply).with_mib(256),
    Parser::new("jaas-file", |it| ottla_client::jaas::sections(&String::from_utf8_lossy(it)).is_ok()),
    Parser::new("scram-users", logins::scram_users),
    Parser::new("redpanda-properties", |it| {
        ottla_image::fuzzing::redpanda_properties("", &String::from_utf8_lossy(it)).is_ok()
    }),
];

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

libfuzzer_sys::fuzz_target!(init: parsers::check_seeds("texts", PARSERS), |data: &[u8]| {
    parsers::check(PARSERS, data);
});

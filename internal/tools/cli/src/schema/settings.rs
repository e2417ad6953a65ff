//! `ottla schema config`: the level and the policy of compatibility, and the mode. The empty subject stands for the whole registry.

use ottla_cli_shared::registry::{BrokerRegistry, Refusal, path_segment};
use serde_json::{Map, Value, json};

use crate::{
    context::Context,
    failure::Result,
    table::{Table, row},
    terminal,
};

/// The name of the level in a configuration.
pub const LEVEL: &str = "compatibilityLevel";
pub const READWRITE: &str = "READWRITE";
pub const IMPORT: &str = "IMPORT";
const POLICY: &str = "compatibilityPolicy";
const DEFAULT: &str = "default";
const LEVELS: [&str; 8] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
    DEFAULT,
];
const MODES: [&str; 5] = [READWRITE, "READONLY", "READONLY_OVERRIDE", IMPORT, DEFAULT];

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The subject [default: the whole registry]
    #[arg(value_parser = super::subject)]
    subject: Option<String>,
    /// The rules for new versions
    #[arg(long, alias = "compatibility", value_parser = LEVELS, ignore_case = true)]
    level: Option<String>,
    /// LENIENT lets an open object of a JSON Schema gain optional properties. In Avro and Protobuf, it allows changes after which readers get wrong values
    #[arg(long, value_parser = ["STRICT", "LENIENT"], ignore_case = true)]
    policy: Option<String>,
    /// The changes that are allowed
    #[arg(long, value_parser = MODES, ignore_case = true)]
    mode: Option<String>,
}

pub fn run(flags: &Flags, registry: &BrokerRegistry, context: &Context) -> Result {
    let subject = flags.subject.as_deref().unwrap_or_default();
    let chosen = |word: &String| (!word.eq_ignore_ascii_case(DEFAULT)).then(|| word.to_ascii_uppercase());
    let mut mode = flags.mode.as_ref().map(chosen);
    // The level cannot change in a read-only mode, so such a mode comes last and any other first.
    if let Some(mode) = mode.take_if(|it| !it.as_deref().is_some_and(is_read_only)) {
        set_mode(registry, subject, mode.as_deref())?;
    }
    match flags.level.as_ref().map(chosen) {
        Some(Some(level)) => set_config(registry, subject, &json!({ LEVEL: level }))?,
        Some(None) => unset_level(registry, subject)?,
        None => {}
    }
    if let Some(policy) = &flags.policy {
        set_config(registry, subject, &json!({ POLICY: policy.to_ascii_uppercase() }))?;
    }
    if let Some(mode) = mode {
        set_mode(registry, subject, mode.as_deref())?;
    }
    let effective = |kind| registry.get::<Value>(&(path(kind, subject) + "?defaultToGlobal=true"));
    let config = effective("config")?;
    let mode = effective("mode")?;
    let subject = flags.subject.as_ref();
    let level = config[LEVEL].as_str();
    let mode = mode["mode"].as_str();
    context.print(&match config[POLICY].as_str() {
        None => Table::of(&["subject", "level", "mode"], [row![subject, level, mode]]),
        policy => Table::of(&["subject", "level", "mode", "policy"], [row![subject, level, mode, policy]]),
    })
}

/// `kind` is `config` or `mode`.
pub fn path(kind: &str, subject: &str) -> String {
    if subject.is_empty() { format!("/{kind}") } else { format!("/{kind}/{}", path_segment(subject)) }
}

pub fn is_read_only(mode: &str) -> bool {
    mode.starts_with("READONLY")
}

/// `None` if the subject has no mode of its own.
pub fn own_mode(registry: &BrokerRegistry, subject: &str) -> Result<Option<String>> {
    Ok(registry.find::<Value>(&path("mode", subject))?.and_then(|it| it["mode"].as_str().map(Into::into)))
}

pub fn set_mode(registry: &BrokerRegistry, subject: &str, mode: Option<&str>) -> Result {
    let method = if mode.is_some() { "PUT" } else { "DELETE" };
    match registry.call::<Value>(method, &(path("mode", subject) + "?force=true"), &json!({ "mode": mode })) {
        Ok(_) | Err(Refusal::Answered { status: 404, .. }) => Ok(()),
        Err(refusal) => Err(refusal.into()),
    }
}

/// The fields that `config` lacks keep their values.
pub fn set_config(registry: &BrokerRegistry, subject: &str, config: &Value) -> Result {
    const INVALID_LEVEL: u32 = 42203;
    match registry.call::<Value>("PUT", &path("config", subject), config) {
        // None of its fields has an effect in this registry.
        Err(Refusal::Answered { code: INVALID_LEVEL, .. }) if config.get(LEVEL).is_none() => Ok(()),
        answer => {
            for warning in answer?["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                terminal::note(&format!("warning: {}: {warning}", path("config", subject)));
            }
            Ok(())
        }
    }
}

/// The API can only delete a whole configuration, so its other fields are set again.
fn unset_level(registry: &BrokerRegistry, subject: &str) -> Result {
    let mut rest: Map<String, Value> = match registry.call("DELETE", &path("config", subject), &Value::Null) {
        Err(Refusal::Answered { status: 404, .. }) => Map::new(),
        old => old?,
    };
    rest.remove(LEVEL);
    if rest.is_empty() { Ok(()) } else { set_config(registry, subject, &rest.into()) }
}

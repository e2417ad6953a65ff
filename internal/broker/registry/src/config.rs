//! The fields of a configuration, and the values that take effect. The registry also stores other fields, because an import may contain them.

use serde_json::{Map, Value};

use crate::index::{GLOBAL, Index};

pub(crate) const LEVEL_FIELD: &str = "compatibilityLevel";
pub(crate) const VALIDATE_FIELD: &str = "validateNewSchemas";
const POLICY_FIELD: &str = "compatibilityPolicy";
const WARNINGS_MAX: usize = 20;

/// The subject's own fields, and the registry's for the rest.
pub(crate) fn effective(index: &Index, subject: &str) -> Map<String, Value> {
    [GLOBAL, subject]
        .into_iter()
        .filter_map(|it| index.settings(it))
        .flat_map(|it| it.config.clone())
        .collect()
}

pub(crate) fn is_lenient(index: &Index, subject: &str) -> bool {
    index.config(subject, POLICY_FIELD).is_some_and(|it| is_word(it, "LENIENT"))
}

pub(crate) fn has_known_field(config: &Map<String, Value>) -> bool {
    config.iter().any(|(name, value)| check(name, value).is_some())
}

/// Names the fields that have no effect.
pub(crate) fn warnings(config: &Map<String, Value>) -> Vec<String> {
    let warnings = config.iter().filter_map(|(name, value)| {
        let why = check(name, value).unwrap_or(Err("Ottla has no such field")).err()?;
        Some(format!("{name:.100} in the configuration has no effect: {why}"))
    });
    warnings.take(WARNINGS_MAX).collect()
}

/// `None` if the field is unknown. The error says why the value has no effect.
fn check(name: &str, value: &Value) -> Option<Result<(), &'static str>> {
    let (takes_effect, why) = match name {
        LEVEL_FIELD | "alias" | "compatibilityGroup" => (value.is_string(), "it must be a string"),
        VALIDATE_FIELD | "normalize" => (value.is_boolean(), "it must be true or false, without quotes"),
        "defaultMetadata" | "overrideMetadata" | "defaultRuleSet" | "overrideRuleSet" => return Some(Ok(())),
        POLICY_FIELD => (
            ["", "STRICT", "LENIENT"].iter().any(|it| is_word(value, it)),
            "Ottla has only STRICT and LENIENT, and uses STRICT",
        ),
        "validateFields" => (*value == false, "Ottla does not check reserved field names"),
        "validateRules" => (*value == false, "Ottla does not check rules"),
        _ => return None,
    };
    Some(if takes_effect { Ok(()) } else { Err(why) })
}

fn is_word(value: &Value, word: &str) -> bool {
    value.as_str().is_some_and(|it| it.eq_ignore_ascii_case(word))
}

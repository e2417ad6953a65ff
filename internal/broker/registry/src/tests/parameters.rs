//! The less common parameters of routes and configurations.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{Api, Without, record, referring, with};
use crate::Action;

#[test]
fn the_lenient_policy_lets_an_open_object_gain_a_property() {
    let api = Api::new();
    let [old, new] = [json!({}), json!({"note": {"type": "string"}})].map(
        |it| json!({"schemaType": "JSON", "schema": json!({"type": "object", "properties": it}).to_string()}),
    );
    api.add("s", &old).unwrap();
    api.set("/config", "compatibilityPolicy", "lenient");
    api.set("/config/s", "compatibilityPolicy", "STRICT");
    assert_eq!(api.add("s", &new), Err(409));
    api.ask("DELETE /config/s");
    assert_eq!(api.add("s", &new), Ok((2, 2)));
}

#[test]
fn a_resolved_schema_contains_its_references_if_the_caller_may_read_them() {
    let mut api = Api::new();
    api.add("r", &record("a")).unwrap();
    api.add("s", &referring("r", 1)).unwrap();
    let line = "GET /schemas/ids/2/schema?format=resolved";
    assert_eq!(api.ask(line), json!({"type": "array", "items": api.ask("GET /schemas/ids/1/schema")}));
    api.caller = Arc::new(Without(Action::Read, "r"));
    assert_eq!(api.ask(line), 40301);
}

#[test]
fn only_those_who_may_set_the_level_can_force_a_version() {
    let api = Api { caller: Arc::new(Without(Action::Configure, "s")), ..Api::new() };
    for (subject, expected) in [("s", Err(409)), ("t", Ok((2, 2)))] {
        api.add(subject, &record("a")).unwrap();
        assert_eq!(api.post(&format!("/subjects/{subject}/versions?force=true"), &record("b")), expected);
    }
}

#[test]
fn lists_follow_their_filters() {
    let api = Api::new();
    let rules = json!({"ruleSet": {"domainRules": [{"name": "hide", "type": "ENCRYPT"}]}});
    api.add("r", &record("a")).unwrap();
    api.add("r", &with(record("a b?"), rules)).unwrap();
    api.add("s", &referring("r", 1)).unwrap();
    assert_eq!(
        api.ask("GET /schemas?ruleType=ENCRYPT&limit=1"),
        json!([api.ask("GET /subjects/r/versions/2")])
    );
    api.ask("DELETE /subjects/s");
    api.ask("DELETE /subjects/r/versions/2");
    for (target, expected) in [
        ("/schemas?ruleType=CEL&deleted=true", json!([])),
        ("/subjects/r/versions?deletedAsNegative=true", json!([1, -2])),
        ("/subjects/r/versions/1/referencedby", json!([])),
        ("/subjects/r/versions/1/referencedby?deleted=true", json!([3])),
        ("/contexts", json!(["."])),
        ("/contexts?offset=1", json!([])),
        ("/contexts?contextPrefix=.shop", json!([])),
    ] {
        assert_eq!(api.ask(&format!("GET {target}")), expected, "{target}");
    }
}

#[test]
fn a_recursive_deletion_removes_all_modes_and_keeps_the_levels() {
    let api = Api::new();
    api.set("/config/s", "compatibility", "FULL");
    api.set("/mode/s", "mode", "READONLY");
    let limited = Api { caller: Arc::new(Without(Action::Configure, "s")), ..api.reopened() };
    assert_eq!(limited.ask("DELETE /mode?recursive=true"), 40301);
    api.ask("DELETE /mode");
    assert_eq!(api.ask("GET /mode/s")["mode"], "READONLY");
    api.ask("DELETE /mode?recursive=true");
    assert_eq!(api.ask("GET /mode/s"), Value::from(40409));
    assert_eq!(api.ask("GET /config/s")["compatibilityLevel"], "FULL");
}

//! The rules for new schemas, and the warnings.

use serde_json::{Value, json};

use super::{Api, record, with};

fn with_field(field: Value) -> Value {
    let field = with(field, json!({"name": "amount"}));
    json!({ "schema": json!({"type": "record", "name": "R", "fields": [field]}).to_string() })
}

fn time(unit: &str) -> Value {
    json!({"type": "long", "logicalType": format!("timestamp-{unit}")})
}

#[track_caller]
fn assert_warns(answer: &Value, part: &str) {
    assert!(answer["warnings"][0].as_str().is_some_and(|it| it.contains(part)), "{answer}");
    assert!(answer["warnings"][1].is_null(), "{answer}");
}

#[test]
fn a_flaw_stops_only_a_schema_that_is_new_to_the_registry() {
    let api = Api::new();
    let flawed = with_field(json!({"type": "string", "default": null}));
    assert_eq!(api.add("s", &flawed), Err(42201));
    assert_eq!(api.post("/compatibility/subjects/s/versions", &flawed), Err(42201));
    api.send("PUT /config", &json!({"validateNewSchemas": false}));
    assert_eq!(api.add("s", &flawed), Ok((1, 1)));
    api.ask("DELETE /config");

    let api = api.reopened();
    let respelled = json!({"schema": flawed["schema"].as_str().unwrap().replace(',', ", ")});
    assert_eq!((api.add("s", &respelled), api.add("other", &respelled)), (Ok((1, 1)), Ok((1, 1))));
    api.send("PUT /config", &json!({"defaultMetadata": {"properties": {"owner": "shop"}}}));
    assert_eq!(api.add("s", &respelled), Ok((1, 1)));
    assert_eq!(api.send("POST /compatibility/subjects/s/versions", &flawed), json!({"is_compatible": true}));
    assert_warns(&api.ask("GET /schemas/ids/1?warnings=true"), "amount");
}

#[test]
fn a_risky_change_has_a_warning_before_and_after_its_registration() {
    let api = Api::new();
    let [old, new] = [json!("long"), time("millis")].map(|it| with_field(json!({"type": it})));
    api.add("s", &old).unwrap();
    for route in [
        "POST /compatibility/subjects/s/versions",
        "POST /subjects/s/versions",
        "POST /subjects/s",
        "GET /subjects/s/versions/2",
    ] {
        assert_warns(&api.send(&format!("{route}?warnings=true"), &new), "(version 1)");
        assert_eq!(api.send(route, &new).get("warnings"), None);
    }
    assert_eq!(api.ask("GET /subjects/s/versions/1?warnings=true").get("warnings"), None);
}

#[test]
fn only_the_lenient_policy_allows_a_change_after_which_readers_get_wrong_values() {
    let avro = |of: Value| with_field(json!({"type": of}));
    let decimal = |precision: u32, scale: u32| {
        avro(json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}))
    };
    let protobuf = |of: &str| json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; message M {{ {of} a = 1; }}")});
    for (level, old, new, is_refused) in [
        ("BACKWARD", decimal(9, 2), decimal(9, 4), true),
        ("FORWARD", decimal(9, 2), decimal(9, 4), true),
        ("FULL", decimal(9, 2), decimal(12, 2), false),
        ("BACKWARD", avro(time("millis")), avro(json!(["null", time("micros")])), true),
        ("FULL", avro(json!("long")), avro(time("millis")), false),
        ("BACKWARD", protobuf("int64"), protobuf("int32"), true),
        ("BACKWARD", protobuf("repeated string"), protobuf("string"), true),
        ("BACKWARD", protobuf("int32"), protobuf("int64"), false),
        ("FORWARD", protobuf("int32"), protobuf("int64"), true),
        ("FORWARD", protobuf("int64"), protobuf("int32"), false),
    ] {
        let api = Api::new();
        api.set("/config", "compatibility", level);
        api.add("s", &old).unwrap();
        assert_eq!(api.add("s", &new).err(), is_refused.then_some(409), "{level}: {old} to {new}");
        api.set("/config", "compatibilityPolicy", "LENIENT");
        assert_eq!(api.add("s", &new), Ok((2, 2)), "{level}: {old} to {new}");
    }
}

#[test]
fn an_imported_schema_that_is_invalid_has_a_warning() {
    let api = Api::new();
    api.set("/mode", "mode", "IMPORT");
    api.add("s", &json!({"schema": "{", "id": 1, "deleted": true})).unwrap();
    assert_warns(&api.ask("GET /schemas/ids/1?warnings=true"), "is invalid");
}

#[test]
fn the_answer_names_what_has_no_effect() {
    for (field, value) in [
        ("compatibilityPolicy", json!("LOGICAL")),
        ("validateFields", json!(true)),
        ("normalize", json!("true")),
        ("normalise", json!(true)),
    ] {
        let api = Api::new();
        assert_warns(&api.send("PUT /config", &json!({"compatibility": "FULL", field: value})), field);
        assert_warns(&api.send("POST /subjects/s/versions?warnings=true", &record("a")), field);
        assert_eq!(api.ask("GET /config").get("warnings"), None);
    }
    let api = Api::new();
    let tagged = with(record("a"), json!({"schemaTagsToAdd": [{"tags": ["PII"]}]}));
    assert_warns(&api.send("POST /subjects/s/versions", &tagged), "tags");
    assert_warns(&api.ask("GET /schemas/ids/1?findTags=PII"), "findTags");
    assert_warns(&api.ask("GET /schemas/ids/1?format=ignore_extensions"), "format");
    assert_eq!(api.ask("GET /schemas?aliases=False&format=serialized"), api.ask("GET /schemas"));
}

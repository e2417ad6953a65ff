//! Identity, levels, lists and limits.

use super::*;

#[test]
fn a_schema_has_one_id_in_all_subjects_and_needs_no_check_the_second_time() {
    let api = Api::new();
    assert_eq!(
        [api.add("a", &record("x y")), api.add("a", &record("x")), api.add("b", &record("x"))],
        [(1, 1), (2, 2), (2, 1)].map(Ok)
    );
    let saved = format!("\u{feff}{}\r\n", record("x y")["schema"].as_str().unwrap().replace(',', ",\r\n  "));
    let as_go_sends_it =
        json!({"schema": saved, "schemaType": "", "references": null, "id": 0, "version": 0});
    api.set("/mode", "mode", "READONLY");
    let api = api.reopened();
    assert_eq!(
        [api.add("a", &as_go_sends_it), api.post("//subjects/:.:a/", &as_go_sends_it)],
        [Ok((1, 1)); 2]
    );
    assert_eq!(
        [
            api.add("a", &record("")),
            api.post("/subjects/b", &record("x y")),
            api.post("/subjects/c", &record(""))
        ],
        [42205, 40403, 40401].map(Err)
    );
    assert_eq!(
        api.ask("GET /schemas/ids/2/versions"),
        json!([{"subject": "a", "version": 2}, {"subject": "b", "version": 1}])
    );
    assert_eq!(api.ask("GET /subjects/a/versions/-1")["schema"], record("x")["schema"]);
}

#[test]
fn each_level_compares_its_versions_in_its_directions() {
    // The versions are "a" and "a? b?".
    let candidates = ["a? b? c", "b", "b?", "a? b? c?"];
    for (level, expected) in [
        ("NONE", [true, true, true, true]),
        ("BACKWARD", [false, true, true, true]),
        ("BACKWARD_TRANSITIVE", [false, false, true, true]),
        ("FORWARD", [true, true, true, true]),
        ("FORWARD_TRANSITIVE", [true, false, false, true]),
        ("FULL", [false, true, true, true]),
        ("FULL_TRANSITIVE", [false, false, false, true]),
    ] {
        for (fields, expected) in candidates.into_iter().zip(expected) {
            let api = Api::new();
            assert!(api.add("s", &record("a")).and(api.add("s", &record("a? b?"))).is_ok());
            api.set("/config", "compatibility", "FULL");
            api.set("/config/s", "compatibility", level);
            let tested = api.send("POST /compatibility/subjects/s/versions?verbose=True", &record(fields));
            assert_eq!(
                (&tested["is_compatible"], tested["messages"] == json!([])),
                (&expected.into(), expected),
                "{level} {fields}"
            );
            assert_eq!(api.add("s", &record(fields)), if expected { Ok((3, 3)) } else { Err(409) });
        }
    }
}

#[test]
fn normalisation_finds_a_schema_in_another_spelling() {
    let api = Api::new();
    let proto = |fields: &str| json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; message M {{ {fields} }}")});
    assert_eq!(api.add("s", &proto("int32 b = 2; int32 a = 1;")), Ok((1, 1)));
    assert_eq!(
        api.post("/subjects/s/versions?normalize=true", &proto("int32 a = 1; int32 b = 2;")),
        Ok((1, 1))
    );
    let descriptor = api.ask("GET /schemas/ids/1?format=serialized")["schema"].take();
    assert!(!descriptor.as_str().unwrap().contains("message"));
    assert_eq!(api.add("s", &json!({"schemaType": "PROTOBUF", "schema": descriptor})), Ok((1, 1)));
}

#[test]
fn a_reference_keeps_its_version_and_matches_the_inlined_schema() {
    let api = Api::new();
    assert_eq!(api.add("list", &referring("item", 1)), Err(42201));
    assert_eq!(
        [api.add("item", &record("x")), api.add("list", &referring("item", -1))],
        [Ok((1, 1)), Ok((2, 1))]
    );
    assert_eq!(api.ask("GET /schemas/ids/2")["references"], referring("item", 1)["references"]);
    let inlined = format!(r#"{{"type":"array","items":{}}}"#, record("x")["schema"].as_str().unwrap());
    assert_eq!(api.post("/subjects/list", &json!({ "schema": inlined })), Ok((2, 1)));
    assert_eq!(
        [api.add("item", &record("")), api.add("list", &referring("item", 2))],
        [Ok((3, 2)), Ok((4, 2))]
    );
}

#[test]
fn a_plain_schema_inherits_metadata_and_rules() {
    let api = Api::new();
    api.send(
        "PUT /config/s",
        &json!({"compatibilityGroup": "major", "defaultMetadata": {"properties": {"owner": "shop"}}}),
    );
    let rules = json!({"domainRules": [{"name": "hide", "type": "ENCRYPT"}]});
    let major =
        |number: &str| json!({"metadata": {"properties": {"major": number}, "tags": null}, "ruleSet": rules});
    assert_eq!([api.add("s", &with(record("a"), major("1"))), api.add("s", &record("a"))], [Ok((1, 1)); 2]);
    assert_eq!([api.add("s", &record("")), api.add("s", &record("b"))], [Ok((2, 2)), Err(409)]);
    assert_eq!(api.add("s", &with(record("b"), major("2"))), Ok((3, 3)));
    let found = api.ask("GET /subjects/s/metadata?key=major&value=1");
    assert_eq!(
        [&found["id"], &found["ruleSet"], &found["metadata"]],
        [&json!(2), &rules, &json!({"properties": {"major": "1", "owner": "shop"}})]
    );
}

#[test]
fn one_text_in_two_formats_has_two_guids() {
    let api = Api::new();
    for (id, format) in [(1, "AVRO"), (2, "JSON")] {
        let added = api.send(
            &format!("POST /subjects/{format}/versions"),
            &json!({"schemaType": format, "schema": r#"{"type":"string"}"#}),
        );
        assert_eq!(api.ask(&format!("GET /schemas/guids/{}", added["guid"].as_str().unwrap()))["id"], id);
    }
}

#[test]
fn mistakes_get_the_codes_that_clients_test() {
    let api = Api::new();
    api.add("s", &record("")).unwrap();
    for (line, body, code) in [
        ("GET /subjects/t/versions", json!(null), 40401),
        ("GET /subjects/s/versions/2", json!(null), 40402),
        ("GET /subjects/s/versions/0", json!(null), 42202),
        ("GET /schemas/ids/99999999999", json!(null), 40403),
        ("GET /config/s", json!(null), 40408),
        ("GET /mode/s", json!(null), 40409),
        ("GET /associations/resources/-/s", json!(null), 404),
        ("DELETE /subjects//versions/1", json!(null), 42208),
        ("PUT /config", json!({"compatability": "NONE"}), 42203),
        ("PUT /mode", json!({"mode": "OFF"}), 42204),
        ("POST /subjects/:.other:s/versions", record(""), 42208),
        ("POST /subjects/s/versions", json!({"schema": "{"}), 42201),
        ("POST /subjects/s/versions", json!({"type": "string"}), 42201),
        ("POST /subjects/s/versions", with(record(""), json!({"schemaType": "XML"})), 42201),
        ("POST /subjects/s/versions", with(record(""), json!({"metadata": {"a": "a".repeat(70_000)}})), 413),
    ] {
        assert_eq!(api.send(line, &body)["error_code"], code, "{line}");
    }
}

#[test]
fn a_full_registry_refuses_only_new_schemas_and_opens_with_less_memory() {
    let api = Api::open(Api::new().storage, 256 << 10);
    let add = |api: &Api, number: usize| api.add(&format!("s{number:04}"), &record(&format!("f{number}")));
    let count = (0..).take_while(|number| add(&api, *number).is_ok()).count();
    assert!(count > 550 && api.registry.size().bytes <= 256 << 10, "{:?}", api.registry);
    let api = Api::open(api.storage, 64 << 10);
    assert_eq!([add(&api, count), add(&api, 0)], [Err(42205), Ok((1, 1))]);
    assert_eq!(api.ask("GET /subjects?limit=-1").as_array().unwrap().len(), count);
    assert_eq!(api.ask("GET /subjects?offset=249&limit=2"), json!(["s0249", "s0250"]));
    assert_eq!(api.ask("GET /schemas?subjectPrefix=s05&offset=7&limit=1")[0]["id"], 508);
    assert_eq!(api.ask("GET /schemas"), 413);
}

#[test]
fn a_stated_version_does_not_hide_a_schema_and_stays_true() {
    let api = Api::new();
    let stating = |number: &str| json!({"metadata": {"properties": {"confluent:version": number}}});
    assert_eq!(
        [api.add("s", &with(record("a"), stating("1"))), api.add("s", &record(""))],
        [(1, 1), (2, 2)].map(Ok)
    );
    assert_eq!(api.ask("GET /schemas/ids/2")["metadata"], stating("2")["metadata"]);
    assert_eq!([api.add("s", &record("a")), api.add("t", &record(""))], [(1, 1), (3, 1)].map(Ok));
    assert_eq!(
        ["9", "3"].map(|number| api.add("s", &with(record(""), stating(number)))),
        [Err(42201), Ok((4, 3))]
    );
}

#[test]
fn an_earlier_schema_becomes_the_latest_if_the_request_names_that_version() {
    for version in [-1, 3] {
        let api = Api::new();
        let as_version = |fields, number: i32| with(record(fields), json!({ "version": number }));
        assert_eq!(["a", "a b?", "a"].map(|it| api.add("s", &record(it))), [(1, 1), (2, 2), (1, 1)].map(Ok));
        assert_eq!(api.post("/subjects/s", &as_version("a", version)), Ok((1, 1)));
        assert_eq!(
            [1, 2, 4].map(|it| api.add("s", &as_version("a", it))),
            [Ok((1, 1)), Err(42201), Err(42201)]
        );
        // The second request is a retry.
        assert_eq!([version; 2].map(|it| api.add("s", &as_version("a", it))), [Ok((1, 3)); 2]);
        assert_eq!(api.ask("DELETE /subjects/s/versions/1"), 1);
        assert_eq!(api.ask("DELETE /subjects/s/versions/1?permanent=true"), 1);
        let api = api.reopened();
        assert_eq!(api.ask("GET /subjects/s/versions/latest")["schema"], record("a")["schema"]);

        assert_eq!(["a b", "a"].map(|it| api.add("t", &record(it))), [(3, 1), (1, 2)].map(Ok));
        assert_eq!(api.add("t", &as_version("a b", version)), Err(409));
    }
}

#[test]
fn a_full_disk_refuses_only_changes() {
    let api = Api::new();
    let store = MemoryStorage::of(&*api.storage).schemas();
    assert_eq!(api.add("s", &record("a")), Ok((1, 1)));
    store.fail_changes(Some(ottla_storage::StateStoreError::DiskFull));
    for api in [&api, &api.reopened()] {
        let refused = api.send("POST /subjects/s/versions", &record("a b?"));
        assert_eq!(refused["error_code"], 50001);
        assert!(refused["message"].as_str().unwrap().contains("full"), "{refused}");
        assert_eq!(api.ask("DELETE /subjects/s"), 50001);
        assert_eq!(api.ask("GET /subjects/s/versions"), json!([1]));
        assert_eq!(api.ask("GET /schemas/ids/2"), 40403);
        assert_eq!(api.add("s", &record("a")), Ok((1, 1)), "a producer can still start");
    }
    store.fail_changes(None);
    assert_eq!(api.add("s", &record("a c?")), Ok((2, 2)));
}

#[test]
fn little_memory_refuses_only_a_heavy_schema_that_is_new() {
    let heavy = |kind| json!({ "schema": format!(r#"{{"type":"{kind}","x":[{}0]}}"#, "{},".repeat(20_000)) });
    let api = Api::new();
    assert_eq!(api.add("a", &heavy("int")), Ok((1, 1)));
    api.registry.limit_parsing(ottla_budget::MemoryPlan::of(32 << 20, false).on_host(0).schema_parsing);
    assert_eq!(api.add("a", &heavy("int")), Ok((1, 1)));
    assert_eq!(api.add("b", &heavy("long")), Err(42201));
    assert_eq!(api.add("b", &json!({ "schema": r#""long""# })), Ok((2, 1)));
}

#[test]
fn a_burst_after_a_restore_gets_no_id_of_a_restore_one_second_later() {
    use ottla_storage::{Clock, SchemaChange, SchemaKey, SystemClock};
    let api = Api::new();
    let mut now = SystemClock::new().wall();
    let first = SchemaChange::skipping_ids(0, Some(now)).unwrap();
    api.runtime.block_on(api.storage.schemas().change_schemas(0, vec![first])).unwrap();
    let api = api.reopened();
    let names = (0..100).map(|number| format!("r{number}"));
    let ids = Vec::from_iter(names.map(|name| api.add(&name, &record(&name)).unwrap().0 as i32));
    now.0 += 1000;
    let SchemaKey::Schema(second) = SchemaChange::skipping_ids(0, Some(now)).unwrap().key else { panic!() };
    assert!(ids.iter().all(|id| !(second + 1..=second + 100).contains(id)), "{ids:?}, {second}");
}

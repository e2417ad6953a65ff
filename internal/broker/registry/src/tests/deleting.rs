//! Soft and permanent deletions.

use super::*;

#[test]
fn a_deletion_is_soft_first_and_no_id_comes_back() {
    let api = Api::new();
    assert!(
        api.add("a", &record("x")).and(api.add("b", &record("x"))).and(api.add("a", &record(""))).is_ok()
    );
    api.set("/config/a", "compatibility", "FULL");
    for (line, expected) in [
        ("DELETE /subjects/a?permanent=true", json!(40405)),
        ("DELETE /subjects/a/versions/2?permanent=true", json!(40407)),
        ("DELETE /subjects/a/versions/latest", json!(2)),
        ("DELETE /subjects/a/versions/2", json!(40406)),
        ("GET /subjects/a/versions", json!([1])),
        ("GET /subjects/a/versions?deletedOnly=true", json!([2])),
        ("DELETE /subjects/a", json!([1])),
        ("DELETE /subjects/a", json!(40404)),
        ("GET /config/a", json!({"compatibilityLevel": "FULL"})),
        ("GET /subjects", json!(["b"])),
        ("GET /subjects?deleted=true", json!(["a", "b"])),
        ("GET /schemas/ids/2/subjects?deleted=true", json!(["a"])),
        ("DELETE /subjects/a?permanent=true", json!([1, 2])),
        ("GET /config/a", json!(40408)),
        ("GET /schemas/ids/2", json!(40403)),
        ("GET /schemas/ids/1/subjects", json!(["b"])),
        ("DELETE /subjects/b", json!([1])),
    ] {
        assert_eq!(api.ask(line), expected, "{line}");
        assert_eq!(api.reopened().registry.index().bytes, api.registry.index().bytes, "{line}");
    }
    let api = api.reopened();
    assert_eq!([api.add("a", &record("")), api.add("b", &record("x"))], [Ok((3, 1)), Ok((1, 2))]);
}

#[test]
fn a_referenced_version_outlasts_its_referrer() {
    let api = Api::new();
    assert!(api.add("item", &record("x")).and(api.add("list", &referring("item", 1))).is_ok());
    assert_eq!(api.ask("GET /subjects/item/versions/1/referencedby"), json!([2]));
    for how in ["", "?permanent=true"] {
        assert!(api.runtime.block_on(api.reopened().registry.definition(2)).is_ok());
        let answers =
            ["item", "list", "item"].map(|subject| api.ask(&format!("DELETE /subjects/{subject}{how}")));
        assert_eq!(answers, [json!(42206), json!([1]), json!([1])]);
        assert_eq!(api.add("other", &referring("item", 1)), Err(42201));
    }
    assert_eq!(api.registry.index().bytes, 0);
}

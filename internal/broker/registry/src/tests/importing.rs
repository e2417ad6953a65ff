//! The mode IMPORT, and the stored form.

use super::*;

#[test]
fn an_import_keeps_ids_and_texts_and_replaces_nothing() {
    let api = Api::new();
    let spaced =
        json!({"schema": record("x")["schema"].as_str().unwrap().replace(',', ", "), "id": 7, "version": 3});
    assert_eq!(api.add("a", &spaced), Err(42205));
    api.set("/mode", "mode", "IMPORT");
    for (subject, body, expected) in [
        ("a", spaced.clone(), Ok((7, 3))),
        ("a", spaced.clone(), Ok((7, 3))),
        ("a", with(record("y"), json!({"id": 5, "version": 1, "deleted": true})), Ok((5, 1))),
        ("a", with(record("z"), json!({"id": 7, "version": 4})), Err(42205)),
        ("a", with(record("z"), json!({"id": 8, "version": 3})), Err(42205)),
        ("a", record("z"), Err(42205)),
        ("twin", with(record("x"), json!({"id": 9})), Ok((9, 1))),
        ("invalid", json!({"schema": "{", "id": 2}), Ok((2, 1))),
    ] {
        assert_eq!(api.add(subject, &body), expected, "{body}");
    }
    assert_eq!([20, 7].map(|id| api.ask(&format!("POST /schemas/ids/{id}/reserve"))), [json!({}), json!({})]);
    api.set("/mode", "mode", "READWRITE");
    let api = api.reopened();
    assert_eq!(
        (&api.ask("GET /schemas/ids/7")["schema"], api.ask("GET /subjects/a/versions")),
        (&spaced["schema"], json!([3]))
    );
    assert_eq!(
        [api.add("a", &record("x")), api.add("twin", &record("x")), api.add("a", &record(""))],
        [(7, 3), (9, 1), (21, 4)].map(Ok)
    );
    assert_eq!(
        [api.add("invalid", &json!({"schema": "{"})), api.add("invalid", &record(""))],
        [Ok((2, 1)), Err(42201)]
    );
    assert_eq!(api.send("PUT /mode", &json!({"mode": "IMPORT"}))["error_code"], 42205);
    api.set("/mode?force=true", "mode", "IMPORT");
}

/// The digests come from `md5sum` and `sha256sum`.
#[test]
fn the_stored_rows_never_change() {
    let api = Api::new();
    api.add("a", &json!({"schema": "\"int\""})).unwrap();
    api.set("/config/a", "compatibility", "FULL");
    let rows = api.runtime.block_on(api.storage.schemas().schema_rows(0, 9)).unwrap();
    let heads = Value::from_iter(rows.into_iter().map(|it| it.head.unwrap().parse::<Value>().unwrap()));
    let guid = "ef524ea1-b91e-7317-3d93-8ade36c1db32";
    let fingerprint = "2fd2e6f8-faab-48a9-78d6-61cdcad27ea3";
    let schema =
        json!({"format": "AVRO", "guid": guid, "fingerprint": fingerprint, "normalized": fingerprint});
    assert_eq!(
        heads,
        json!([schema, {"id": 1, "deleted": false}, {"config": {"compatibilityLevel": "FULL"}}])
    );
}

//! The typed lookups agree with the routes.

use std::sync::Arc;

use serde_json::Value;

use super::{Api, Without, record};
use crate::{Action, find_version, readable_subjects};

/// The caller may not read `secret`. Version 3 of `orders`, and all of `old`, are soft-deleted.
fn filled() -> Api {
    let api = Api::new();
    for (subject, fields) in
        [("secret", "a b?"), ("old", "a b?"), ("orders", "a"), ("orders", "a b?"), ("orders", "a b? c?")]
    {
        api.add(subject, &record(fields)).unwrap();
    }
    api.ask("DELETE /subjects/orders/versions/3");
    api.ask("DELETE /subjects/old");
    api.set("/config/sales", "alias", "orders");
    api.set("/config/detour", "alias", "secret");
    Api { caller: Arc::new(Without(Action::Read, "secret")), ..api }
}

#[test]
fn a_version_is_found_or_refused_as_by_its_route() {
    let api = filled();
    for (subject, number, expected) in [
        ("orders", None, Ok((1, 2))),
        ("orders", Some(1), Ok((2, 1))),
        (":.:sales", None, Ok((1, 2))),
        ("orders", Some(3), Err(404)),
        ("old", None, Err(404)),
        ("orders", Some(0), Err(422)),
        ("orders", Some(u32::MAX), Err(422)),
        ("..", None, Err(422)),
        ("secret", Some(0), Err(403)),
        ("detour", None, Err(403)),
    ] {
        let found = api.runtime.block_on(find_version(&api.registry, &*api.caller, subject, number));
        let version = number.map_or("latest".to_owned(), |it| it.to_string());
        let line = format!("GET /subjects/{subject}/versions/{version}");
        let answer = api.send(&line, &Value::Null);
        match &found {
            Ok(version) => assert_eq!(answer["id"], version.id, "{line}"),
            Err(error) => assert_eq!(answer.to_string(), error.to_json(), "{line}"),
        }
        assert_eq!(found.map(|it| (it.id, it.number)).map_err(|it| it.status()), expected, "{line}");
    }
}

#[test]
fn the_subjects_of_a_schema_include_deleted_ones_but_no_forbidden_ones() {
    let api = filled();
    let subjects = [1, 3, 4].map(|id| readable_subjects(&api.registry, &*api.caller, id).join(" "));
    assert_eq!(subjects, ["old orders", "orders", ""]);
}

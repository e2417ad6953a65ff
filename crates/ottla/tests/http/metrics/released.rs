//! The findings keep the form that they have in 0.6.0. `serve/released/make_json.py` has saved them.

use ottla_records::BatchBuilder;
use serde_json::Value;

use super::{finding, run};
use crate::{
    http::{
        traffic::{commit, create, produce},
        web::Web,
    },
    serve::process::dir,
};

const FINDINGS: &str =
    include_str!("../../../../../internal/frontends/http/src/released/findings-0.6.0.json");

#[track_caller]
fn check_has_fields(new: &Value, old: &Value) {
    for name in old.as_object().unwrap().keys() {
        assert!(new.get(name).is_some(), "{new} lacks {name}");
    }
}

#[test]
fn a_loss_has_the_finding_of_0_6_0() {
    let bucket = dir();
    let web = Web::start(&["--bucket", &format!("file://{}", bucket.path().display())]);
    let mut client = web.broker.client();
    create(&mut client, "orders", 1);
    client.call(9, &produce("orders", BatchBuilder::new(), 10, b"order").0);
    commit(&mut client, "billing", "orders", 2);
    run(&web, "ottla topic delete-records orders --before 5 --yes");

    let old: Value = serde_json::from_str(FINDINGS).unwrap();
    let old_loss = old["items"].as_array().unwrap().iter().find(|it| it["kind"] == "records_lost").unwrap();
    let loss = finding(&web, old_loss["title"].as_str().unwrap());
    check_has_fields(&loss, old_loss);
    for name in ["kind", "severity", "about"] {
        assert_eq!(loss[name], old_loss[name]);
    }
    let new = web.get("/api/v1/findings");
    for part in ["", "/disk", "/backup"] {
        check_has_fields(new.pointer(part).unwrap(), old.pointer(part).unwrap());
    }
}

//! Open transactions, and those that hang.

use std::process::Stdio;

use ottla_records::{BatchBuilder, BatchHeader, NewRecord, ProducerEpoch, ProducerId, Sequence};
use ottla_storage::{Produced, Stamp};
use ottla_testing_internal::{Process, TestBroker, eventually};
use ureq::{Agent, http::Request};

use super::*;
use crate::cli::shell::Shell;

#[test]
fn an_open_transaction_is_shown_to_those_who_may_see_it_and_is_aborted() {
    let mut web = secured();
    assert_eq!(api(&web, "POST", "topics", json!({"name": "t", "partitions": 1})).0, 201);
    let shell = Shell::new(web.broker.addresses[0]);
    shell.check("echo a | ottla produce t --transactional-id done >/dev/null 2>&1", "");
    let mut command = shell.command("ottla");
    command
        .args(["produce", "t", "--transactional-id", "shop/1"])
        .stdin(Stdio::piped())
        .stderr(Stdio::null());
    let mut producer = Process::spawn(&mut command).unwrap();
    producer.write_line("b").unwrap();
    assert!(eventually(|| items(&web, "topics/t/partitions")[0]["end"] == 3));

    let all = items(&web, "transactions?sort=open_ms&order=desc");
    let states =
        all.as_array().unwrap().iter().map(|it| json!([it["id"], it["state"], it["open_ms"].is_i64()]));
    assert_eq!(
        Value::from_iter(states),
        json!([["shop/1", "Ongoing", true], ["done", "CompleteCommit", false]])
    );
    assert_eq!(web.get("/api/v1/transactions?state=Ongoing")["total"], 1);
    let topics = |web: &Web| web.get("/api/v1/transactions/shop%2F1")["topics"].take();
    assert_eq!(topics(&web), json!([{"topic": "t", "partitions": [0]}]));
    let open = |id: Value| {
        json!([{"topic": "t", "partition": 0, "first_offset": 2, "held": 1, "id": id, "hanging": false,
                "producer_id": all[0]["producer_id"]}])
    };
    assert_eq!(items(&web, "open-transactions"), open("shop/1".into()));
    assert_eq!(items(&web, "open-transactions?hanging=true"), json!([]));
    assert_eq!(api(&web, "DELETE", "open-transactions/t/0/2", Value::Null).0, 409);

    web.log_in("ann", "secret");
    assert_eq!([items(&web, "transactions"), items(&web, "open-transactions")], [json!([]), json!([])]);
    web.log_in("admin", "secret");
    allow(&web, "DESCRIBE", "TRANSACTIONAL_ID", "shop/1");
    web.log_in("ann", "secret");
    assert_eq!(topics(&web), json!([]));
    assert_eq!(api(&web, "POST", "transactions/shop%2F1/abort", Value::Null).0, 403);
    web.log_in("admin", "secret");
    assert_eq!(api(&web, "DELETE", "permissions", json!({"permissions": items(&web, "permissions")})).0, 200);
    allow(&web, "READ", "TOPIC", "t");
    web.log_in("ann", "secret");
    assert_eq!(items(&web, "open-transactions"), open(Value::Null));

    web.log_in("admin", "secret");
    assert_eq!(api(&web, "POST", "transactions/shop%2F1/abort", json!({"started": 1})).0, 409);
    let abort = |id: &str| api(&web, "POST", &format!("transactions/{id}/abort"), Value::Null).0;
    assert_eq!(["done", "shop%2F1", "shop%2F1"].map(abort), [409, 200, 409]);
    assert_eq!(items(&web, "open-transactions"), json!([]));
    assert_eq!(items(&web, "topics/t/partitions")[0]["stable"], 4);
}

#[test]
fn a_hanging_transaction_is_aborted_by_its_place() {
    let broker = TestBroker::start(&["http.listen=127.0.0.1:0"]);
    let agent: Agent = Agent::config_builder().http_status_as_error(false).proxy(None).build().into();
    let call = |method: &str, path: &str, body: &str| {
        let request =
            Request::builder().method(method).uri(format!("http://{}/api/v1/{path}", broker.http_address()));
        let mut response = agent.run(request.body(body).unwrap()).unwrap();
        (response.status().as_u16(), response.body_mut().read_to_string().unwrap().parse::<Value>().unwrap())
    };
    assert!(eventually(|| call("GET", "broker", "").0 == 200));
    assert_eq!(call("POST", "topics", r#"{"name": "t", "partitions": 1}"#).0, 201);
    let mut builder = BatchBuilder::new();
    builder.push(&NewRecord { value: Some(b"v".as_slice()), ..NewRecord::default() }).unwrap();
    let bytes =
        builder.producer(ProducerId(5000), ProducerEpoch(3), Sequence(0)).transactional().build().unwrap();
    let batch =
        Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None };
    let log = broker.broker().topics().named("t").unwrap().partitions[0].clone();
    drop(broker.storage().appender().0.append(log.clone(), batch));
    assert!(eventually(|| log.bounds().high_watermark.0 == 1));

    let hanging = json!({"topic": "t", "partition": 0, "first_offset": 0, "held": 1, "producer_id": 5000,
                         "id": null, "hanging": true});
    assert_eq!(call("GET", "open-transactions?hanging=true", "").1["items"], json!([hanging]));
    let abort = |place: &str| call("DELETE", &format!("open-transactions/{place}"), "").0;
    assert_eq!(
        ["t/0/1", "t/1/0", "u/0/0", "t/0/x", "t/0/0", "t/0/0"].map(abort),
        [404, 404, 404, 400, 200, 404]
    );
    assert_eq!(log.bounds().last_stable.0, 2);
}

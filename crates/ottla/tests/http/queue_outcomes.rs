//! The outcomes of jobs in the API and the metrics, and what doctor makes of them.

use ottla_testing_internal::{Signal, eventually};
use serde_json::json;

use super::{
    queues::{ACCEPT, LETTERS, Member, REJECT, RELEASE, client, post},
    traffic::{cases, scrape},
    web::Web,
};
use crate::serve::process::binary;

#[test]
fn a_queue_fails_until_a_job_succeeds_and_each_outcome_counts() {
    let web = Web::start(&[]);
    client(&web, "topic create t -p 1");
    client(&web, "config set --group q share.auto.offset.reset=earliest");
    post(&web, "/api/v1/topics/t/records", json!({"records": vec![json!({"value": "x"}); 20]}));
    let mut member = Member::join(&web);
    assert_eq!(member.take().len(), 20);
    member.answer(&Vec::from_iter((0..12).map(|offset| (offset, RELEASE))));
    let report = doctor(&web);
    assert!(report.contains("queue-failing\tq\t") && !report.contains("\tbacklog\t"), "{report}");

    member.answer(&[(12, REJECT), (13, ACCEPT), (14, ACCEPT)]);
    assert_eq!(cases(&web, "queue-failing"), 0.0);
    assert!(doctor(&web).contains("\tbacklog\t"));
    let outcomes = json!({"accepted": 2, "retried": 12, "dead": 1, "dropped": 0, "deleted": 0});
    assert!(eventually(|| web.get("/api/v1/groups/q")["outcomes"] == outcomes));
    assert_eq!(web.get("/api/v1/groups/q/offsets")["items"][0]["outcomes"], outcomes);
    let series = r#"ottla_queue_outcomes{group="q",topic="t",outcome="retried"}"#;
    assert!(eventually(|| scrape(&web).get(series) == Some(&12.0)));
}

#[test]
fn doctor_and_the_findings_know_that_http_workers_are_no_members() {
    let web = Web::start(&[]);
    client(&web, "queue create q");
    post(&web, "/api/v1/topics/q/records", json!({"records": [{"value": "x"}]}));
    assert!(doctor(&web).contains("backlog-without-members"));
    let stopped = || {
        let items = web.get("/api/v1/findings")["items"].take();
        items.as_array().unwrap().iter().find(|it| it["kind"] == "stopped_lag").map(|it| it["about"].clone())
    };
    assert!(eventually(|| stopped() == Some(json!({"kind": "queue", "name": "q"}))));
    post(&web, "/api/v1/queues/q/receive", json!({}));
    assert!(!doctor(&web).contains("backlog-without-members"));
    assert_eq!(stopped(), None);
}

#[test]
fn jobs_that_the_end_of_a_log_has_lost_count_once_and_restarts_keep_the_condition() {
    let mut web = Web::start(&[]);
    client(&web, "queue create t -p 1");
    post(&web, "/api/v1/topics/t/records", json!({"records": vec![json!({"value": "x"}); 5]}));
    let jobs = post(&web, "/api/v1/queues/t/receive", json!({}))["jobs"].take();
    post(&web, "/api/v1/queues/t/accept", json!({"receipt": jobs[0]["receipt"]}));
    // The row has seen a longer log, as after a repair.
    for sql in [Some("UPDATE shares SET log_end = 8"), None] {
        web.broker.stop(Signal::TERM);
        if let Some(sql) = sql {
            ottla_storage_state::edit(&web.dir.path().join("ottla-data/state.db"), sql).unwrap();
        }
        web = Web::start_in(web.dir, &["--listen", "127.0.0.1:0"]);
        let group = web.get("/api/v1/groups/t");
        assert_eq!([&group["lag"], &group["outcomes"]["deleted"]], [4, 3]);
        assert_eq!(cases(&web, "queue-deleted"), 1.0);
    }
}

fn doctor(web: &Web) -> String {
    let line = format!("doctor --max-lag 5 -o plain -b {}", web.broker.addresses[0]);
    let output = binary().args(line.split(' ')).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_worker_gives_its_reason_and_the_operator_acts_over_http() {
    let web = Web::start(&[]);
    client(&web, "queue create q -p 1");
    let add = |count| {
        post(&web, "/api/v1/topics/q/records", json!({"records": vec![json!({"value": "a"}); count]}))
    };
    let receive =
        || post(&web, "/api/v1/queues/q/receive", json!({"wait_ms": 0}))["jobs"][0]["receipt"].clone();
    add(2);
    let output = format!("{}end", "é".repeat(5000));
    post(
        &web,
        "/api/v1/queues/q/reject",
        json!({"receipt": receive(), "error": "no such user", "output": output}),
    );
    assert!(eventually(|| web.get("/api/v1/queues")["items"][0]["dead_letters"] == 1));
    let letter = web.get(LETTERS)["items"][0].take();
    assert_eq!([&letter["error"], &letter["output"]], ["no such user", &output[output.len() - 2047..]]);
    let discard = format!("{LETTERS}/discard");
    assert_eq!(web.call("POST", &discard, &json!({})).0, 400);
    assert_eq!(post(&web, &discard, json!({"letters": [{"partition": 0, "offset": 0}]}))["discarded"], 1);

    post(&web, "/api/v1/groups/q/pause", json!({}));
    assert_eq!(
        (receive(), web.get("/api/v1/queues")["items"][0]["paused"].take()),
        (json!(null), json!(true))
    );
    post(&web, "/api/v1/groups/q/resume", json!({}));
    let purge = "/api/v1/groups/q/purge";
    let add_job = |topic: &str| {
        post(&web, &format!("/api/v1/topics/{topic}/records"), json!({"records": [{"value": "x"}]}))
    };
    assert_eq!(web.call("POST", purge, &json!({"preview": true})).0, 400);
    let plan = post(&web, purge, json!({"dry_run": true}));
    assert_eq!(plan["count"], 1);
    add_job("q");
    let (status, unfinished) = web.call("POST", purge, &json!({"bounds": []}));
    assert!(status == 503 && unfinished["purged"] == 0, "{unfinished}");
    for body in [json!({"bounds": plan["bounds"]}), json!({})] {
        assert_eq!(post(&web, purge, body), json!({"purged": 1, "other_partitions": 0}));
    }

    let marks = "/api/v1/groups/ottla-resend.q";
    assert_eq!(web.call("DELETE", marks, &json!({})).0, 409);
    assert_eq!(web.call("POST", &format!("{marks}/offsets"), &json!({"to": "earliest"})).0, 409);

    let delete = "/api/v1/groups/q/delete-queue";
    let plan = post(&web, delete, json!({"dry_run": true}));
    add_job("q");
    let (status, answer) =
        web.call("POST", delete, &json!({"topics": ["q", "dlq.q"], "confirm": plan["confirm"]}));
    assert!(status == 409 && answer["warnings"].to_string().contains("have grown"), "{answer}");
    let kept = post(&web, delete, json!({"topics": ["dlq.q"]}))["topics"].take();
    assert_eq!(
        [&kept[0]["kept_because"], &kept[1]["kept_because"]],
        [&json!("the request does not name it"), &json!(null)]
    );
    assert_eq!([web.status("/api/v1/topics/q"), web.status("/api/v1/topics/dlq.q")], [200, 404]);
}

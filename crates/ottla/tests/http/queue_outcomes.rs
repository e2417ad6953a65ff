//! The outcomes of jobs in the API and the metrics, and what doctor makes of them.

use ottla_testing_internal::{Signal, eventually};
use serde_json::json;

use super::{
    queues::{ACCEPT, Member, REJECT, RELEASE, client, post},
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
    let outcomes = json!({"accepted": 2, "retried": 12, "dead": 0, "dropped": 1, "deleted": 0});
    assert_eq!(web.get("/api/v1/groups/q")["outcomes"], outcomes);
    assert_eq!(web.get("/api/v1/groups/q/offsets")["items"][0]["outcomes"], outcomes);
    let series = r#"ottla_queue_outcomes{group="q",topic="t",outcome="retried"}"#;
    assert!(eventually(|| scrape(&web).get(series) == Some(&12.0)));
}

#[test]
fn doctor_knows_that_http_workers_are_no_members() {
    let web = Web::start(&[]);
    client(&web, "queue create q");
    post(&web, "/api/v1/topics/q/records", json!({"records": [{"value": "x"}]}));
    assert!(doctor(&web).contains("backlog-without-members"));
    post(&web, "/api/v1/queues/q/receive", json!({}));
    assert!(!doctor(&web).contains("backlog-without-members"));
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

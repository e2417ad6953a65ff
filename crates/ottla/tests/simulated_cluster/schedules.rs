//! Cancellations on any broker, while other brokers copy and append the records.

use ottla_simulator::simulate;
use serde_json::{Value, json};

use super::site::{Member, Site, until};

fn call(member: &Member, method: &str, path: &str, body: &Value) -> Value {
    let (status, answer) = member.call(method, &format!("/api/v1/{path}"), body);
    assert!(status < 300, "{path}: {answer}");
    answer.parse().unwrap()
}

#[test]
fn a_job_is_either_cancelled_or_delivered() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        for (name, settings) in [("now", json!({})), ("later", json!({"schedule.target": "now"}))] {
            call(
                &members[0],
                "POST",
                "topics",
                &json!({"name": name, "partitions": 6, "settings": settings}),
            );
        }
        let mut delivered = 0;
        for key in 0..30 {
            let job = |delay| json!({"key": key.to_string(), "value": "x", "headers": [{"name": "deliver-after", "value": delay}]});
            let jobs = json!({"records": [job("0"), job("20ms"), job("1h")]});
            call(&members[0], "POST", "topics/later/records", &jobs);
            let answer =
                call(&members[key % 2], "DELETE", "topics/later/scheduled", &json!({"key": key.to_string()}));
            let cancelled = answer["cancelled"].as_i64().unwrap();
            assert!((1..=3).contains(&cancelled) && answer["next"].is_null(), "{answer}");
            delivered += 3 - cancelled;
        }
        until(|| call(&members[1], "GET", "waiting-records", &Value::Null)["total"] == 0);
        let ends = members.iter().map(|it| it.kafka.broker()).flat_map(|broker| {
            let logs = broker.topics().named("now").unwrap().partitions.to_vec();
            logs.into_iter().filter(|it| broker.ownership().leads(it)).map(|it| it.bounds().high_watermark.0)
        });
        assert_eq!(ends.sum::<i64>(), delivered);
        assert!((1..60).contains(&delivered), "both outcomes must occur: {delivered}");
    });
}

//! A topic's protection against deletion holds on all brokers at once, and so does the rule for the view of an ordered topic.

use std::time::Duration;

use ottla_engine::settings::{DELETION_PROTECTION, SettingChanges};
use ottla_protocol::{
    ErrorCode,
    messages::{
        delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
        delete_topics::DeleteTopicsRequest,
    },
};
use ottla_simulator::simulate;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    http_admin::get,
    site::{Member, Site},
};

#[test]
fn a_lagging_broker_refuses_each_kind_of_deletion() {
    simulate(1, |_| {
        let site = Site::new();
        let [quick, slow] = &site.start();
        assert_eq!(quick.call("POST", "/api/v1/topics", &json!({"name": "t"})).0, 201);
        assert_eq!(
            quick.call("POST", "/api/v1/topics/t/records", &json!({"records": [{"value": "a"}]})).0,
            200
        );
        let protect = |is_on: bool| {
            let changes = SettingChanges::All(vec![(DELETION_PROTECTION.into(), Some(is_on.to_string()))]);
            site.runtime
                .block_on(quick.kafka.broker().controller().alter_topic("t", changes, false))
                .unwrap();
        };
        let refusals: [fn(&Member); 4] = [
            |it| assert_eq!(delete_records(it), ErrorCode::POLICY_VIOLATION),
            |it| assert_eq!(delete_topic(it), ErrorCode::POLICY_VIOLATION),
            |it| assert_eq!(it.call("DELETE", "/api/v1/topics/t/records", &Value::Null).0, 409),
            |it| assert_eq!(it.call("DELETE", "/api/v1/topics/t", &Value::Null).0, 409),
        ];
        for check_refusal in refusals {
            site.runtime.block_on(slow.kafka.broker().controller().catch_up()).unwrap();
            let lag = slow.lag();
            protect(true);
            site.runtime.spawn(async move {
                sleep(Duration::from_secs(1)).await;
                lag.shutdown_background();
            });
            check_refusal(slow);
            protect(false);
        }
        assert_eq!(get(quick, "topics/t")["records"], 1);
        assert_eq!(delete_topic(slow), ErrorCode::NONE);
    });
}

#[test]
fn each_broker_empties_an_ordered_topic_with_its_view() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        let topic = json!({"name": "t", "partitions": 2, "settings": {"order.view": "view"}});
        assert_eq!(members[0].call("POST", "/api/v1/topics", &topic).0, 201);
        for member in &members {
            let records = json!({"records": [{"value": "a"}]});
            assert_eq!(members[0].call("POST", "/api/v1/topics/t/records", &records).0, 200);
            assert_eq!(get(member, "topics/view")["records"], 1);
            assert_eq!(member.call("DELETE", "/api/v1/topics/t/records", &Value::Null).0, 200);
            assert_eq!(
                ["t", "view"].map(|it| get(member, &format!("topics/{it}"))["records"].clone()),
                [0, 0]
            );
        }
    });
}

fn delete_topic(member: &Member) -> ErrorCode {
    let request =
        DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 30_000, ..Default::default() };
    member.kafka.client().call(5, &request).responses[0].error_code
}

fn delete_records(member: &Member) -> ErrorCode {
    let partitions = vec![DeleteRecordsPartition { offset: -1, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, ..Default::default() };
    member.kafka.client().call(2, &request).topics[0].partitions[0].error_code
}

//! Commands and brokers of other releases send this JSON, so a line here must never change.

use serde_json::json;

use super::*;

/// Each call, and the permission that it needs. `ID` stands for a topic id.
const CALLS: &str = r##"
{"disconnect_user":"ann"} Alter Cluster kafka-cluster
{"end_logins":"ann"} Alter Cluster kafka-cluster
{"remove_user":"ann"} Alter Cluster kafka-cluster
{"would_take_over":"ann"} Alter Cluster kafka-cluster
"end_removed_sessions" Alter Cluster kafka-cluster
{"sessions":[{"client_id":"c","connected":true,"search":"s","user":null},{"after":null,"limit":5}]} Describe Cluster kafka-cluster
{"session":[{"client_id":"c","user":"ann"},{"after":"YQ","limit":5}]} Describe Cluster kafka-cluster
{"kick":{"client_id":"c","user":"ann"}} Alter Cluster kafka-cluster
{"delete_session":{"client_id":"c","user":"ann"}} Alter Cluster kafka-cluster
{"retained":["#",{"after":null,"limit":5}]} Read Topic __mqtt_state
{"remove_retained":{"published":7,"topic":"a/b"}} Alter Cluster kafka-cluster
"mqtt_routes" DescribeConfigs Cluster kafka-cluster
"conditions" Describe Cluster kafka-cluster
{"hanging_transactions":"t"} Read Topic t
"test_alerts" Alter Cluster kafka-cluster
{"describe_queue":"q"} Describe Group q
{"resend_letters":"q"} Describe Group q
{"handle_letters":["q",{"bounds":[[1,2]],"discards":true,"letters":[[0,17]],"other_groups":[null,"g"]}]} Delete Group q
{"plan_letters":["q",false]} Describe Group q
{"list_letters":["q",50]} Describe Group q
"count_letters"
{"purge_queue":"q"}
{"plan_purge":"q"}
{"purge_planned":["q",[[1,2]]]}
{"delete_queue":["q",["t"]]}
{"offset_gaps":["t"]}
{"schedule":{"after":null,"all":false,"cancels":true,"key":"k","key_base64":null,"limit":5,"topic":"t"}} Delete Topic t
{"undelete":{"deletions":"t"}} Alter Cluster kafka-cluster
{"undelete":{"restart_group":{"group":"g","topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"begin_group":{"group":"g","partitions":[0],"topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"begin_queue":{"group":"g","partitions":[0],"topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"finished_jobs":{"from":3,"group":"g","partition":0,"topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"finish_jobs":{"group":"g","partition":0,"ranges":[[1,2]],"topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"allow_copies":{"topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"schedule_positions":{"topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"begin_schedule":{"positions":[[0,3]],"topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"waiting_page":{"after":{"due":5,"number":2,"route":0},"topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"restore_waiting":{"piece":{"at":0,"is_last":true,"page":0,"text":"a"},"topic":ID}}} Alter Cluster kafka-cluster
{"undelete":{"complete":{"ends":9,"restored":ID,"topic":ID}}} Alter Cluster kafka-cluster"##;

#[test]
fn each_call_keeps_its_json_and_its_permission() {
    for line in CALLS.trim().replace("ID", &json!(vec![7; 16]).to_string()).lines() {
        let (text, expected) = line.split_once(' ').unwrap_or((line, ""));
        let call: OperatorCall = serde_json::from_str(text).unwrap();
        assert_eq!(json!(call), text.parse::<serde_json::Value>().unwrap());
        let needed =
            call.permission().map(|(operation, kind, name)| format!("{operation:?} {kind:?} {name}"));
        assert_eq!(needed.unwrap_or_default(), expected, "{text}");
    }
}

#[test]
fn a_partition_has_its_outcomes_beside_its_other_counts_or_not_at_all() {
    for outcomes in ["", r#","accepted":1,"retried":2,"dead":3,"dropped":4,"deleted":5"#] {
        let text = format!(
            r#"{{"topic":"t","partition":0,"unfinished":9,"running":null,"in_backoff":1{outcomes}}}"#
        );
        assert_eq!(
            serde_json::to_string(&serde_json::from_str::<QueuePartition>(&text).unwrap()).unwrap(),
            text
        );
    }
}

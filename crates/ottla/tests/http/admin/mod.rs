//! The JSON API of transactions, users, permissions and quotas, and emptying a topic.

mod empty;
mod security;
mod transactions;

use serde_json::{Value, json};

use super::web::Web;
use crate::serve::process::dir;

/// A broker with the super user admin, as whom the client logs in, and with ann, who may do nothing.
pub fn secured() -> Web {
    let args = "--listen PLAINTEXT://127.0.0.1:0 --listen SASL_PLAINTEXT://127.0.0.1:0 --set admin.password=secret \
                --set super.users=User:ANONYMOUS";
    let mut web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    web.log_in("admin", "secret");
    assert_eq!(api(&web, "POST", "users", json!({"name": "ann", "password": "secret"})).0, 201);
    web
}

/// Gives ann a permission.
pub fn allow(web: &Web, operation: &str, resource_type: &str, name: &str) {
    let rule = json!({"principal": "User:ann", "operation": operation, "resource_type": resource_type, "name": name});
    assert_eq!(api(web, "POST", "permissions", json!({"permissions": [rule]})), (200, json!({})));
}

fn api(web: &Web, method: &str, path: &str, body: Value) -> (u16, Value) {
    web.call(method, &format!("/api/v1/{path}"), &body)
}

fn items(web: &Web, path: &str) -> Value {
    web.get(&format!("/api/v1/{path}"))["items"].take()
}

#[test]
fn each_route_needs_its_permission() {
    let mut web = secured();
    assert_eq!(api(&web, "POST", "topics", json!({"name": "t"})).0, 201);
    let cluster = |operation| (operation, "CLUSTER", "kafka-cluster");
    let none = Value::Null;
    let no_rules = json!({"permissions": []});
    let check = "permissions/check?user=ann&operation=alter&resource_type=cluster";
    for (method, path, body, (operation, resource_type, name), allowed) in [
        ("GET", "users", &none, cluster("DESCRIBE"), 200),
        ("GET", "permissions", &none, cluster("DESCRIBE"), 200),
        ("GET", check, &none, cluster("DESCRIBE"), 200),
        ("GET", "quotas", &none, cluster("DESCRIBE_CONFIGS"), 200),
        ("PATCH", "quotas", &json!({"clients": {"user": "a"}, "quotas": {}}), cluster("ALTER_CONFIGS"), 200),
        ("POST", "users", &json!({"name": "bob", "password": "a"}), cluster("ALTER"), 201),
        ("PATCH", "users/bob", &json!({"password": "b"}), cluster("ALTER"), 200),
        ("DELETE", "users/bob", &none, cluster("ALTER"), 200),
        ("POST", "permissions", &no_rules, cluster("ALTER"), 200),
        ("DELETE", "permissions", &no_rules, cluster("ALTER"), 200),
        ("GET", "transactions/x", &none, ("DESCRIBE", "TRANSACTIONAL_ID", "x"), 404),
        ("POST", "transactions/x/abort", &none, ("WRITE", "TRANSACTIONAL_ID", "x"), 404),
        ("GET", "open-transactions?topic=t", &none, ("READ", "TOPIC", "t"), 200),
        ("DELETE", "open-transactions/t/0/0", &none, cluster("ALTER"), 404),
        ("DELETE", "open-transactions/t/0/0", &none, cluster("CLUSTER_ACTION"), 404),
        ("DELETE", "topics/t/records", &none, ("DELETE", "TOPIC", "t"), 200),
    ] {
        let as_ann = |web: &mut Web| {
            web.log_in("ann", "secret");
            let status = api(web, method, path, body.clone()).0;
            web.log_in("admin", "secret");
            status
        };
        assert_eq!(as_ann(&mut web), 403, "{method} {path}");
        allow(&web, operation, resource_type, name);
        assert_eq!(as_ann(&mut web), allowed, "{method} {path}");
        let all = json!({"permissions": items(&web, "permissions")});
        assert_eq!(api(&web, "DELETE", "permissions", all), (200, json!({"removed": 1})));
    }
}

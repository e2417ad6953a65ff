//! Users, permissions and quotas.

use super::*;
use crate::cli::shell::Shell;

#[test]
fn users_are_added_changed_and_removed() {
    let mut web = secured();
    let both = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
    assert_eq!(
        items(&web, "users"),
        json!([
            {"name": "admin", "mechanisms": both, "super_user": true},
            {"name": "ann", "mechanisms": both, "super_user": false},
        ])
    );
    for (method, path, body, status) in [
        ("POST", "users", json!({"name": "ann", "password": "other"}), 409),
        ("POST", "users", json!({"name": "", "password": "a"}), 400),
        ("POST", "users", json!({"name": "x".repeat(1001), "password": "a"}), 400),
        ("POST", "users", json!({"name": "*", "password": "a"}), 400),
        ("POST", "users", json!({"name": "..", "password": "a"}), 400),
        ("POST", "users", json!({"name": "bob", "password": ""}), 400),
        ("PATCH", "users/bob", json!({"password": "a"}), 404),
        ("DELETE", "users/bob", Value::Null, 404),
        ("PATCH", "users/ann", json!({"password": "new"}), 200),
    ] {
        assert_eq!(api(&web, method, path, body).0, status, "{method} {path}");
    }
    for (password, status) in [("secret", 401), ("new", 200)] {
        web.log_in("ann", password);
        assert_eq!(web.status("/api/v1/broker"), status);
    }
    web.log_in("admin", "secret");
    assert_eq!(api(&web, "DELETE", "users/ann", Value::Null).0, 200);
    assert_eq!(items(&web, "users?search=AN"), json!([]));
}

#[test]
fn a_permission_without_an_effect_is_refused_or_marked() {
    let web = secured();
    let add = |principal: &str, permission: &str, name: &str| {
        let rule = json!({"principal": principal, "permission": permission, "operation": "READ",
                          "resource_type": "TOPIC", "name": name});
        api(&web, "POST", "permissions", json!({"permissions": [rule]}))
    };
    for (principal, permission, name) in [
        ("User:ann", "DENY", "orders, payroll"),
        ("User:ann", "ALLOW", "orders, payroll"),
        ("User:ann", "DENY", "orders*"),
        ("user:ann", "DENY", "orders"),
        ("User:admin", "DENY", "orders"),
    ] {
        assert_eq!(add(principal, permission, name).0, 400, "{principal} {permission} {name}");
    }
    assert_eq!(items(&web, "permissions"), json!([]));
    assert!(add("user:ann", "ALLOW", "orders").1["warnings"][0].to_string().contains("write User:ann"));
    assert!(items(&web, "permissions")[0]["warning"].to_string().contains("write User:ann"));
}

#[test]
fn only_a_user_who_configures_a_queue_can_provide_its_default_topic() {
    let mut web = secured();
    let all = json!({"principal": "User:ann", "operation": "ALL", "resource_type": "TOPIC", "name": "*"});
    assert_eq!(api(&web, "POST", "permissions", json!({"permissions": [all]})).0, 200);
    web.log_in("ann", "secret");
    let label = json!({"errors.deadletterqueue.source.group": "q"});
    assert_eq!(api(&web, "POST", "topics", json!({"name": "dlq.q", "settings": label})).0, 403);
    assert_eq!(api(&web, "POST", "topics", json!({"name": "dlq.q"})).0, 201);
    assert_eq!(api(&web, "PATCH", "topics/dlq.q", json!({"settings": label})).0, 403);
}

#[test]
fn the_check_names_the_deciding_rule() {
    let web = secured();
    let ordered = json!({"name": "secret", "settings": {"order.view": "shop-view"}});
    assert_eq!(api(&web, "POST", "topics", ordered).0, 201);
    let rule = |principal: &str, host: &str, permission: &str, pattern: &str, name: &str| {
        json!({"principal": principal, "host": host, "permission": permission, "operation": "READ",
               "resource_type": "TOPIC", "pattern": pattern, "name": name})
    };
    let shop = rule("User:ann", "*", "ALLOW", "PREFIXED", "shop-");
    let cards = rule("User:*", "*", "DENY", "LITERAL", "shop-cards");
    let from_host = rule("User:ann", "::ffff:127.0.0.9", "DENY", "LITERAL", "*");
    assert_eq!(api(&web, "POST", "permissions", json!({"permissions": [shop, cards, from_host]})).0, 200);
    assert_eq!(items(&web, "permissions"), json!([cards, from_host, shop]));
    assert_eq!(items(&web, "permissions?principal=User:ann&search=SHOP"), json!([shop]));

    let check = |query: &str| web.get(&format!("/api/v1/permissions/check?resource_type=topic&{query}"));
    for (query, expected) in [
        ("user=ann&operation=read&name=shop-a", json!([true, "rule", shop, "shop-a"])),
        ("user=ann&operation=describe&name=shop-cards", json!([true, "rule", shop, "shop-cards"])),
        ("user=ann&operation=read&name=shop-cards", json!([false, "rule", cards, "shop-cards"])),
        ("user=ann&operation=read&name=shop-a&host=127.0.0.9", json!([false, "rule", from_host, "shop-a"])),
        ("user=ann&operation=write&name=shop-a", json!([false, "no_rule", null, "shop-a"])),
        ("user=ann&operation=read&name=shop-view", json!([false, "no_rule", null, "secret"])),
        ("user=ann&operation=create&name=new", json!([false, "no_rule", null, "new"])),
        ("user=admin&operation=read&name=shop-cards", json!([true, "super_user", null, "shop-cards"])),
    ] {
        let it = check(query);
        assert_eq!(json!([it["allowed"], it["reason"], it["rule"], it["name"]]), expected, "{query}");
    }
    allow(&web, "CREATE", "CLUSTER", "kafka-cluster");
    let created = check("user=ann&operation=create&name=new");
    assert_eq!(json!([created["allowed"], created["rule"]["resource_type"]]), json!([true, "CLUSTER"]));

    for (field, wrong) in [("principal", "ann"), ("host", "localhost"), ("name", ""), ("operation", "EAT")] {
        let mut rule = shop.clone();
        rule[field] = wrong.into();
        assert_eq!(api(&web, "POST", "permissions", json!({"permissions": [rule]})).0, 400, "{field}");
    }
}

#[test]
fn the_check_knows_the_settings_that_allow_without_a_rule() {
    let check = "/api/v1/permissions/check?user=ann&operation=read&resource_type=group&name=g";
    let open = Web::start(&[]);
    assert_eq!(open.get(check), json!({"allowed": true, "reason": "unchecked"}));
    assert_eq!(open.status("/api/v1/permissions"), 409);
    let lenient = Web::start(&[
        "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=allow.everyone.if.no.acl.found=true",
    ]);
    let answer = lenient.get(check);
    assert_eq!(json!([answer["allowed"], answer["reason"]]), json!([true, "unnamed"]));
}

#[test]
fn quotas_are_those_of_the_command_line() {
    let web = Web::start(&[]);
    let set = |clients: Value, quotas: Value| {
        api(&web, "PATCH", "quotas", json!({"clients": clients, "quotas": quotas})).0
    };
    let ann = json!({"user": "ann", "default_client_id": true});
    assert_eq!(set(ann.clone(), json!({"producer_byte_rate": 1024, "request_percentage": 2.5})), 200);
    assert_eq!(set(json!({"ip": "::ffff:127.0.0.9"}), json!({"connection_creation_rate": 5})), 200);
    assert_eq!(set(ann.clone(), json!({"producer_byte_rate": null})), 200);
    for (clients, quotas) in [
        (json!({}), json!({"producer_byte_rate": 1})),
        (json!({"user": ""}), json!({"producer_byte_rate": 1})),
        (json!({"user": "a", "default_user": true}), json!({"producer_byte_rate": 1})),
        (json!({"user": "a"}), json!({"consumer_byte_rate": 1, "producer_byte_rate": 0})),
        (json!({"user": "a"}), json!({"connection_creation_rate": 1})),
        (json!({"user": "a", "default_ip": true}), json!({"connection_creation_rate": 1})),
        (json!({"ip": "localhost"}), json!({"connection_creation_rate": 1})),
    ] {
        assert_eq!(set(clients.clone(), quotas), 400, "{clients}");
    }
    assert_eq!(
        items(&web, "quotas"),
        json!([
            {"clients": {"ip": "127.0.0.9"}, "quota": "connection_creation_rate", "value": 5.0},
            {"clients": ann, "quota": "request_percentage", "value": 2.5},
        ])
    );
    Shell::new(web.broker.addresses[0])
        .check("ottla quota list --user ann -o plain", "ann\t<default>\t-\trequest_percentage\t2.5\n");
}

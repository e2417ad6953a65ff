//! Tests `ottla mqtt`, the same calls over HTTP, and the log lines about MQTT clients.

use std::io::{BufRead, BufReader};

use serde_json::{Value, json};

use super::{
    client::{Client, Got, Hello, Message},
    mqtt::address,
    process::dir,
};
use crate::{cli::shell::Shell, http::web::Web};

#[test]
fn the_commands_show_and_disconnect_devices_and_the_log_names_them() {
    let web = Web::start(&["--mqtt", "127.0.0.1:0"]);
    let shell = Shell::new(web.broker.addresses[0]);
    let mqtt = address(&web.broker);
    assert_eq!(web.broker.line("warning"), None);
    let mut lamp = Client::connect(mqtt, &Hello::persistent("lamp/7"));
    lamp.subscribe("lamps/7/#", 1);
    lamp.disconnect();
    let [_, mut plug] =
        [(); 2].map(|()| Client::connect(mqtt, &Hello { version: 4, ..Hello::new("twin-plug") }));
    plug.publish(&Message::retained("lamps/7/set", "on\x1b", 1));
    shell.check(
        "ottla mqtt sessions -o plain",
        "lamp/7\tANONYMOUS\tno\t[..]\t-\t-\t1\t1\t[..]\ntwin-plug\tANONYMOUS\tyes\t[..]\t127.0.0.1:[..]\t3.1.1\t0\t0\t-\n",
    );
    shell.check("ottla mqtt sessions lamp/7 | tail -2", "FILTER     QOS\nlamps/7/#    1\n");
    shell.check(
        "ottla mqtt retained 'lamps/+/set' -o json",
        "[{\"topic\":\"lamps/7/set\",\"qos\":1,\"bytes\":3,\"expires\":null,\"encoding\":\"text\",\"payload\":\"on\\u001b\",\"published\":1[..]}]\n",
    );
    assert_eq!(web.get("/api/v1/mqtt/sessions?connected=true")["items"][0]["client_id"], "twin-plug");
    assert_eq!(web.get("/api/v1/mqtt/sessions/ANONYMOUS/lamp%2F7")["items"][0]["filter"], "lamps/7/#");
    assert_eq!(web.get("/api/v1/mqtt/retained?filter=lamps/%23")["items"][0]["payload"], "on\x1b");
    assert_eq!(
        ["retained?filter=a%23", "sessions?limit=0", "sessions/a/b"]
            .map(|it| web.status(&format!("/api/v1/mqtt/{it}"))),
        [400, 400, 404]
    );

    shell.check(
        "ottla mqtt retained --delete --yes",
        "ottla: --delete needs one topic, without + or #\n[exit 2]\n",
    );
    let delete = "ottla mqtt retained lamps/7/set --delete --yes";
    shell.check(delete, "Deleted the retained message of lamps/7/set.\n");
    shell.check(delete, "ottla: the topic lamps/7/set has no retained message\n[exit 8]\n");

    shell.check("ottla mqtt kick twin-plug", "Disconnected twin-plug.\n");
    assert_eq!(plug.receive(), Got::Closed);
    shell.check("ottla mqtt kick lamp/7", "ottla: \"lamp/7\" is not connected\n[exit 8]\n");
    shell.check("ottla mqtt kick lamp/7 --delete --yes", "Deleted the session of lamp/7.\n");
    shell.check("ottla mqtt sessions lamp/7", "ottla: there is no session with the client id lamp/7\n  `ottla mqtt sessions` lists the sessions.\n[exit 8]\n");

    let mut gateway = Client::connect(mqtt, &Hello::new("big-gateway"));
    gateway.send_message(&Message::new("a", vec![0; 3 << 20], 0));
    while gateway.try_receive().is_ok_and(|got| got != Got::Closed) {}
    drop(gateway);
    web.broker.stop(rustix::process::Signal::TERM);
    let log = std::fs::read_to_string(web.dir.path().join("log")).unwrap();
    for (client, what) in
        [("twin-plug", "has replaced its connection"), ("big-gateway", "mqtt.max.packet.bytes")]
    {
        assert!(log.lines().any(|line| line.contains(client) && line.contains(what)), "{log}");
    }
}

#[test]
fn the_calls_need_permissions_and_can_end_a_users_connections_in_every_protocol() {
    let args = "--listen PLAINTEXT://127.0.0.1:0 --mqtt SASL_PLAINTEXT://127.0.0.1:0 --set admin.password=secret \
                --set super.users=User:ANONYMOUS";
    let mut web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    let shell = Shell::new(web.broker.addresses[0]);
    shell.check(
        "echo secret | ottla user add ann && ottla topic create t >/dev/null && ottla acl add --user ann --operation read --topic t >/dev/null",
        "Added ann.\n",
    );
    web.log_in("ann", "secret");
    assert_eq!(["sessions", "retained"].map(|list| web.status(&format!("/api/v1/mqtt/{list}"))), [403; 2]);
    assert_eq!(web.call("DELETE", "/api/v1/users/admin/connections", &Value::Null).0, 403);
    assert_eq!(web.call("DELETE", "/api/v1/mqtt/retained", &json!({"topic": "a"})).0, 403);
    for (command, expected) in [
        ("user disconnect ann", "Disconnected ann. Closed connections: 2.\n"),
        ("user remove ann --yes", "Removed ann.\n"),
    ] {
        let mut device = Client::connect(
            address(&web.broker),
            &Hello { login: Some(("ann", "secret")), ..Hello::new("d") },
        );
        let following = web.request("GET", "/api/v1/topics/t/records?follow=true", &[], &[]);
        assert_eq!(following.status(), 200);
        shell.check(&format!("ottla {command}"), expected);
        assert_eq!(device.receive(), Got::Disconnect(0x87));
        BufReader::new(following.into_body().into_reader()).lines().for_each(|line| drop(line.unwrap()));
    }
    let without = Web::start(&[]);
    let off = json!({ "error": "this broker does not serve MQTT; start it with --mqtt" });
    assert_eq!(without.call("GET", "/api/v1/mqtt/sessions", &Value::Null), (404, off));
}

#[test]
fn a_locked_user_loses_its_connections_and_all_permissions_until_it_is_unlocked() {
    let args = "--listen PLAINTEXT://127.0.0.1:0 --mqtt SASL_PLAINTEXT://127.0.0.1:0 --set super.users=User:ANONYMOUS";
    let web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    let shell = Shell::new(web.broker.addresses[0]);
    shell.check(
        "echo secret | ottla user add ann && ottla acl add --user '*' --operation write --topic mqtt >/dev/null",
        "Added ann.\n",
    );
    let hello = Hello { login: Some(("ann", "secret")), ..Hello::new("d") };
    let connect = || Client::connect(address(&web.broker), &hello);
    let message = Message::new("a", "", 1);
    let mut device = connect();
    assert_eq!(device.try_publish(&message), 0);
    shell.check("ottla user lock ann --yes", "Locked out ann.\n");
    assert_eq!(device.receive(), Got::Disconnect(0x87));
    assert_eq!(connect().try_publish(&message), 0x87);
    shell.check("ottla user unlock ann", "Unlocked ann.\n");
    assert_eq!(connect().try_publish(&message), 0);
    shell.check(
        "ottla user lock CN=device,O=shop --yes",
        "warning: no password, permission or connection had the name CN=device,O=shop, [..]\nLocked out CN=device,O=shop.\n",
    );
    shell.check("ottla user lock ANONYMOUS --yes 2>&1 | grep -c 'is a super user' || true", "1\n");
}

#[test]
fn the_end_of_a_lock_keeps_the_earlier_denies() {
    let args = "--listen PLAINTEXT://127.0.0.1:0 --mqtt SASL_PLAINTEXT://127.0.0.1:0 --set super.users=User:ANONYMOUS";
    let web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    Shell::new(web.broker.addresses[0]).check(
        "deny() { ottla acl add --user ann --deny \"$@\" >out 2>&1 || cat out; }
        deny --operation read --topic payroll; deny --operation all --transactional-id '*'
        ottla user unlock ann 2>&1 | head -1
        for command in 'lock --yes' 'lock --yes' unlock; do ottla user $command ann; done
        ottla acl list -o plain 2>err | grep -Eo 'payroll|all|write|describe|two-phase-commit' | sort | xargs",
        "ottla: ann is not locked\nLocked out ann.\nLocked out ann.\nann keeps 4 other Deny ACLs. [..]\nUnlocked ann.\ndescribe payroll two-phase-commit write",
    );
}

#[test]
fn locking_one_user_never_locks_out_the_others() {
    let args = "--listen PLAINTEXT://127.0.0.1:0 --mqtt SASL_PLAINTEXT://127.0.0.1:0 --set allow.everyone.if.no.acl.found=true";
    let web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    let shell = Shell::new(web.broker.addresses[0]);
    shell.check("ottla user lock ann --yes 2>&1 | grep -c 'the other users too' || true", "1\n");
}

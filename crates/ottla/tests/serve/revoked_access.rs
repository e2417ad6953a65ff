//! Removed users stay removed and leave no rights behind, and a new password ends the logins with the old one.

use std::fs;

use ottla_client::{
    Kafka,
    admin::{ScramMechanism, UserChange},
    block_on,
};
use ottla_engine::{credentials, user_row};
use ottla_storage::{SecurityRows, SeededRandom};
use ottla_storage_tools::IdleState;
use ottla_testing_internal::Signal;
use serde_json::{Value, json};
use tokio::runtime::Builder;

use super::{
    client::{Client, Got, Hello, Message},
    mqtt::address,
    process::dir,
};
use crate::{cli::shell::Shell, http::web::Web};

const ARGS: [&str; 4] = [
    "--listen=PLAINTEXT://127.0.0.1:0",
    "--mqtt=SASL_PLAINTEXT://127.0.0.1:0",
    "--set=admin.password=secret",
    "--set=super.users=User:ANONYMOUS",
];

fn start() -> Web {
    let mut web = Web::start_in(dir(), &ARGS);
    web.log_in("admin", "secret");
    web
}

/// `script` runs while the broker is stopped, and finds its data in `$DATA`.
fn restart(web: Web, script: &str) -> Web {
    web.broker.stop(Signal::TERM);
    let data = web.dir.path().join("ottla-data");
    Shell::new("").check(&format!("DATA={}; (:; {script}) >log 2>&1 || cat log", data.display()), "");
    Web { headers: web.headers, ..Web::start_in(web.dir, &ARGS) }
}

fn run(web: &Web, script: &str) {
    Shell::new(web.broker.addresses[0]).check(&format!("(set -e; {script}) >log 2>&1 || cat log"), "");
}

fn hello(user: &'static str, password: &'static str, id: &str) -> Hello {
    Hello { login: Some((user, password)), ..Hello::persistent(id) }
}

fn permissions(web: &Web) -> Vec<String> {
    let items = web.get("/api/v1/permissions")["items"].take();
    let line =
        |it: &Value| ["principal", "permission", "name"].map(|name| it[name].as_str().unwrap()).join(" ");
    let mut lines = Vec::from_iter(items.as_array().unwrap().iter().map(line));
    lines.sort();
    lines
}

#[test]
fn a_removed_admin_returns_only_if_the_operator_adds_it() {
    let mut web = start();
    run(&web, "ottla user remove admin --yes");
    web = restart(web, "");
    assert_eq!(web.status("/api/v1/users"), 401);
    web = restart(web, "echo secret | ottla user add admin --data $DATA");
    assert_eq!(web.status("/api/v1/users"), 200);

    // No broker has seen this admin.
    let dir = dir();
    let shell = Shell::new("");
    let data = format!("--data {}/ottla-data 2>/dev/null", dir.path().display());
    shell.check(
        &format!("echo old | ottla user add admin {data}; ottla user remove admin {data}"),
        "Added admin.\nRemoved admin.",
    );
    web = Web { headers: web.headers, ..Web::start_in(dir, &ARGS) };
    assert_eq!(web.status("/api/v1/users"), 401);
}

#[test]
fn the_last_super_user_cannot_be_removed() {
    let args = [&ARGS[..3], &["--set=super.users=User:boss"]].concat();
    let mut web = Web::start_in(dir(), &args);
    web.log_in("admin", "secret");
    let remove = |web: &Web, user: &str| web.call("DELETE", &format!("/api/v1/users/{user}"), &Value::Null);
    let (status, body) = remove(&web, "admin");
    assert!(status == 400 && body.to_string().contains("the last super user"), "{body}");

    assert_eq!(web.call("POST", "/api/v1/users", &json!({"name": "boss", "password": "b"})).0, 201);
    assert_eq!(remove(&web, "admin").0, 200);
    web.log_in("boss", "b");
    assert_eq!(remove(&web, "boss").0, 400);
}

#[test]
fn a_new_user_gets_neither_the_allows_nor_the_messages_of_a_removed_one() {
    let mut web = start();
    run(&web, "ottla acl add --user '*' --operation read,write --topic mqtt; echo old | ottla user add sam2");
    run(&web, "ottla acl add --user sam --deny --operation read --topic cards");
    for way in ["command", "http", "stopped"] {
        run(&web, "echo old | ottla user add sam --topic salaries");
        let mqtt = address(&web.broker);
        // These sessions need more than one read of the index.
        for (user, id) in (0..120).map(|id| ("sam", id)).chain([("sam2", 0)]) {
            let mut device =
                Client::connect(mqtt, &Hello { clean: true, ..hello(user, "old", &id.to_string()) });
            device.subscribe("pay", 1);
            device.disconnect();
        }
        Client::connect(mqtt, &hello("admin", "secret", "a")).publish(&Message::new("pay", way, 1));
        match way {
            "command" => run(&web, "ottla user remove sam --yes; echo new | ottla user add sam"),
            "http" => {
                assert_eq!(web.call("DELETE", "/api/v1/users/sam", &Value::Null), (200, json!({})));
                run(&web, "echo new | ottla user add sam");
            }
            _ => {
                web = restart(
                    web,
                    "ottla user remove sam --data $DATA; echo new | ottla user add sam --data $DATA",
                )
            }
        }
        assert_eq!(
            permissions(&web),
            ["User:* ALLOW mqtt", "User:* ALLOW mqtt", "User:sam DENY cards"],
            "{way}"
        );
        let mqtt = address(&web.broker);
        assert!(!Client::resume(mqtt, &hello("sam", "new", "99")).1, "{way}");
        assert_eq!(web.get("/api/v1/mqtt/sessions?user=sam")["items"].as_array().unwrap().len(), 1, "{way}");
        Client::resume(mqtt, &hello("sam2", "old", "0")).0.expect(&[way]);
    }
    // A later start takes nothing from the new user.
    run(&web, "ottla acl add --user sam --operation read --topic menu");
    web = restart(web, "");
    assert!(permissions(&web).contains(&"User:sam ALLOW menu".into()));
    assert!(Client::resume(address(&web.broker), &hello("sam", "new", "99")).1);
}

#[test]
fn a_removal_opens_no_topic_and_takes_nothing_from_other_users() {
    // Release 0.6.0 accepted a user with the name `*`.
    let dir = dir();
    let data = dir.path().join("ottla-data");
    fs::create_dir(&data).unwrap();
    Builder::new_current_thread().build().unwrap().block_on(async {
        let rows = credentials("old", &SeededRandom::new(1)).map(|it| user_row("*", &it));
        let state = IdleState::open_or_create(&data).unwrap();
        state.set_users(&SecurityRows::default(), rows.into()).await.unwrap();
    });
    let mut web = Web::start_in(dir, &[&ARGS[..], &["--set=allow.everyone.if.no.acl.found=true"]].concat());
    web.log_in("admin", "secret");
    run(
        &web,
        "for user in sam '*'; do echo old | ottla user add \"$user\"; done
        ottla acl add --user sam --operation read --topic salaries --topic menu
        ottla acl add --user '*' --operation read --topic menu
        ottla user remove sam --yes; ottla user remove '*' --yes",
    );
    assert_eq!(permissions(&web), ["User:* ALLOW menu", "User:nobody DENY salaries"]);

    run(&web, "echo new | ottla user add sam --topic salaries; ottla topic create salaries");
    web.log_in("sam", "new");
    assert_eq!(web.status("/api/v1/topics/salaries"), 200);
}

#[test]
fn an_unchanged_password_disconnects_nobody() {
    let web = Web::start_in(dir(), &["--listen=SASL_PLAINTEXT://127.0.0.1:0", ARGS[1], ARGS[2]]);
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=admin -X sasl.password=secret";
    let add = |password: &str, expected: &str| {
        let script = format!("echo {password} | ottla user add sam --topic mqtt:pay {login} 2>log");
        Shell::new(web.broker.addresses[0]).check(&script, expected);
    };
    add("old", "Added sam.");
    let mut device = Client::connect(address(&web.broker), &hello("sam", "old", "a"));
    add("old", "Kept the password and the connections of sam.");
    device.subscribe("pay", 1);
    add("new", "Changed the password of sam.");
    assert_eq!(device.receive(), Got::Disconnect(0x87));
}

#[test]
fn the_command_keeps_the_last_super_user() {
    let broker = Web::start_in(dir(), &["--listen=SASL_PLAINTEXT://127.0.0.1:0", ARGS[2]]);
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=admin -X sasl.password=secret";
    Shell::new(broker.broker.addresses[0]).check(
        &format!(
            "ottla user remove admin --yes {login} 2>&1; echo $?; ottla user list -o plain {login} | cut -f1"
        ),
        "ottla: \"admin\" is the last super user[..]\n1\nadmin",
    );
}

#[test]
fn a_removal_takes_the_allows_of_a_user_without_passwords() {
    let mut web = start();
    let allow = "ottla acl add --user sam --operation read --topic salaries";
    run(&web, &format!("{allow}; ottla user remove sam --yes"));
    assert_eq!(permissions(&web), [""; 0]);
    run(&web, allow);
    web = restart(web, "ottla user remove sam --data $DATA");
    assert_eq!(permissions(&web), [""; 0]);
    assert_eq!(web.call("DELETE", "/api/v1/users/sam", &Value::Null).0, 404);
}

#[test]
fn a_new_user_takes_the_allows_of_a_token_only_after_a_confirmation() {
    let dir = dir();
    let keys = dir.path().join("keys");
    let key = json!({"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"});
    fs::write(&keys, json!({"keys": [key]}).to_string()).unwrap();
    let address = format!("--set=sasl.oauthbearer.jwks.endpoint.url=file://{}", keys.display());
    let tokens =
        ["--listen=SASL_PLAINTEXT://127.0.0.1:0", "--set=sasl.enabled.mechanisms=OAUTHBEARER", &address];
    let mut web = Web::start_in(dir, &[&ARGS[..], &tokens].concat());
    web.log_in("admin", "secret");
    run(&web, "ottla acl add --user sam --operation read --topic salaries; echo a | ottla user add ann");
    assert_eq!(web.call("POST", "/api/v1/users", &json!({"name": "sam", "password": "a"})).0, 409);
    Shell::new(web.broker.addresses[0]).check(
        r#"printf '[users.sam]\npassword.file = "p"' > f; echo a > p; ottla apply f >log 2>&1; echo $?
        ottla user add sam <p 2>log; echo $?; ottla user add sam --yes <p"#,
        "6\n6\nAdded sam.",
    );
    run(&web, "ottla acl add --user tom --operation read --topic salaries");
    let add = "echo a | ottla user add tom --data $DATA";
    restart(web, &format!("{{ {add} || [ $? = 6 ]; }} 2>&1 | grep 'Confirm with --yes' && {add} --yes"));
}

#[test]
fn kafkas_request_refuses_the_name_that_stands_for_all_users() {
    let web = start();
    let admin = Kafka::builder([web.broker.addresses[0].to_string()]).build().unwrap().admin();
    let changes =
        ["*", "good"].map(|it| UserChange::set_password(it, ScramMechanism::Sha512, "a", 4096).unwrap());
    let results = block_on(admin.alter_users(changes)).unwrap();
    assert_eq!(Vec::from_iter(results.iter().map(|it| it.1.is_ok())), [false, true], "{results:?}");
}

#[test]
fn a_new_password_closes_the_connections_unless_it_is_a_rotation() {
    let web = start();
    let apply =
        r#"printf '[users.sam]\npassword.file = "p"' > f; echo new > p; ottla apply f --set-passwords"#;
    for rotate in [false, true] {
        let flag = if rotate { "--rotate" } else { "" };
        for command in [Some("echo new | ottla user add sam"), Some(apply), None] {
            run(&web, "echo old | ottla user add sam");
            let mut device = Client::connect(address(&web.broker), &hello("sam", "old", "d"));
            match command {
                Some(command) => run(&web, &format!("{command} {flag}")),
                None => {
                    let body = if rotate {
                        json!({"password": "new", "rotate": true})
                    } else {
                        json!({"password": "new"})
                    };
                    assert_eq!(web.call("PATCH", "/api/v1/users/sam", &body), (200, json!({})));
                }
            }
            if rotate {
                device.ping();
            } else {
                assert_eq!(device.receive(), Got::Disconnect(0x87), "{command:?}");
            }
        }
    }
    assert_eq!(web.call("PATCH", "/api/v1/users/admin", &json!({"password": "new"})).0, 200);
}

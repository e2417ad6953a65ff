//! The schema registry of a running broker: its ports, permissions and durability. `ottla-registry` tests the rules.

use std::{
    collections::HashMap,
    net::TcpListener,
    process::Stdio,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use ottla_testing_internal::{
    eventually,
    mqtt::client::{Client, Got, Hello, Message},
};
use rustix::process::Signal;
use serde_json::{Value, json};
use ureq::Agent;

use super::{
    admin::{allow, secured},
    web::Web,
};
use crate::serve::process::{command, dir};

/// The body that registers a schema of its own for each name.
pub fn schema_named(name: &str) -> Value {
    json!({ "schema": format!(r#"{{"type":"fixed","name":"{name}","size":1}}"#) })
}

/// Registers schemas through all URLs at once, with a kill in between. Returns the name of each confirmed id.
pub fn register_across_kill(urls: &[String], kill: impl FnOnce()) -> HashMap<u64, String> {
    const EACH: usize = 60;
    let agent: Agent = Agent::config_builder().proxy(None).build().into();
    let count = AtomicUsize::new(0);
    let register = |client: usize, number: usize| {
        // All clients register every other schema.
        let name = format!("s{}_{number}", number % 2 * client);
        let request = agent.post(format!("{}/subjects/{name}/versions", urls[client]));
        let answer: Value = serde_json::from_reader(
            request.send(schema_named(&name).to_string()).ok()?.body_mut().as_reader(),
        )
        .ok()?;
        count.fetch_add(1, Ordering::Relaxed);
        Some((answer["id"].as_u64().unwrap(), name))
    };
    let confirmed = thread::scope(|scope| {
        let start = |client| {
            scope.spawn(move || Vec::from_iter((0..EACH).map_while(|number| register(client, number))))
        };
        let clients = Vec::from_iter((0..urls.len()).map(start));
        assert!(eventually(|| count.load(Ordering::Relaxed) >= EACH));
        kill();
        Vec::from_iter(clients.into_iter().flat_map(|it| it.join().unwrap()))
    });
    let mut names = HashMap::new();
    let mut ids = HashMap::new();
    for (id, name) in confirmed {
        assert_eq!(*ids.entry(name.clone()).or_insert(id), id, "{name} has two ids");
        assert_eq!(*names.entry(id).or_insert(name.clone()), name, "two schemas have the id {id}");
    }
    names
}

pub fn assert_has_all(url: &str, names: &HashMap<u64, String>) {
    let agent: Agent = Agent::config_builder().proxy(None).build().into();
    for (id, name) in names {
        let text = agent
            .get(format!("{url}/schemas/ids/{id}/schema"))
            .call()
            .unwrap()
            .body_mut()
            .read_to_string()
            .unwrap();
        assert_eq!(text, schema_named(name)["schema"]);
    }
}

#[test]
fn a_kill_loses_no_confirmed_schema() {
    let web = Web::start(&[]);
    let names =
        register_across_kill(&vec![format!("{}/registry", web.url); 3], || web.broker.signal(Signal::KILL));
    drop(web.broker);
    let web = Web::start_in(web.dir, &["--listen", "127.0.0.1:0"]);
    assert_has_all(&format!("{}/registry", web.url), &names);
    let (_, next) = web.call("POST", "/registry/subjects/next/versions", &schema_named("next"));
    assert!(next["id"].as_u64() > names.into_keys().max());
}

#[test]
fn its_own_port_serves_only_the_registry_and_must_be_free() {
    let mut web = Web::start(&["--registry", "127.0.0.1:0"]);
    assert_eq!(
        web.call("POST", "/registry/subjects/a/versions?normalize=False", &schema_named("a")).1["id"],
        1
    );
    assert_eq!(["/subjects", "/registryx", "/registry"].map(|path| web.status(path)), [404, 404, 200]);
    web.url = web.broker.line("registry").unwrap().into();
    assert_eq!((web.get("/"), web.get("/subjects")), (json!({}), json!(["a"])));
    assert_eq!(
        ["/readyz", "/metrics", "/api/v1/topics", "/main.js"].map(|path| web.status(path)),
        [200, 404, 404, 404]
    );
    assert_eq!(web.request("GET", "/subjects", &[("host", "other.test")], &[]).status(), 421);

    let dir = dir();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let args = ["--listen", "127.0.0.1:0", "--registry", &taken.local_addr().unwrap().to_string()];
    let refused = command(dir.path(), &args).stderr(Stdio::piped()).output().unwrap();
    let why = String::from_utf8_lossy(&refused.stderr);
    assert!(
        refused.status.code() == Some(3) && why.contains("cannot listen for the schema registry"),
        "{why}"
    );
}

#[test]
fn a_subject_has_the_permissions_of_its_topic() {
    let mut web = secured();
    for name in ["a", "secret"] {
        assert_eq!(
            web.call("POST", &format!("/registry/subjects/{name}-value/versions"), &schema_named(name)).0,
            200
        );
    }
    let none = Value::Null;
    let level = json!({"compatibility": "NONE"});
    for (method, path, body, (operation, kind, name)) in [
        ("GET", "schemas/ids/1", &none, ("DESCRIBE", "TOPIC", "a")),
        ("POST", "subjects/a-key/versions", &schema_named("key"), ("WRITE", "TOPIC", "a")),
        ("POST", "subjects/shop.Order/versions", &schema_named("b"), ("WRITE", "TOPIC", "shop.Order")),
        ("DELETE", "subjects/a-key", &none, ("DELETE", "TOPIC", "a")),
        ("PUT", "config/a-value", &level, ("ALTER_CONFIGS", "TOPIC", "a")),
        ("PUT", "mode/a-key", &json!({"mode": "IMPORT"}), ("ALTER_CONFIGS", "CLUSTER", "kafka-cluster")),
    ] {
        let path = format!("/registry/{path}");
        web.log_in("ann", "secret");
        assert_eq!(web.call(method, &path, body).1["error_code"], 40301, "{method} {path}");
        web.log_in("admin", "secret");
        allow(&web, operation, kind, name);
        web.log_in("ann", "secret");
        assert_eq!(web.call(method, &path, body).0, 200, "{method} {path}");
    }
    assert_eq!(web.get("/registry/subjects"), json!(["a-value", "shop.Order"]));
    assert_eq!(web.get("/registry/schemas").as_array().unwrap().len(), 2);
    // Neither an alias nor a reference reveals another subject.
    assert_eq!(web.call("PUT", "/registry/config/a-key", &json!({"alias": "secret-value"})).0, 200);
    let referring = json!({"schema": "\"secret\"", "references": [{"name": "secret", "subject": "secret-value", "version": 1}]});
    assert_eq!(web.call("POST", "/registry/subjects/a-value/versions", &referring).0, 403);
    for path in [
        "subjects/a-key/versions/1",
        "schemas/ids/2",
        "subjects/secret-value/versions",
        "subjects/missing/versions",
    ] {
        assert_eq!(web.status(&format!("/registry/{path}")), 403, "{path}");
    }
    web.headers.clear();
    assert_eq!(web.call("GET", "/registry/subjects", &none).1["error_code"], 401);
}

#[test]
fn a_finding_names_the_device_that_cannot_learn_of_its_invalid_message() {
    let web = Web::start(&["--mqtt", "127.0.0.1:0"]);
    let settings = json!({"settings": {"confluent.value.schema.validation": "true"}});
    assert_eq!(web.call("PATCH", "/api/v1/topics/mqtt", &settings).0, 200);
    let address = web.broker.line("mqtt").unwrap().split(' ').next().unwrap().parse().unwrap();
    let mut device = Client::connect(address, &Hello { version: 4, ..Hello::new("pump-7") });
    device.publish(&Message::new("a", "plain", 1));
    let findings = web.get("/api/v1/findings").to_string();
    assert!(
        ["refused_messages", "pump-7", "no schema id"].iter().all(|it| findings.contains(it)),
        "{findings}"
    );
    assert_eq!(web.call("PATCH", "/api/v1/topics/__mqtt_refused", &settings).0, 200);
    device.send_message(&Message::new("a", "plain", 1));
    assert_eq!(device.receive(), Got::Closed);
    let findings = web.get("/api/v1/findings").to_string();
    assert!(["stuck_device", "pump-7", "no schema id"].iter().all(|it| findings.contains(it)), "{findings}");
}

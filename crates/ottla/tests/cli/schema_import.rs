//! `ottla schema import`, from a topic and from a URL.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    thread,
};

use ottla_testing_internal::TestBroker;
use serde_json::{Value, json};

use super::shell::Shell;

const IMPORT: &str = "ottla schema import --topic";
const LIST: &str = "ottla schema list --deleted -o plain";
const MODE: &str = "ottla schema config -o plain | cut -f3";
const SIZE: &str = r#"{ "type": "enum",  "name": "Size", "symbols": ["S"] }"#;

fn start() -> (TestBroker, Shell) {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    shell.check("ottla topic create _schemas -p 1 >/dev/null 2>&1", "");
    (broker, shell)
}

fn record(kind: &str, subject: Option<&str>, value: Value) -> Value {
    json!({"key": {"keytype": kind, "subject": subject, "version": value["version"], "magic": 1}, "value": value})
}

fn version(subject: &str, number: i32, id: i32, text: &str) -> Value {
    record(
        "SCHEMA",
        Some(subject),
        json!({"subject": subject, "version": number, "id": id, "schema": text, "deleted": false}),
    )
}

fn with(mut record: Value, part: &str, field: &str, value: Value) -> Value {
    record[part][field] = value;
    record
}

fn tombstone(subject: &str) -> Value {
    with(record("SCHEMA", Some(subject), Value::Null), "key", "version", json!(1))
}

fn append(shell: &Shell, records: &[Value]) {
    fs::write(shell.dir.path().join("log"), String::from_iter(records.iter().map(|it| format!("{it}\n"))))
        .unwrap();
    shell.check("ottla produce _schemas -q --json log", "");
}

#[test]
fn a_topic_of_another_cluster_is_replayed_and_caught_up_with() {
    let (old, source) = start();
    let (_new, shell) = start();
    let import = format!("{IMPORT} --from {}", old.address());
    let references = json!([{"name": "Size", "subject": "size", "version": 3}]);
    append(
        &source,
        &[
            record("NOOP", None, Value::Null),
            with(version("a", 1, 5, r#"["null","Size"]"#), "value", "references", references),
            version("size", 3, 9, SIZE),
            version("gone", 1, 40, r#""int""#),
            tombstone("gone"),
            version("cleared", 1, 10, r#""float""#),
            record("DELETE_SUBJECT", Some("cleared"), json!({"version": 1})),
            record("CLEAR_SUBJECT", Some("cleared"), json!({})),
            with(version("winner", 1, 11, r#""long""#), "key", "seq", json!(8)),
            with(version("loser", 1, 11, r#""bytes""#), "key", "seq", json!(8)),
            record("CONFIG", None, json!({"compatibilityLevel": "FULL"})),
            record("CONFIG", Some("a"), json!({"subject": "a", "compatibilityLevel": "NONE"})),
            record("MODE", Some("a"), json!({"mode": "READONLY"})),
            record("MODE", None, json!({"mode": "IMPORT"})),
        ],
    );
    shell.check(&format!("{import} --dry-run; {LIST}"), "Would import 3 subjects[..]");
    shell.check(&import, "Imported 3 subjects, 2 levels and 1 mode. Versions: 3 new, [..] above 40.");
    shell.check(
        LIST,
        "a\tAVRO\t1\t1\t5\tNONE\tno\nsize\tAVRO\t1\t3\t9\tFULL\tno\nwinner\tAVRO\t1\t1\t11\tFULL\tno",
    );
    shell.check("ottla schema show --id 9 -o plain", SIZE);

    append(
        &source,
        &[version("a", 2, 12, r#""null""#), record("DELETE_SUBJECT", Some("a"), json!({"version": 1}))],
    );
    shell.check(&import, "[..] 1 new, 1 soft-deleted or restored, 2 unchanged.[..]");
    shell.check("ottla schema config a -o plain", "a\tNONE\tREADONLY");
    shell.check(r#"ottla schema add b - <<<'"double"'"#, "Added version 1 of b: AVRO, id 41.");
    shell.check(&import, "ottla: nothing was changed\n[..] 1 version that the source lacks[..]\n[exit 6]");
}

#[test]
fn conflicts_change_nothing_and_a_failure_ends_the_mode() {
    let (_broker, shell) = start();
    shell.check(r#"ottla schema add own - <<<'"int"'"#, "[..] id 1.");
    append(
        &shell,
        &[version("a", 1, 2, SIZE), version("b", 1, 1, r#""long""#), version(":.eu:c", 1, 7, SIZE)],
    );
    shell.check(IMPORT, "[..] 1 subject in other contexts, such as :.eu:c\n[..]\n[exit 1]");
    shell.check(
        &format!("{IMPORT} --skip-contexts; {LIST}"),
        "Leaving out [..]\nVersion 1 of b has the id 1, which here is another schema: version 1 of own.\n[..] 1 conflict\n[..]\nown\t[..]",
    );
    append(
        &shell,
        &[tombstone("b"), tombstone(":.eu:c"), record("CONFIG", None, json!({"compatibilityLevel": "ODD"}))],
    );
    shell.check(&format!("{IMPORT} -y"), "ottla: /config: [..]\n  The import is incomplete.[..]\n[exit 1]");
    shell.check(MODE, "READWRITE");
}

/// A registry that cuts its list of subjects after one, marks no deleted version, and has no modes.
fn answer(target: &str) -> Option<Value> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    Some(match path {
        "/subjects" if query.contains("offset=0") => json!(["a"]),
        "/subjects" => json!(["b/c"]),
        "/subjects/a/versions" => json!([4]),
        "/subjects/b%2Fc/versions" if query.contains("deleted=true") => json!([1]),
        "/subjects/a/versions/4" => {
            json!({"subject": "a", "version": 4, "id": 7, "schema": SIZE, "references": null})
        }
        "/subjects/b%2Fc/versions/1" => {
            json!({"subject": "b/c", "version": 1, "id": 8, "schemaType": "JSON", "schema": "{}"})
        }
        "/config/a" => json!({"compatibilityLevel": "FULL"}),
        "/schemas/ids/8" => json!({"maxId": 20}),
        _ => return None,
    })
}

#[test]
fn a_registry_is_read_with_its_password() {
    let (_broker, shell) = start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let import = format!("ottla schema import http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = Vec::from_iter(
                BufReader::new(&stream).lines().map(Result::unwrap).take_while(|it| !it.is_empty()),
            );
            let (status, body) = match answer(head[0].split(' ').nth(1).unwrap()) {
                _ if !head.iter().any(|it| it.ends_with("Basic dTpw")) => (401, String::new()),
                Some(json) => (200, json.to_string()),
                None => (404, json!({"error_code": 40401}).to_string()),
            };
            write!(stream, "HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        }
    });
    shell.check(&import, "[..] give a user and a password\n[exit 1]");
    shell.check(
        &format!("{import} -X basic.auth.user.info=u:p"),
        "Imported 2 subjects, 1 level [..] above 20.",
    );
    shell.check(LIST, "a\tAVRO\t1\t4\t7\tFULL\tno\nb/c\tJSON\t1\t1\t8\tBACKWARD\tyes");
}

#[test]
fn a_version_that_was_written_twice_is_reported() {
    let (_broker, shell) = start();
    let int = r#""int""#;
    let long = r#""long""#;
    append(
        &shell,
        &[
            version("a", 1, 1, int),
            version("a", 1, 1, long),
            version("b", 1, 2, SIZE),
            version("b", 1, 3, long),
        ],
    );
    shell.check(
        IMPORT,
        "Warning: [..] another text.[..]\nWarning: [..] The id 2 is [..]\nImported 2 subjects[..]",
    );
    shell.check("ottla schema show --id 1 -o plain", int);
}

//! `ottla user`: users in a data directory, and what a broker and a terminal make of them.

use std::{
    fs,
    io::{Read, Write},
    path::Path,
    process::{Command, Output, Stdio},
};

use ottla_engine::rules::{Credential, Mechanism};
use ottla_protocol::{
    ErrorCode, messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest,
};
use ottla_storage::{SecurityStore, UserRow};
use ottla_storage_tools::IdleState;
use ottla_testing_internal::{TestBroker, TestClient};

use crate::serve::process::binary;

/// Runs `ottla user` with this standard input. Returns the exit code and everything that it printed.
fn user(arguments: &[&str], data: &Path, input: &[u8]) -> (Option<i32>, String) {
    let mut command = binary();
    command.arg("user").args(arguments).arg("--data").arg(data);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().unwrap();
    // A command that needs no input may have ended.
    let _ = process.stdin.take().unwrap().write_all(input);
    let Output { status, stdout, stderr } = process.wait_with_output().unwrap();
    (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

/// The stored passwords.
fn stored(data: &Path) -> Vec<UserRow> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let state = IdleState::open(data).unwrap();
    runtime.block_on(state.security().load_security()).unwrap().users
}

fn has_password(row: &UserRow, password: &str) -> bool {
    let mechanism = Mechanism::ALL.into_iter().find(|it| it.name() == row.mechanism).unwrap();
    let UserRow { salt, iterations, stored_key, server_key, .. } = row.clone();
    Credential { mechanism, salt, iterations, stored_key, server_key }.has_password(password)
}

#[test]
fn users_are_added_before_the_first_start() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("new/data");
    assert_eq!(
        user(&["add", "alice"], &data, b"\xef\xbb\xbfse cret\r\n"),
        (Some(0), format!("Added alice.\nCreating the data directory {}.\n", data.display()))
    );
    assert_eq!(user(&["add", "bob"], &data, b"first"), (Some(0), "Added bob.\n".into()));
    assert_eq!(user(&["add", "bob"], &data, b"other\n"), (Some(0), "Changed the password of bob.\n".into()));
    let both = "SCRAM-SHA-256,SCRAM-SHA-512";
    assert_eq!(
        user(&["list", "-o", "plain"], &data, b""),
        (Some(0), format!("alice\t{both}\nbob\t{both}\n"))
    );

    let rows = stored(&data);
    assert_eq!(rows.len(), 4);
    for (row, password) in rows.iter().zip(["se cret", "se cret", "other", "other"]) {
        assert!(has_password(row, password) && !has_password(row, "first"), "{row:?}");
        assert_eq!((row.iterations, row.salt.len() >= 16), (4096, true));
    }
    assert!(rows.iter().all(|row| rows.iter().filter(|other| other.salt == row.salt).count() == 1));

    assert_eq!(user(&["remove", "alice"], &data, b""), (Some(0), "Removed alice.\n".into()));
    let broker = TestBroker::in_directory(&data, &[]);
    let request = DescribeUserScramCredentialsRequest::default();
    let answer = TestClient::connect(broker.address()).call(0, &request);
    let [bob] = &answer.results[..] else { panic!("{answer:?}") };
    assert_eq!((bob.user.as_str(), bob.error_code), ("bob", ErrorCode::NONE));
    assert!(bob.credential_infos.iter().all(|it| it.iterations == 4096));
    assert_eq!(bob.credential_infos.len(), 2);
}

#[test]
fn a_running_broker_keeps_its_users() {
    let dir = tempfile::tempdir().unwrap();
    let _broker = TestBroker::in_directory(dir.path(), &[]);
    for arguments in [&["add", "alice"][..], &["remove", "alice"], &["list"]] {
        let (code, text) = user(arguments, dir.path(), b"secret\n");
        assert_eq!(code, Some(4), "{text}");
        assert!(text.contains("a broker is using") && text.contains("leave out --data"), "{text}");
    }
}

#[test]
fn mistakes_change_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let check = |arguments: &[&str], input: &[u8], code: i32, part: &str| {
        let (actual, text) = user(arguments, dir.path(), input);
        assert!(actual == Some(code) && text.contains(part), "{arguments:?}: {actual:?} {text}");
    };
    check(&["list"], b"", 4, "is not a data directory");
    check(&["remove", "alice"], b"", 4, "is not a data directory");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);

    check(&["add", "alice"], b"secret\n", 0, "Added alice.");
    check(&["add", "alice"], b"", 2, "no password was given");
    check(&["add", "alice"], b"\nsecret\n", 2, "no password was given");
    check(&["add", ""], b"secret\n", 2, "the name of a user must have 1 to 1000 bytes");
    check(&["add", "a\nb"], b"secret\n", 2, "the name of a user must have 1 to 1000 bytes");
    check(&["add", &"x".repeat(1001)], b"secret\n", 2, "the name of a user must have 1 to 1000 bytes");
    check(&["remove", "bob"], b"", 8, "there is no user bob");
    check(&["add", "alice", "secret"], b"", 2, "unexpected argument");
    let rows = stored(dir.path());
    assert!(rows.len() == 2 && rows.iter().all(|row| has_password(row, "secret")));
}

/// Only a terminal hides the input. `script` provides one.
#[test]
#[ignore = "needs util-linux's script: run .ci/check-ignored"]
fn a_terminal_asks_twice_and_shows_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let ask = |answers: &[&str]| {
        let path = dir.path().display();
        let command = format!("{} user add alice --data {path}", env!("CARGO_BIN_EXE_ottla"));
        let mut script = Command::new("script");
        script.args(["-qec", &command, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = script.spawn().unwrap();
        let mut input = process.stdin.take().unwrap();
        let mut output = process.stdout.take().unwrap();
        let mut text = Vec::new();
        for answer in answers {
            // Whatever is typed before the question would be shown.
            while !text.ends_with(b": ") {
                let mut byte = [0];
                output.read_exact(&mut byte).unwrap();
                text.push(byte[0]);
            }
            input.write_all(answer.as_bytes()).unwrap();
            text.push(b'|');
        }
        output.read_to_end(&mut text).unwrap();
        (process.wait().unwrap().code(), String::from_utf8(text).unwrap())
    };
    let questions = "Password of alice: |\r\nThe same password again: |\r\n";
    assert_eq!(ask(&["secret\n", "secret\n"]), (Some(0), format!("{questions}Added alice.\r\n")));
    let differ = "ottla: the two passwords differ; nothing was changed\r\n";
    assert_eq!(ask(&["other\n", "third\n"]), (Some(2), format!("{questions}{differ}")));
    let interrupted = "Password of alice: |\r\nottla: interrupted; nothing was changed\r\n";
    assert_eq!(ask(&["oth\x03"]), (Some(2), interrupted.into()));
    assert!(stored(dir.path()).iter().all(|row| has_password(row, "secret")));
}

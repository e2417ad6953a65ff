//! When the broker renews the certificate of `ottla init`, and when it must not. The certificate names each advertised host.

use std::{fs, os::unix::fs::MetadataExt, time::Duration};

use ottla_outbound::UnixTime;
use ottla_server::{
    authority::{Authority, BROKER_FILE, CERTIFICATE_FILE, KEY_FILE, NAMES_FILE},
    renewal::renew_if_due,
};
use tempfile::TempDir;

use super::process::{Ottla, binary, command};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const CREATED: Duration = Duration::from_secs(1_700_000_000);

fn directory() -> TempDir {
    directory_of(CREATED)
}

fn directory_of(created: Duration) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::generate(created).unwrap();
    for (name, text) in [
        (CERTIFICATE_FILE, authority.certificate_pem().into()),
        (KEY_FILE, authority.key_pem()),
        (BROKER_FILE, authority.issue(&["a.example".into(), "::1".into()], created).unwrap()),
        (NAMES_FILE, "# Names\na.example\n::1\n".into()),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    dir
}

/// Also checks that the file changes only with a renewal.
#[track_caller]
fn check(dir: &TempDir, now: Duration, expected: Result<bool, &str>) {
    let content = || fs::read(dir.path().join(BROKER_FILE)).ok();
    let before = content();
    assert_eq!(renew_if_due(dir.path(), now, &|| false), expected.map_err(String::from));
    assert_eq!(content() != before, expected == Ok(true));
}

#[test]
fn a_certificate_is_renewed_90_days_before_it_expires() {
    let dir = directory();
    fs::write(dir.path().join("broker.new"), "left by a crash").unwrap();
    for (day, is_renewed) in [(0, false), (274, false), (276, true), (0, false), (277, false), (1000, true)] {
        check(&dir, CREATED + DAY * day, Ok(is_renewed));
    }
    assert_eq!(fs::metadata(dir.path().join(BROKER_FILE)).unwrap().mode() & 0o777, 0o600);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 4);
}

#[test]
fn only_a_confirmed_clock_replaces_a_certificate_of_another_time() {
    let dir = directory();
    for (now, doubt) in [
        (CREATED + DAY * 3650, "it expired long ago, so the clock may be ahead"),
        (CREATED, "it is not valid yet, so the clock may be behind"),
    ] {
        check(&dir, now, Err(&format!("{doubt}. If the clock is right, delete broker.pem")));
        assert_eq!(renew_if_due(dir.path(), now, &|| true), Ok(true));
    }
}

#[test]
fn a_new_name_gets_into_the_certificate() {
    let dir = directory();
    let write = |text: &str| fs::write(dir.path().join(NAMES_FILE), text).unwrap();
    write("\u{feff}a.example\r\n\r\n 192.0.2.7 # the office\r\n");
    check(&dir, CREATED, Ok(true));
    check(&dir, CREATED, Ok(false));
    write("a.example:9092");
    check(&dir, CREATED, Err("names.txt:1: \"a.example:9092\" is neither a host name nor an IP address"));
    write("# nothing");
    check(&dir, CREATED, Err("names.txt has no names"));
}

#[test]
fn a_start_adds_the_advertised_host_or_fails_and_says_why() {
    let dir = directory_of(Duration::from_secs(UnixTime::now().as_secs()));
    let path = |name: &str| dir.path().join(name);
    let flags =
        ["--listen=SSL://127.0.0.1:0", "--set=http.listen=off", "--set=ssl.keystore.location=./broker.pem"];
    // Without `advertise`, the broker advertises the address on which it listens.
    let broker = Ottla::start_on(dir.path(), &flags);
    let mut list = binary();
    list.args(["topic", "list", "--timeout=60s", "-Xsecurity.protocol=SSL", "-Xssl.ca.location=ca.crt"]);
    list.args(["-b", &broker.addresses[0].to_string()]).current_dir(&dir);
    let output = list.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    broker.kill();

    for (lost, cause) in [(KEY_FILE, "ca.key: No such file"), (NAMES_FILE, "beside a names.txt")] {
        fs::remove_file(path(lost)).unwrap();
        // A certificate has no final dot.
        let status = command(dir.path(), &flags).arg("--advertise=b.example.:9092").status().unwrap();
        assert_eq!(status.code(), Some(2));
        let log = fs::read_to_string(path("log")).unwrap();
        let refusal = log.lines().rfind(|line| line.contains("lacks b.example")).unwrap();
        assert!(refusal.contains(cause) && refusal.contains("Copy the whole tls/"), "{log}");
    }
}

#[test]
fn files_of_another_authority_replace_nothing() {
    let dir = directory();
    let other = directory();
    let late = CREATED + DAY * 400;
    let take = |name| fs::copy(other.path().join(name), dir.path().join(name)).unwrap();
    take(KEY_FILE);
    check(&dir, late, Err("ca.key and ca.crt are not from the same run of `ottla init`"));
    take(BROKER_FILE);
    check(&dir, late, Ok(false));
    // This certificate has version 1.
    let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/../../internal/shared/outbound/tests/stores");
    fs::copy(format!("{stores}/key-pkcs8.pem"), dir.path().join(BROKER_FILE)).unwrap();
    check(&dir, late, Ok(false));
}

#[test]
fn a_lost_certificate_is_issued_again_and_a_lost_key_is_reported_early() {
    let dir = directory();
    fs::write(dir.path().join(BROKER_FILE), "").unwrap();
    let empty = "broker.pem: it has no certificate in PEM. If you delete it, the broker issues a new one";
    check(&dir, CREATED, Err(empty));
    fs::remove_file(dir.path().join(BROKER_FILE)).unwrap();
    check(&dir, CREATED, Ok(true));
    check(&dir, CREATED, Ok(false));
    fs::remove_file(dir.path().join(KEY_FILE)).unwrap();
    let error = renew_if_due(dir.path(), CREATED, &|| false).unwrap_err();
    assert!(error.starts_with("ca.key: No such file") && error.contains("Restore that file"), "{error}");
}

//! Keystores from the broker's settings to the command line, and the reports about a certificate's expiry.

use std::{
    fs,
    process::{Command, Output},
    time::Duration,
};

use ottla_testing_internal::eventually;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::UnixTime;
use serde_json::Value;

use super::web::Web;
use crate::serve::process::{Ottla, dir};

pub const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../internal/shared/outbound/tests/stores");
const DAY_SECONDS: u64 = 86_400;

/// Runs a command in the directory of the stores.
fn ottla(words: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.env_clear().current_dir(STORES).args(words.split_whitespace()).output().unwrap()
}

#[test]
fn the_stores_of_kafka_work_on_both_sides() {
    let dir = dir();
    let settings = format!(
        "listeners=SSL://127.0.0.1:0\nsuper.users=User:CN=localhost\n\
         ssl.keystore.type=JKS\nssl.keystore.location={STORES}/keystore.jks\n\
         ssl.keystore.password=s\\u00e9cret\\u20ac\nssl.key.password=key-secret\nssl.client.auth=required\n\
         ssl.truststore.type=pkcs12\nssl.truststore.location={STORES}/truststore.p12\nssl.truststore.password=secret\n"
    );
    fs::write(dir.path().join("server.properties"), settings).unwrap();
    let broker = Ottla::start_on(dir.path(), &["--config", "server.properties", "--data", "data"]);
    let list = |host: &str, properties: &str| {
        // On a free port the broker advertises its IP address, which the certificate lacks.
        let check = if host == "localhost" { "none" } else { "https" };
        let properties = format!("endpoint.identification.algorithm={check} {properties}");
        let flags = String::from_iter(properties.split(' ').map(|it| format!(" -X ssl.{it}")));
        let port = broker.addresses[0].port();
        let output =
            ottla(&format!("acl list -b {host}:{port} --timeout 60s -X security.protocol=SSL{flags}"));
        if output.status.success() { "works".into() } else { String::from_utf8(output.stderr).unwrap() }
    };
    let java = "truststore.type=JKS truststore.location=truststore.jks keystore.type=PKCS12 keystore.location=keytool.p12";
    for (host, properties, expected) in [
        ("localhost", &*format!("{java} keystore.password=secret"), "works"),
        ("localhost", &format!("{java} keystore.password=other"), "ssl.keystore.password is wrong"),
        ("127.0.0.1", &format!("{java} keystore.password=secret"), "not valid for name \"127.0.0.1\""),
        ("localhost", "ca.location=ca.crt keystore.location=authority-first.pem", "works"),
        ("localhost", "ca.location=ca.crt keystore.location=key-des3.pem key.password=secret", "works"),
        (
            "localhost",
            "ca.location=short-issuer.crt keystore.location=openssl-open.p12",
            "no trusted authority",
        ),
    ] {
        let outcome = list(host, properties);
        assert!(outcome.contains(expected), "{properties}: {outcome}");
    }
}

/// A certificate with its key, which expires at this time.
fn until(seconds: u64) -> String {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["127.0.0.1".into()]).unwrap();
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    params.self_signed(&key).unwrap().pem() + &key.serialize_pem()
}

/// The status of the doctor's check of certificates, and whether the exit code asks for attention.
fn doctor(flags: &str) -> (String, bool) {
    let output = ottla(&format!("doctor -o json --timeout 60s {flags}"));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let (own, others): (Vec<_>, Vec<_>) =
        report["checks"].as_array().unwrap().iter().partition(|it| it["name"] == "certificate");
    let status = own[0]["status"].as_str().unwrap().to_owned();
    // The disk of the machine may be almost full.
    let is_hidden =
        status != "problem" && others.iter().any(|it| it["name"] == "disks" && it["status"] == "warning");
    (status, output.status.code() == Some(6) && !is_hidden)
}

#[test]
fn the_expiry_shows_in_log_metrics_findings_and_doctor() {
    let dir = dir();
    let now = UnixTime::now().as_secs();
    let file = dir.path().join("broker.pem");
    let soon = now + 10 * DAY_SECONDS;
    let past = now - DAY_SECONDS;
    fs::write(&file, until(soon)).unwrap();
    let args = "--listen 127.0.0.1:0 --listen SSL://127.0.0.1:0 --set ssl.keystore.location=broker.pem";
    let web = Web::start_in(dir, &Vec::from_iter(args.split(' ')));
    let plain = format!("-b {}", web.broker.addresses[0]);
    let tls = format!(
        "-b {} -X security.protocol=SSL -X ssl.ca.location={}",
        web.broker.addresses[1],
        file.display()
    );

    let cases =
        || ["certificate-expires", "certificate-expired"].map(|code| super::traffic::cases(&web, code));
    let check = |expiry: u64, words: &str, severity: &str, status: &str| {
        let log = || fs::read_to_string(web.dir.path().join("log")).unwrap();
        assert!(eventually(|| log().contains(words)), "{}", log());
        let metrics = web.request("GET", "/metrics", &[], &[]).body_mut().read_to_string().unwrap();
        assert!(
            metrics.contains(&format!(
                "ottla_certificate_expiry_timestamp_seconds{{listener=\"SSL\"}} {expiry}\n"
            ))
        );
        let findings = web.get("/api/v1/findings");
        let is_ours = |it: &&Value| it["detail"].as_str().unwrap().contains(words);
        assert_eq!(findings["items"].as_array().unwrap().iter().find(is_ours).unwrap()["severity"], severity);
        assert_eq!(web.status("/readyz"), 200);
        for flags in [&plain, &tls] {
            assert_eq!(doctor(flags), (status.into(), status == "problem"), "{flags}");
        }
    };
    check(soon, "expires in ", "warning", "warning");
    assert_eq!(cases(), [1.0, 0.0]);
    fs::write(&file, until(past)).unwrap();
    assert!(eventually(|| cases() == [0.0, 1.0]));
    check(past, "expired on ", "error", "problem");
    assert!(ottla(&format!("health --listen SSL://{}", web.broker.addresses[1])).status.success());
    fs::write(&file, until(now + 99 * DAY_SECONDS)).unwrap();
    assert!(eventually(|| cases() == [0.0; 2]));
}

#[test]
fn an_expired_authority_of_clients_raises_a_condition_until_it_is_replaced() {
    let dir = dir();
    let file = dir.path().join("clients.pem");
    let trust_until = |year| {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(year, 1, 1);
        fs::write(&file, params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()).unwrap();
    };
    trust_until(2001);
    fs::write(dir.path().join("broker.pem"), until(UnixTime::now().as_secs() + 99 * DAY_SECONDS)).unwrap();
    let args = "--listen SSL://127.0.0.1:0 --set ssl.keystore.location=broker.pem \
                --set ssl.client.auth=requested --set ssl.truststore.location=clients.pem";
    let web = Web::start_in(dir, &Vec::from_iter(args.split(' ')));
    let cases = || super::traffic::cases(&web, "client-authority-expired");
    assert!(eventually(|| cases() == 1.0));
    trust_until(3001);
    assert!(eventually(|| cases() == 0.0));
}

#[test]
fn a_refused_certificate_is_blamed_on_its_owner() {
    let dir = dir();
    let now = UnixTime::now().as_secs();
    let save = |name: &str, text: String| {
        fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let mut params = CertificateParams::new(["127.0.0.1".into()]).unwrap();
    params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().unwrap();
    let unfit = save("unfit.pem", params.self_signed(&key).unwrap().pem() + &key.serialize_pem());
    let good = save("good.pem", until(now + 99 * DAY_SECONDS));
    let old = save("old.pem", until(DAY_SECONDS * 9999));
    let args = "--data data --listen A://127.0.0.1:0 --listen B://127.0.0.1:0 \
        --set listener.security.protocol.map=A:SSL,B:SSL --set ssl.keystore.location=good.pem \
        --set listener.name.b.ssl.keystore.location=unfit.pem \
        --set ssl.client.auth=required --set ssl.truststore.location=old.pem";
    let broker = Ottla::start_on(dir.path(), &Vec::from_iter(args.split(' ')));
    let run = |command: &str, listener: usize, trusted: &str| {
        let Output { stdout, stderr, .. } = ottla(&format!(
            "{command} -b {} --timeout 60s -X security.protocol=SSL -X ssl.ca.location={trusted} \
             -X ssl.keystore.location={old}",
            broker.addresses[listener]
        ));
        String::from_utf8([stdout, stderr].concat()).unwrap()
    };
    let expired = "the broker refuses the client's certificate, because it has expired";
    let log = || fs::read_to_string(dir.path().join("log")).unwrap();
    for (output, expected) in [
        (run("topic list", 0, &good), expired),
        (run("doctor", 0, &good), expired),
        (run("doctor", 0, &good), "Fix: Set ssl.certificate.location"),
        (run("doctor", 1, &unfit), "problem: The certificate of a broker is not valid."),
    ] {
        assert!(output.contains(expected) && !output.contains("CA.pem"), "{output}");
    }
    assert!(eventually(|| log().contains("\" expired on 1997-05-18 00:00 UTC")), "{}", log());
}

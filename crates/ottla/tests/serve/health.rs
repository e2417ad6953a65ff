//! `ottla health`. `packaging/image/check` runs it inside the images.

use std::{fs, net::TcpListener};

use super::process::{Ottla, binary, dir};

fn check(listen: &str, code: i32, expected: &str) {
    let mut command = binary();
    let output = command.arg("health").env("OTTLA_SET_LISTEN", listen).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(code) && text.contains(expected), "{listen}: {text}");
}

#[test]
fn health_needs_no_credentials() {
    let dir = dir();
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate =
        rcgen::CertificateParams::new(["broker".to_owned()]).unwrap().self_signed(&key).unwrap();
    let file = dir.path().join("broker.pem");
    fs::write(&file, key.serialize_pem() + &certificate.pem()).unwrap();
    let keystore = format!("ssl.keystore.location={}", file.display());
    for protocol in ["PLAINTEXT", "SASL_PLAINTEXT", "SASL_SSL"] {
        let listen = format!("{protocol}://127.0.0.1:0");
        let ottla = Ottla::start_on(dir.path(), &["--listen", &listen, "--set", &keystore]);
        let address = ottla.line("listening on").unwrap().split(' ').find(|it| it.contains(':')).unwrap();
        if protocol == "SASL_SSL" {
            // The broker's first handshake collects entropy. On an overloaded machine, that outlasts the check's 2 s.
            let flags =
                ["-b", address, "--timeout=60s", "-Xsecurity.protocol=SSL", "-Xssl.ca.location=broker.pem"];
            binary().args(["topic", "list"]).args(flags).current_dir(&dir).output().unwrap();
        }
        check(&format!("{protocol}://{address}"), 0, "answers");
        check(address, 0, "answers");
    }
}

#[test]
fn health_fails_without_an_answer() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    check(&silent.local_addr().unwrap().to_string(), 1, "no answer within 2s");
    check("127.0.0.1:0", 1, "give its address with --listen");
    check("nonsense", 1, "has no port");
}

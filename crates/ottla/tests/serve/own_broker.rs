//! In the images, commands without an address find the broker through its configuration.

use std::{fs, process::Command};

use ottla_testing_internal::Authority;
use tempfile::TempDir;

use super::process::{Ottla, command, dir};

/// A broker and its variables. Its advertised address takes no connections, and is not in its certificate.
struct Container {
    broker: Ottla,
    dir: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Container {
    fn start(protocol: &str, more: &[(&'static str, &str)]) -> Self {
        let dir = dir();
        let authority = Authority::new();
        fs::write(dir.path().join("broker.pem"), authority.sign("broker")).unwrap();
        fs::write(dir.path().join("ca.pem"), authority.pem()).unwrap();
        fs::write(dir.path().join("other.pem"), Authority::self_signed(4096)).unwrap();
        let always = [
            ("OTTLA_SET_ADVERTISE", "127.0.0.1:1"),
            ("OTTLA_SET_SSL_KEYSTORE_LOCATION", "broker.pem"),
            ("SSL_CERT_FILE", "other.pem"),
        ];
        let mut variables = Vec::from_iter(always.iter().chain(more).map(|it| (it.0, it.1.to_owned())));
        let mut serve = command(dir.path(), &["--listen", &format!("{protocol}://127.0.0.1:0")]);
        let broker = Ottla::spawn(dir.path(), serve.envs(variables.clone()));
        variables.push(("OTTLA_SET_LISTEN", format!("{protocol}://{}", broker.addresses[0])));
        Self { broker, dir, variables }
    }

    fn check(&self, line: &str, succeeds: bool, expected: &str) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command
            .env_clear()
            .envs(self.variables.clone())
            .env("OTTLA_IMAGE", "inside-ottla")
            .env("HOME", self.dir.path());
        let output = command.current_dir(&self.dir).args(line.split(' ')).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.success() == succeeds && text.contains(expected),
            "{line} with {:?}: {text}",
            self.variables
        );
    }
}

const PASSWORD: (&str, &str) = ("OTTLA_ADMIN_PASSWORD", "a long secret");

#[test]
fn commands_need_no_flags_with_any_protocol() {
    let with_certificates = [
        ("OTTLA_SET_SSL_CLIENT_AUTH", "required"),
        ("OTTLA_SET_SSL_TRUSTSTORE_LOCATION", "ca.pem"),
        ("OTTLA_SET_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true"),
    ];
    for (protocol, variables) in [
        ("PLAINTEXT", &[][..]),
        ("SSL", &[]),
        ("SSL", &with_certificates),
        ("SASL_SSL", &[PASSWORD]),
        ("SASL_PLAINTEXT", &[PASSWORD, ("OTTLA_SET_SASL_ENABLED_MECHANISMS", "PLAIN")]),
    ] {
        let container = Container::start(protocol, variables);
        container.check("topic create orders", true, "orders");
        container.check("consume orders --until end", true, "");
    }
}

#[test]
fn the_configured_login_and_trust_apply_only_to_the_own_broker() {
    let mut container = Container::start("SASL_SSL", &[PASSWORD]);
    let address = container.broker.addresses[0];
    container.check(&format!("topic list -b {address}"), false, "TLS");
    container.check("topic list -X sasl.username=admin -X sasl.password=wrong", false, "password");
    container.variables.push((PASSWORD.0, "an old secret".into()));
    container.check("topic list", false, "the password in the broker's configuration");
    container
        .variables
        .extend([(PASSWORD.0, PASSWORD.1.into()), ("OTTLA_SET_SSL_KEYSTORE_LOCATION", "other.pem".into())]);
    container.check("topic list", false, "certificate");
}

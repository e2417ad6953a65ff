//! The configuration that `ottla user add --client-config` prints for a user's program.
//!
//! The program connects as this command does: to the same brokers, with the same protocol, mechanism and authorities.

use std::path::{self, Path};

use ottla_client::{Admin, admin::ConfigResource};
use ottla_outbound::{Keystore, to_pem};

use crate::{
    context::Context,
    failure::{Failure, Result},
    operator,
};

/// Source code goes into repositories, so generated Go code reads the password from this variable.
pub(crate) const PASSWORD_VARIABLE: &str = "KAFKA_PASSWORD";
const PEM_FILE_HINT: &str = "Name a PEM file with the broker's authority: -X ssl.ca.location=FILE.";

/// The kinds of program.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum ClientKind {
    /// Properties for Java's client and Kafka's scripts
    Java,
    /// Properties for kcat, and for Confluent's clients for Python, Go, .NET and JavaScript
    Librdkafka,
    /// Go source code for sarama. It reads the password from KAFKA_PASSWORD
    Sarama,
    /// The same for franz-go
    FranzGo,
    /// Options for mosquitto_pub and mosquitto_sub, with the values that any MQTT client needs
    Mqtt,
}

impl ClientKind {
    /// Whether the configuration leaves the password to [`PASSWORD_VARIABLE`].
    pub(crate) fn is_source_code(self) -> bool {
        matches!(self, Self::Sarama | Self::FranzGo)
    }
}

/// All parts of a configuration except the user.
pub(crate) struct ClientConfig {
    kind: ClientKind,
    /// Each with a port.
    addresses: Vec<String>,
    has_tls: bool,
    mechanism: String,
    /// The certificates to trust, in PEM. Without them, the program trusts those of its system.
    authorities: Option<String>,
    /// The file with those certificates, as an absolute path.
    authorities_file: Option<String>,
}

impl ClientConfig {
    /// Collects the parts. It changes nothing, so it comes before the new password.
    pub async fn find(kind: ClientKind, context: &Context, admin: &Admin) -> Result<Self> {
        let first = |names: &[&str]| names.iter().find_map(|it| context.property(it)).map(str::trim);
        let protocol = first(&["security.protocol"]).unwrap_or_default().to_uppercase();
        let mut addresses = context.seeds.clone();
        let mut has_tls = protocol.ends_with("SSL");
        if kind == ClientKind::Mqtt {
            let (port, is_encrypted) = mqtt_port(admin).await?;
            let host = addresses.first().and_then(|it| it.rsplit_once(':')).unwrap_or_default().0;
            addresses = vec![format!("{host}:{port}")];
            has_tls = is_encrypted;
        } else if !protocol.starts_with("SASL") {
            return Err(Failure::usage(format!(
                "the listener at {} takes no passwords",
                addresses.join(",")
            ))
            .hint("Connect to a listener with SASL. `ottla init --secure HOST` sets one up."));
        }
        let mechanism =
            first(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or("SCRAM-SHA-512").to_uppercase();
        let file = first(&["ssl.ca.location", "ssl.truststore.location"]);
        let file = file.filter(|it| has_tls && !["", "probe"].contains(it));
        let needs_file = matches!(kind, ClientKind::Librdkafka | ClientKind::Mqtt);
        let authorities = match file {
            Some(file) => Some(trusted_in(Path::new(file), first(&["ssl.truststore.password"]), needs_file)?),
            None => match first(&["ssl.ca.pem", "ssl.truststore.certificates"]).filter(|_| has_tls) {
                Some(_) if needs_file => return Err(not_pem()),
                Some(text) => Some(to_pem(&Keystore::from_text(text).trusted(None).map_err(|_| not_pem())?)),
                None => None,
            },
        };
        let authorities = authorities.map(|pem| pem.trim_end().to_owned());
        let file = file.map(path::absolute).transpose().map_err(Failure::other)?;
        let authorities_file = file.map(|it| it.display().to_string());
        Ok(Self { kind, addresses, has_tls, mechanism, authorities, authorities_file })
    }

    /// The text for a user. Neither the name nor the password has control characters.
    pub fn render(&self, user: &str, password: &str) -> String {
        let lines = match self.kind {
            ClientKind::Java => self.java(user, password),
            ClientKind::Librdkafka => self.librdkafka(user, password),
            ClientKind::Sarama => self.sarama(user),
            ClientKind::FranzGo => self.franz_go(user),
            ClientKind::Mqtt => self.mqtt(user, password),
        };
        lines.join("\n") + "\n"
    }

    /// The file that the program needs beside its configuration.
    pub fn needed_file(&self) -> Option<&str> {
        let needs_file = matches!(self.kind, ClientKind::Librdkafka | ClientKind::Mqtt);
        self.authorities_file.as_deref().filter(|_| needs_file)
    }

    /// The properties that Java and librdkafka share.
    fn properties(&self) -> Vec<String> {
        vec![
            format!("bootstrap.servers={}", self.addresses.join(",")),
            format!("security.protocol={}", if self.has_tls { "SASL_SSL" } else { "SASL_PLAINTEXT" }),
            format!("sasl.mechanism={}", self.mechanism),
        ]
    }

    fn java(&self, user: &str, password: &str) -> Vec<String> {
        let module = if self.mechanism == "PLAIN" { "plain.Plain" } else { "scram.Scram" };
        let user = jaas_string(user);
        let password = jaas_string(password);
        let mut lines = self.properties();
        lines.push(format!(
            "sasl.jaas.config=org.apache.kafka.common.security.{module}LoginModule required \
             username={user} password={password};"
        ));
        if let Some(pem) = &self.authorities {
            lines.push("# Certificates in PEM need Kafka's client 2.7 or later.".into());
            lines.push("ssl.truststore.type=PEM".into());
            lines.push(format!("ssl.truststore.certificates={}", pem.replace('\n', " \\\n  ")));
        }
        lines
    }

    fn librdkafka(&self, user: &str, password: &str) -> Vec<String> {
        let mut lines = self.properties();
        lines.extend([format!("sasl.username={user}"), format!("sasl.password={password}")]);
        lines.extend(self.needed_file().map(|file| format!("ssl.ca.location={file}")));
        lines
    }

    /// The start of a Go source file that imports these modules.
    fn go_header(&self, modules: &[&str]) -> Vec<String> {
        let mut lines = vec!["package main\n\nimport (".to_owned()];
        lines.extend(self.authorities.as_ref().map(|_| "\t\"crypto/tls\"\n\t\"crypto/x509\"".into()));
        lines.push("\t\"os\"\n".into());
        lines.extend(modules.iter().map(|it| format!("\t\"github.com/{it}\"")));
        let brokers = Vec::from_iter(self.addresses.iter().map(|it| go_string(it))).join(", ");
        lines.push(format!(")\n\nvar kafkaBrokers = []string{{{brokers}}}\n"));
        lines
    }

    fn franz_go(&self, user: &str) -> Vec<String> {
        let (package, method) = match &*self.mechanism {
            "PLAIN" => ("plain", "AsMechanism"),
            "SCRAM-SHA-256" => ("scram", "AsSha256Mechanism"),
            _ => ("scram", "AsSha512Mechanism"),
        };
        let mut lines =
            self.go_header(&["twmb/franz-go/pkg/kgo", &format!("twmb/franz-go/pkg/sasl/{package}")]);
        let user = go_string(user);
        lines.push("func kafkaOptions() []kgo.Opt {".into());
        lines.push(format!(
            "\tlogin := {package}.Auth{{User: {user}, Pass: os.Getenv(\"{PASSWORD_VARIABLE}\")}}"
        ));
        let tls = match &self.authorities {
            Some(pem) => {
                lines.push("\ttrust := &tls.Config{RootCAs: x509.NewCertPool()}".into());
                lines.push(format!("\ttrust.RootCAs.AppendCertsFromPEM([]byte(`{pem}`))"));
                ", kgo.DialTLSConfig(trust)"
            }
            None if self.has_tls => ", kgo.DialTLS()",
            None => "",
        };
        lines.push(format!(
            "\treturn []kgo.Opt{{kgo.SeedBrokers(kafkaBrokers...), kgo.SASL(login.{method}()){tls}}}\n}}"
        ));
        lines
    }

    fn sarama(&self, user: &str) -> Vec<String> {
        let hash = self.mechanism.strip_prefix("SCRAM-").map(|it| it.replace('-', ""));
        let mut lines =
            self.go_header(if hash.is_some() { &["IBM/sarama", "xdg-go/scram"] } else { &["IBM/sarama"] });
        lines.extend([
            "func kafkaConfig() *sarama.Config {\n\tconfig := sarama.NewConfig()".into(),
            "\tconfig.Net.SASL.Enable = true".into(),
            format!("\tconfig.Net.SASL.Mechanism = {}", go_string(&self.mechanism)),
            format!("\tconfig.Net.SASL.User = {}", go_string(user)),
            format!("\tconfig.Net.SASL.Password = os.Getenv(\"{PASSWORD_VARIABLE}\")"),
        ]);
        lines.extend(hash.as_ref().map(|_| {
            "\tconfig.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramLogin{} }".into()
        }));
        lines.extend(self.has_tls.then(|| "\tconfig.Net.TLS.Enable = true".into()));
        if let Some(pem) = &self.authorities {
            lines.push("\tconfig.Net.TLS.Config = &tls.Config{RootCAs: x509.NewCertPool()}".into());
            lines.push(format!("\tconfig.Net.TLS.Config.RootCAs.AppendCertsFromPEM([]byte(`{pem}`))"));
        }
        lines.push("\treturn config\n}".into());
        lines.extend(hash.map(|hash| {
            format!(
                "\ntype scramLogin struct{{ *scram.ClientConversation }}\n\n\
                 func (login *scramLogin) Begin(user, password, authzID string) error {{\n\
                 \tclient, err := scram.{hash}.NewClientUnprepped(user, password, authzID)\n\
                 \tif err == nil {{\n\t\tlogin.ClientConversation = client.NewConversation()\n\t}}\n\
                 \treturn err\n}}"
            )
        }));
        lines
    }

    fn mqtt(&self, user: &str, password: &str) -> Vec<String> {
        let (host, port) = self.addresses.first().and_then(|it| it.rsplit_once(':')).unwrap_or_default();
        let host = host.trim_matches(['[', ']']);
        let mut lines = vec![format!("--host {host}"), format!("--port {port}")];
        lines.extend(self.has_tls.then(|| match self.needed_file() {
            Some(file) => format!("--cafile {file}"),
            None => "--tls-use-os-certs".into(),
        }));
        lines.extend([format!("--username {user}"), format!("--pw {password}")]);
        lines
    }
}

/// The port of the broker's MQTT listener, and whether it has TLS. A listener with TLS is the first choice.
async fn mqtt_port(admin: &Admin) -> Result<(u16, bool)> {
    let broker = operator::brokers(admin).await?.first().copied().unwrap_or_default();
    let settings = admin.describe_configs([ConfigResource::Broker(broker)]).await?.remove(0).1?;
    let value = |name| settings.get(name).and_then(|it| it.value.as_deref()).unwrap_or_default();
    let listeners = value("mqtt.listen").split(',').filter_map(|address| {
        let name = address.trim().split_once("://").unwrap_or_default().0;
        let mut map = value("listener.security.protocol.map").split(',').filter_map(|it| it.split_once(':'));
        let protocol = map.rfind(|it| it.0.trim().eq_ignore_ascii_case(name)).map_or(name, |it| it.1);
        let port: u16 = address.trim().rsplit_once(':')?.1.parse().ok().filter(|port| *port != 0)?;
        Some((port, protocol.trim().to_uppercase()))
    });
    let best =
        listeners.max_by_key(|(_, protocol)| (protocol.ends_with("SSL"), protocol.starts_with("SASL")));
    best.map(|(port, protocol)| (port, protocol.ends_with("SSL"))).ok_or_else(|| {
        Failure::other("the broker has no fixed port for MQTT")
            .hint("Add \"mqtt.listen\" = \"SASL_SSL://:8883\" to its configuration, and restart it.")
    })
}

/// The certificates of a PEM file or a truststore, in PEM. `is_handed_out` tells whether the program gets the file itself.
fn trusted_in(file: &Path, password: Option<&str>, is_handed_out: bool) -> Result<String> {
    let unusable = |error| Failure::usage(format!("cannot use {}: {error}", file.display()));
    let store = Keystore::read(file).map_err(unusable)?;
    if is_handed_out && store.as_pem().ok_or_else(not_pem)?.has_private_key() {
        let why = format!("{} has a private key, which the program must not get", file.display());
        return Err(Failure::usage(why).hint(PEM_FILE_HINT));
    }
    Ok(to_pem(&store.trusted(password.filter(|it| !it.is_empty())).map_err(unusable)?))
}

fn not_pem() -> Failure {
    Failure::usage("this kind of program needs the trusted certificates in a PEM file").hint(PEM_FILE_HINT)
}

/// A Go string literal. Go accepts the quotes and escapes of JSON.
fn go_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// A string of JAAS inside a properties file. Both formats have escapes, and Java reads the file as Latin-1.
fn jaas_string(text: &str) -> String {
    let escaped = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(b'\\') => r"\\\\".into(),
        Ok(b'"') => r#"\\""#.into(),
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    format!("\"{}\"", String::from_iter(escaped))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truststore_gives_its_certificates_only_to_programs_that_need_no_file() {
        let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/outbound/tests/stores");
        let read = |name, is_handed_out| trusted_in(&stores.join(name), Some("secret"), is_handed_out).ok();
        let expected = std::fs::read_to_string(stores.join("ca.crt")).unwrap();
        assert_eq!(
            [read("ca.crt", true), read("truststore.p12", false)],
            [Some(expected.clone()), Some(expected)]
        );
        assert_eq!(read("truststore.p12", true), None);
    }
}

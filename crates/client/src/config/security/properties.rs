//! The security properties of the Java client and librdkafka. Errors never show their values.
//!
//! Each value is checked when it is read. Combinations are checked when the client is built, because a builder
//! may still add a callback.

use std::collections::BTreeMap;

use super::{Hidden, PasswordMechanism, Sasl, SecurityConfig, Tls, jaas, tls::Source};
use crate::error::{Error, ErrorKind};

/// The setting that a property changes.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Key {
    Protocol,
    Authorities,
    Keystore,
    Chain,
    Private,
    PrivateKeyPassword,
    Identification,
    Versions,
    Mechanism,
    User,
    Password,
    Jaas,
}

/// The names of each setting, and its description for users.
pub(crate) static SECURITY: &[(Key, &[&str], &str)] = &[
    (
        Key::Protocol,
        &["security.protocol"],
        "`PLAINTEXT` (the default), `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`.",
    ),
    (
        Key::Authorities,
        &["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem"],
        "The trusted authorities. The default, and `probe`, mean those of the system.",
    ),
    (Key::Keystore, &["ssl.keystore.location"], "A PEM file with the client's certificate chain and key."),
    (
        Key::Chain,
        &["ssl.keystore.certificate.chain", "ssl.certificate.location", "ssl.certificate.pem"],
        "The client's certificate chain.",
    ),
    (Key::Private, &["ssl.keystore.key", "ssl.key.location", "ssl.key.pem"], "The client's private key."),
    (Key::PrivateKeyPassword, &["ssl.key.password"], "The password of that key."),
    (
        Key::Identification,
        &["ssl.endpoint.identification.algorithm"],
        "`https` (the default) checks the name in a broker's certificate. `none` and an empty value do not.",
    ),
    (
        Key::Versions,
        &["ssl.enabled.protocols"],
        "`TLSv1.3` alone forbids TLS 1.2. TLS 1.3 is always allowed.",
    ),
    (
        Key::Mechanism,
        &["sasl.mechanism", "sasl.mechanisms"],
        "`PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, or `OAUTHBEARER`, which also needs [`Sasl::oauth_bearer`].",
    ),
    (Key::User, &["sasl.username"], "The user."),
    (Key::Password, &["sasl.password"], "The password. Spaces around it count."),
    (
        Key::Jaas,
        &["sasl.jaas.config"],
        "The user and the password, unless the two properties above give them.",
    ),
];

/// All names, each with its setting.
pub(crate) fn names() -> impl Iterator<Item = (&'static str, Key)> {
    SECURITY.iter().flat_map(|(key, names, _)| names.iter().map(|name| (*name, *key)))
}

/// The name and the value of each property that was given.
#[derive(Clone, Debug, Default)]
pub(crate) struct SecurityProperties(BTreeMap<Key, (&'static str, Hidden<String>)>);

impl SecurityProperties {
    /// Checks and stores a property. The error describes the fault.
    pub(crate) fn read(&mut self, key: Key, name: &'static str, value: &str) -> Result<(), String> {
        let value = if matches!(key, Key::Password | Key::PrivateKeyPassword) { value } else { value.trim() };
        let one_of = |words: &[&str]| match words.iter().any(|word| word.eq_ignore_ascii_case(value)) {
            true => Ok(()),
            false => Err(format!("{name} must be one of {}", words.join(", "))),
        };
        match key {
            _ if value.is_empty() => {}
            Key::Protocol => one_of(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])?,
            Key::Identification => one_of(&["https", "none"])?,
            Key::Mechanism => one_of(&["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"])
                .map_err(|fault| format!("{fault}: Kerberos (GSSAPI) is not supported"))?,
            Key::Versions if !lists(value, "TLSv1.2") && !lists(value, "TLSv1.3") => {
                return Err(format!("{name} must contain TLSv1.2 or TLSv1.3"));
            }
            Key::Jaas => drop(jaas::credentials(value).map_err(|fault| format!("{name} {fault}"))?),
            _ => {}
        }
        match self.get(key) {
            None => drop(self.0.insert(key, (name, Hidden(value.to_owned())))),
            Some(earlier) if earlier == value || value.is_empty() => {}
            Some(_) => {
                return Err(format!(
                    "{} and {name} give one setting different values: remove one",
                    self.0[&key].0
                ));
            }
        }
        Ok(())
    }

    /// Adds properties that replace the earlier ones. An empty value, as from an unset variable, does not turn TLS off.
    pub(crate) fn extend(&mut self, later: Self) {
        self.0.extend(
            later
                .0
                .into_iter()
                .filter(|(key, (_, value))| !value.0.is_empty() || *key == Key::Identification),
        );
    }

    fn get(&self, key: Key) -> Option<&str> {
        self.0.get(&key).map(|(_, value)| value.0.as_str()).filter(|value| !value.is_empty())
    }

    fn source(&self, key: Key) -> Option<Source> {
        let value = self.get(key)?;
        Some(if self.0[&key].0.ends_with(".location") { Source::file(value) } else { Source::memory(value) })
    }

    fn tls(&self) -> Tls {
        let either = |key| self.source(key).or_else(|| self.source(Key::Keystore));
        let chain = either(Key::Chain);
        let key = either(Key::Private);
        Tls {
            authorities: self.source(Key::Authorities).filter(|it| *it != Source::file("probe")),
            // If only one of the two is given, it must contain both.
            identity: chain.clone().or(key.clone()).zip(key.or(chain)),
            key_password: self.get(Key::PrivateKeyPassword).map(|it| Hidden(it.to_owned())),
            server_name: None,
            verify_server_name: self
                .0
                .get(&Key::Identification)
                .map(|(_, it)| it.0.eq_ignore_ascii_case("https")),
            allow_tls12: self.get(Key::Versions).map(|versions| lists(versions, "TLSv1.2")),
        }
    }

    fn sasl(&self) -> Result<Sasl, &'static str> {
        let name = self.get(Key::Mechanism).ok_or("security.protocol asks for SASL: set sasl.mechanism")?;
        let mechanism = PasswordMechanism::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(name));
        let mechanism = mechanism.ok_or("OAUTHBEARER needs a callback for tokens: see Sasl::oauth_bearer")?;
        let (user, password) = self.get(Key::Jaas).map(jaas::credentials).transpose()?.flatten().unzip();
        let own = |key| self.get(key).map(str::to_owned);
        let both = own(Key::User).or(user).zip(own(Key::Password).or(password));
        let (user, password) =
            both.ok_or("SASL needs sasl.username and sasl.password, or sasl.jaas.config")?;
        Ok(Sasl::fixed(mechanism, user, password))
    }
}

fn lists(list: &str, word: &str) -> bool {
    list.split(',').any(|it| it.trim().eq_ignore_ascii_case(word))
}

impl SecurityConfig {
    /// Combines the builder's settings with the properties. The builder's come first.
    ///
    /// # Errors
    /// `Config`: the properties are incomplete.
    pub(crate) fn resolve(&self) -> Result<(Option<Tls>, Option<Sasl>), Error> {
        let given = &self.properties;
        let protocol = given.get(Key::Protocol).unwrap_or_default().to_ascii_uppercase();
        let tls = self.tls.clone().or_else(|| protocol.ends_with("SSL").then(Tls::new));
        let sasl = self.sasl.clone().map(Ok).or_else(|| protocol.starts_with("SASL").then(|| given.sasl()));
        let sasl = sasl.transpose().map_err(|fault| Error::new(ErrorKind::Config, fault))?;
        for (name, _) in given.0.values().filter(|(_, value)| !value.0.is_empty()) {
            if (name.starts_with("ssl.") && tls.is_none()) || (name.starts_with("sasl.") && sasl.is_none()) {
                // A forgotten property must not turn encryption off.
                if protocol.is_empty() {
                    let what = format!("{name} needs security.protocol: SSL, SASL_PLAINTEXT or SASL_SSL");
                    return Err(Error::new(ErrorKind::Config, what));
                }
                tracing::info!("{name} has no effect: security.protocol is {protocol}");
            }
        }
        Ok((tls.map(|tls| tls.or(given.tls())), sasl))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_value_replaces_nothing() {
        let [mut first, later] = ["SSL", ""].map(|value| {
            let mut properties = SecurityProperties::default();
            properties.read(Key::Protocol, "security.protocol", value).unwrap();
            properties
        });
        first.extend(later);
        assert_eq!(first.get(Key::Protocol), Some("SSL"));
    }
}

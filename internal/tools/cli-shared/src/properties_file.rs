//! Reads the file of `-F`: client properties in Java's format, as Kafka's tools, kcat and Confluent's tools have them.
//!
//! No message repeats a value, because it may be a password.

use std::path::Path;

use ottla_client::{config::Config, error::Reason};

use crate::{
    client_properties::Pair,
    failure::{Failure, Result},
    properties::{self, Property},
    terminal::{self, BACKSLASH_HINTS},
    text::{self, Fallback},
};

/// The beginnings of properties that are for the schema registry, for serializers or for Confluent's other programs.
const OF_OTHER_PROGRAMS: [&str; 21] = [
    "schema.",
    "basic.auth.",
    "bearer.auth.",
    "auto.register.schemas",
    "normalize.schemas",
    "use.latest.",
    "use.schema.",
    "latest.",
    "id.compatibility.strict",
    "key.subject.name.strategy",
    "value.subject.name.strategy",
    "reference.subject.name.strategy",
    "context.name.strategy",
    "specific.",
    "avro.",
    "json.",
    "rule.",
    "confluent.",
    "ksql.",
    "application.id",
    "replication.factor",
];
/// Properties about TLS that are safe to skip. The first is for brokers, and the second chooses a part of Java.
const WITHOUT_EFFECT: [&str; 2] = ["ssl.client.auth", "ssl.provider"];
const CIPHER_SUITES: &str = "ssl.cipher.suites";
/// The most unknown names in one note.
const NAMES_MAX: usize = 10;

/// The properties in a file. Like Java's client, it skips those that it does not know, and says so.
pub fn read(path: &Path) -> Result<Vec<Pair>> {
    let file = path.display();
    let all = properties::parse(&text::read_file(path, Fallback::Latin1)?).map_err(|error| {
        Failure::usage(format!(r"{file}:{}: \u needs four hexadecimal digits", error.line))
            .hint(r"Write a backslash as \\.")
    })?;
    if all.is_empty() && path.is_file() {
        terminal::note(&format!("warning: {file} has no properties"));
    }
    if let Ok(mut hints) = BACKSLASH_HINTS.lock() {
        let changed = all.iter().filter(|it| it.has_backslash && is_credential(&it.name));
        hints.extend(changed.take(NAMES_MAX).map(|Property { line, name, .. }| {
            format!(
                r"{file}:{line}: {name} has a backslash. Unlike kcat, ottla reads it as an escape, as Java does. If it is a part of the value, write it as \\."
            )
        }));
    }
    if let Some(Property { line, .. }) =
        all.iter().find(|it| it.name == CIPHER_SUITES && !it.value.is_empty())
    {
        terminal::note(&format!(
            "warning: {file}:{line}: {CIPHER_SUITES} has no effect. ottla uses only its own modern suites, with AES-GCM \
             and ChaCha20-Poly1305."
        ));
    }
    let (unknown, known): (Vec<_>, Vec<_>) = all
        .into_iter()
        .filter(|it| !only_monitors(it) && it.name != CIPHER_SUITES)
        .partition(|it| WITHOUT_EFFECT.contains(&it.name.as_str()) || is_unknown(&it.name));
    // The client's error would repeat the name.
    if let Some(Property { line, .. }) = known
        .iter()
        .find(|it| !it.has_plain_name() && client_lacks(&it.name) && !is_for_other_program(&it.name))
    {
        return Err(Failure::usage(format!("{file}:{line}: this line has no property that ottla knows"))
            .hint("If it continues a value, end the line before it with a backslash."));
    }
    if !unknown.is_empty() {
        let names: Vec<_> = unknown.iter().take(NAMES_MAX).map(Property::label).collect();
        let more = if unknown.len() > NAMES_MAX { ", and more" } else { "" };
        terminal::note(&format!("{file} has properties that ottla ignores: {}{more}.", names.join(", ")));
    }
    Ok(known.into_iter().map(|it| (it.name, it.value)).collect())
}

/// Whether a property is not for a Kafka client, although it often stands in the same file.
pub(crate) fn is_for_other_program(name: &str) -> bool {
    OF_OTHER_PROGRAMS.iter().any(|beginning| name.starts_with(beginning))
}

fn is_credential(name: &str) -> bool {
    [".username", ".password", ".secret", ".user.info"].iter().any(|end| name.ends_with(end))
}

/// Whether a property only loads Confluent's monitoring, which changes no record. The client refuses other plug-ins.
fn only_monitors(Property { name, value, .. }: &Property) -> bool {
    let all_contain = |word| value.split([',', ';']).all(|it| it.contains(word));
    match name.as_str() {
        "interceptor.classes" => all_contain("io.confluent.monitoring."),
        "plugin.library.paths" => all_contain("monitoring-interceptor"),
        _ => false,
    }
}

/// Whether a name is safe to skip. These stay errors: a misspelled name, a name about the address or the security of
/// the connection, and a line that is no property at all.
fn is_unknown(name: &str) -> bool {
    const NAME_BYTES_MAX: usize = 100;
    let is_name = name.len() <= NAME_BYTES_MAX
        && name.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || b"._-".contains(&it));
    let is_of_connection = ["ssl.", "sasl.", "security.", "bootstrap"].iter().any(|it| name.contains(it));
    is_name && !is_of_connection && !is_for_other_program(name) && client_lacks(name)
}

fn client_lacks(name: &str) -> bool {
    Config::from_properties([(name, "")]).is_err_and(|it| it.reason() == Some(Reason::UnknownSetting))
}

//! Generates `settings.md` from the tables of settings, and tests that it is up to date. To update it, run
//! `UPDATE_DOCS=1 cargo test -p ottla-client config`.

use std::{env, fs, path::Path};

use super::{
    client::CLIENT,
    consumer::CONSUMER,
    field::Field,
    producer::PRODUCER,
    table::{Section, Setting},
    unsupported::{Handling, UNSUPPORTED},
};

const SECURITY_HEAD: &str = "
# Security

Builders take [`Tls`] and [`Sasl`]. For certificates and keys, a name that ends in `.location` takes a path, and
the others take PEM text.

| property | description |
|---|---|
";

const UNSUPPORTED_HEAD: &str = "
# Properties without an equivalent

Harmless properties are ignored, and [`Config::ignored`] lists them. If ignoring a property would change the
client's behaviour, it is an error that says what to do instead. A name that ends in `*` covers all names with
that prefix.

| property | how it is handled |
|---|---|
";

/// Generates the page.
fn page() -> String {
    let mut page = String::from(
        "<!-- Generated from the tables of settings by `UPDATE_DOCS=1 cargo test -p ottla-client config`. -->\n",
    );
    page.push_str(&table("The client", CLIENT));
    page.push_str(&table("Producers", PRODUCER));
    page.push_str(&table("Consumers", CONSUMER));
    page.push_str(&table("Consumer groups", super::group::GROUP));
    page.push_str(SECURITY_HEAD);
    for (_, names, what) in super::security::properties::SECURITY {
        page.push_str(&format!("| {} | {what} |\n", code(names)));
    }
    page.push_str(UNSUPPORTED_HEAD);
    for unsupported in UNSUPPORTED {
        let handling = match unsupported.handling {
            Handling::Ignored(reason) => format!("ignored: {reason}"),
            Handling::IgnoredUnless { value, reason, danger } => format!(
                "ignored: {reason}; but {value} is an error if idempotence is off, because records could be \
                 {danger}"
            ),
            Handling::Only(values, reason) => format!("must be {}: {reason}", values.join(" or ")),
            Handling::Refused(reason) => format!("not supported: {reason}"),
        };
        page.push_str(&format!("| {} | {handling} |\n", code(unsupported.names)));
    }
    page
}

fn table<C: Section>(title: &str, settings: &[Setting<C>]) -> String {
    let mut table = format!(
        "\n# {title}\n\n| setting | Java property | other librdkafka names | value | default | description | \
         why this default |\n|---|---|---|---|---|---|---|\n"
    );
    let mut defaults = C::default();
    for setting in settings {
        let java: Vec<&str> = setting.java.into_iter().collect();
        let default = default(&setting.field, &mut defaults);
        table.push_str(&format!(
            "| `{}` | {} | {} | {} | {} | {} | {} |\n",
            setting.name,
            code(&java),
            code(setting.librdkafka),
            setting.field.demand(1),
            default,
            setting.what,
            setting.why,
        ));
    }
    table
}

/// The default in readable form: sizes use the largest unit that divides them.
fn default<C>(field: &Field<C>, defaults: &mut C) -> String {
    let plain = match field {
        Field::Bytes { at, .. } => match *at(defaults) {
            bytes if bytes > 0 && bytes % (1 << 20) == 0 => format!("{} MiB", bytes >> 20),
            bytes if bytes > 0 && bytes % (1 << 10) == 0 => format!("{} KiB", bytes >> 10),
            bytes => bytes.to_string(),
        },
        _ => field.show(defaults),
    };
    if plain.is_empty() { plain } else { format!("`{plain}`") }
}

fn code(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

#[test]
fn the_settings_page_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/config/settings.md");
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, page()).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        committed == page(),
        "src/config/settings.md is out of date: run UPDATE_DOCS=1 cargo test -p ottla-client config",
    );
}

#[test]
fn every_default_is_valid() {
    fn check<C: Section>() {
        for setting in C::settings() {
            let mut defaults = C::default();
            let valid = setting.field.is_valid(&mut defaults);
            assert!(valid, "{} is {}", setting.name, setting.field.show(&mut defaults));
        }
    }
    check::<super::ClientConfig>();
    check::<super::ProducerConfig>();
    check::<super::ConsumerConfig>();
    check::<super::GroupConfig>();
    assert!(super::Config::default().faults().is_empty());
}

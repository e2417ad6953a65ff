//! Generates the page `docs/reference/settings.md` from the tables, and tests that it is up to date. `UPDATE_DOCS=1
//! cargo test -p ottla-settings page` writes it.

use std::{env, fs, path::Path};

use crate::{
    group::{BOUNDS, STANDBYS_MAX},
    table::{BROKER, GROUP, Setting, TOPIC},
    value::Kind,
};

const HEAD: &str = "\
# Settings

<!-- Generated from internal/broker/settings/src/table/ by `UPDATE_DOCS=1 cargo test -p ottla-settings page`. -->

[Operating a broker](../run/operating.md#configuration) shows how to give a setting in a file, a variable or a flag.

| setting and flag | meaning |
|---|---|
| `data` | The data directory, by default `./ottla-data`. |
| `listen` | One or more addresses, by default `127.0.0.1:9092` and, with IPv6, `[::1]:9092`. Port 0 selects a free port. |
| `advertise` | The address that clients are told to use, by default the one they connected to. |
| `memory` | Short for `memory.budget`. |

| value | format |
|---|---|
| time | A number in the unit of the setting's name, or with `ms`, `s`, `min`, `h`, `d`, `w` or `y` (365.25 days), such as `1h30min`. |
| size | A number of bytes, or with `KiB`, `MiB`, `GiB` or `TiB`. `1G`, `1Gi` and `1GB` all mean `1GiB`. |
| list | Elements separated by commas, or a TOML array. |
| path | Relative to the working directory. `~` is the home directory. |

Kafka's tools and client libraries must send plain numbers. In TOML, quote a value with a unit, and a name that begins another
name in the file, such as `\"max.connections\"` beside `max.connections.per.ip`.

## Broker settings

The broker reads these at its start.
";

const LIVE_HEAD: &str = "
### Live settings

`ottla config set` and `kafka-configs` can change these while the broker runs. Kafka's other broker settings are accepted without
effect, unless they promise a protection, as `create.topic.policy.class.name` does.
";

const TOPIC_HEAD: &str = "
## Topic settings

The live broker settings in parentheses change the default for all topics. If you give several, the first in the list counts.
";

const GROUP_HEAD: &str = "
## Group settings

Set these with `ottla config set --group GROUP`.
";

const BOUNDS_HEAD: &str = "
These live broker settings limit the values that a group can choose:

| setting | default | valid |
|---|---|---|
";

/// The whole page. A broker setting and the topic or group setting that overrides it share one description.
fn page() -> String {
    let (bounds, broker): (Vec<&Setting>, Vec<&Setting>) = listed(BROKER)
        .filter(|it| !TOPIC.iter().any(|topic| topic.broker.contains(&it.name)))
        .partition(|it| is_bound(it.name));
    let overrides = listed(GROUP).filter(|it| !it.broker.is_empty()).map(|it| it.name);
    [
        HEAD,
        &table(broker.iter().copied().filter(|it| !it.dynamic)),
        LIVE_HEAD,
        &table(broker.iter().copied().filter(|it| it.dynamic)),
        TOPIC_HEAD,
        &table(listed(TOPIC)),
        GROUP_HEAD,
        &table(listed(GROUP).filter(|it| it.broker.is_empty())),
        "The same holds for Kafka's internal group settings, such as `streams.num.warmup.replicas`.\n",
        &format!("\nThese override the broker setting with the prefix `group.`: {}.\n", quoted(overrides)),
        BOUNDS_HEAD,
        &String::from_iter(bounds.into_iter().map(|it| cells(it) + "\n")),
    ]
    .concat()
}

/// Whether this broker setting limits a setting of groups.
fn is_bound(name: &str) -> bool {
    name == STANDBYS_MAX || BOUNDS.iter().any(|&(_, min, max)| name == min || name == max)
}

fn listed(table: &'static [Setting]) -> impl Iterator<Item = &'static Setting> {
    table.iter().filter(|setting| !setting.internal)
}

/// A table of the settings that have an effect, and then the names of the others.
fn table(settings: impl Iterator<Item = &'static Setting>) -> String {
    let (acting, stored): (Vec<&Setting>, Vec<&Setting>) = settings.partition(|it| it.acts);
    let mut text = String::from("\n| setting | default | valid | meaning |\n|---|---|---|---|\n");
    text.extend(acting.into_iter().map(|it| format!("{} {} |\n", cells(it), it.doc)));
    if !stored.is_empty() {
        let stored = Vec::from_iter(stored.into_iter().map(names)).join(", ");
        text.extend(["\nThese are checked and stored, but have no effect: ", &stored, ".\n"]);
    }
    text
}

/// The start of a row, without the meaning.
fn cells(setting: &Setting) -> String {
    let valid = match (setting.valid.to_string(), setting.kind) {
        (valid, Kind::List) if valid.is_empty() => "list".into(),
        (valid, _) => valid,
    };
    format!("| {} | {} | {valid} |", names(setting), default(setting))
}

fn names(setting: &Setting) -> String {
    let own = quoted(setting.names());
    if setting.broker.is_empty() {
        own
    } else {
        format!("{own} ({})", quoted(setting.broker.iter().copied()))
    }
}

fn quoted(names: impl Iterator<Item = &'static str>) -> String {
    Vec::from_iter(names.map(|name| format!("`{name}`"))).join(", ")
}

fn default(setting: &Setting) -> String {
    match (setting.kind, setting.default) {
        (_, None | Some("")) => String::new(),
        (Kind::Size, Some(bytes))
            if let Ok(bytes) = bytes.parse::<u64>()
                && bytes.is_multiple_of(1 << 20) =>
        {
            format!("{} MiB", bytes >> 20)
        }
        (_, Some(text)) => format!("`{text}`"),
    }
}

#[test]
fn the_page_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/settings.md");
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, page()).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        committed == page(),
        "docs/reference/settings.md is out of date: run UPDATE_DOCS=1 cargo test -p ottla-settings page",
    );
}

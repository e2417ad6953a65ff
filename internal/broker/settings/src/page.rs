//! Generates the page `docs/reference/settings.md` from the tables, and tests that it is up to date. `UPDATE_DOCS=1
//! cargo test -p ottla-settings page` writes it.

use std::{env, fs, path::Path};

use crate::{
    table::{BROKER, GROUP, Setting, TOPIC},
    value::Kind,
};

const HEAD: &str = "\
# Settings

<!-- Generated from internal/broker/settings/src/table/ by `UPDATE_DOCS=1 cargo test -p ottla-settings page`. -->

`ottla serve` reads its settings from a file (`--config ottla.toml`), from variables of the environment and from flags.
Flags override variables, and variables override the file. Settings that Kafka also has use Kafka's names. [Operating a
broker](../run/operating.md#configuration) has examples.

| in the file | in the environment | as a flag | meaning |
|---|---|---|---|
| `data` | `OTTLA_SET_DATA` | `--data DIR` | The data directory. The default is `ottla-data` in the working directory. |
| `listen` | `OTTLA_SET_LISTEN` | `--listen HOST:PORT` | The address to listen on. You can set several. The default is `127.0.0.1:9092`, and also `[::1]:9092` if the host has IPv6. Port 0 selects a free port. |
| `advertise` | `OTTLA_SET_ADVERTISE` | `--advertise HOST:PORT` | The address that clients are told to connect to. The default is the address they connected to. |
| `memory` | `OTTLA_SET_MEMORY` | `--memory SIZE` | Short for `memory.budget`. |
| `[topics.NAME]` | | | A topic that the broker creates when it starts. |
| `any.setting = value` | `OTTLA_SET_ANY_SETTING` | `--set any.setting=value` | A broker setting from the table below. |

In the file, put a name in quotes if it is also the beginning of another name in the file, such as `\"max.connections\"` beside
`max.connections.per.ip`. If a setting is unknown or has an invalid value, `ottla serve` ends with exit code 2 and a message that says
where the setting was given.

| value | how to write it |
|---|---|
| a time | A number in the unit that the name of the setting gives, or a number with `ms`, `s`, `min`, `h`, `d`, `w` or `y`, such as `7d` or `1h30min`. A year has 365.25 days. |
| a size | A number of bytes, or a number with `KiB`, `MiB`, `GiB` or `TiB`. `1G`, `1Gi` and `1GB` all mean `1GiB`. |
| a list | Elements separated by commas, or a TOML array. `super.users` has semicolons instead of commas. |
| a path | `~` at its start means the home directory. |

Units work in the file, in variables and flags, in the console and the HTTP API, and in `ottla config set`, `ottla topic` and `ottla quota set`. In TOML, put a
value with a unit in quotes. Kafka's tools and client libraries must send plain numbers.

If a value has the right type but cannot mean anything, such as `admin` instead of `User:admin` in `super.users`, the broker
starts and prints a warning. `ottla serve --show-config` prints these warnings too.
";

const BROKER_HEAD: &str = "
## Broker settings

Clients can change the settings that say `yes` under \"live\" while the broker runs, for example with
`kafka-configs --alter --entity-type brokers`. The change acts at once, is stored in the data directory, and overrides the
file and the flags. All other settings are read when the broker starts. Settings marked with * are only checked, stored and
reported. They have no effect.

Clients can also set the broker settings of Kafka that this table lacks. Those have no effect either. Their descriptions and the log say so.
The broker refuses one that would promise a protection, such as `create.topic.policy.class.name`.

";

const GROUP_HEAD: &str = "
## Group settings

Clients can give these settings to a single group, for example with `kafka-configs --alter --entity-type groups`. If a
setting is not given, the group uses the broker setting that the last column names. Settings marked with * have no effect.
Kafka's internal group settings, such as `streams.num.warmup.replicas`, are accepted too, and have no effect.

";

const TOPIC_HEAD: &str = "
## Topic settings

These settings are given when a topic is created. If a setting is not given, the topic uses the broker setting in the last
column, if that one is given, or else the default. Ottla checks, stores and reports all of Kafka's topic settings as Kafka
does. Settings marked with * have no effect, either because they are not implemented yet or because Ottla does not need them.

";

/// The whole page.
fn page() -> String {
    let mut page = String::from(HEAD);
    page.push_str(BROKER_HEAD);
    page.push_str("| setting | type | default | valid | meaning | live |\n|---|---|---|---|---|---|\n");
    for setting in BROKER.iter().filter(|setting| !setting.internal) {
        page.push_str(&row(setting, if setting.dynamic { "yes" } else { "" }));
    }
    for (head, table) in [(TOPIC_HEAD, TOPIC), (GROUP_HEAD, GROUP)] {
        page.push_str(head);
        page.push_str(
            "| setting | type | default | valid | meaning | broker setting |\n|---|---|---|---|---|---|\n",
        );
        for setting in table.iter().filter(|setting| !setting.internal) {
            let broker: Vec<_> = setting.broker.iter().map(|name| format!("`{name}`")).collect();
            page.push_str(&row(setting, &broker.join(", ")));
        }
    }
    page
}

/// A row with this text in the last column.
fn row(setting: &Setting, last: &str) -> String {
    let names: Vec<String> = setting.names().map(|name| format!("`{name}`")).collect();
    format!(
        "| {}{} | {} | {} | {} | {} | {last} |\n",
        names.join(", "),
        if setting.acts { "" } else { " *" },
        match setting.kind {
            Kind::Size => "size",
            kind => kind.kafka_name(),
        },
        default(setting),
        setting.valid,
        setting.doc,
    )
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

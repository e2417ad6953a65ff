//! `OTTLA_KAFKA_SCRIPTS_FORMAT=ottla`: the output and the exit codes of Ottla 0.4.0, whose scripts called `ottla`'s commands.

use std::env;

use clap::{FromArgMatches, Subcommand};
use ottla_cli::Command;

use crate::{
    args::Args,
    connection,
    error::{Result, usage},
    script::Script,
    settings,
};

/// In 0.4.0, every script accepted these flags, even if they had no effect.
pub const TOLERATED_FLAGS: &str =
    "--exclude-internal --from-beginning --property= --reader-property= --formatter-property=";
const VARIABLE: &str = "OTTLA_KAFKA_SCRIPTS_FORMAT";
const CREATES_TOPICS: &str = "-Xallow.auto.create.topics=true";

pub fn is_chosen() -> Result<bool> {
    match env::var(VARIABLE).unwrap_or_default().as_str() {
        "" | "kafka" => Ok(false),
        "ottla" => Ok(true),
        _ => Err(usage(format!("{VARIABLE} must be kafka or ottla"))),
    }
}

/// The command of `ottla` that runs instead of the script, if there is one.
pub fn command(script: &Script, args: &Args, connection: &[String]) -> Result<Option<Command>> {
    // Kafka's script cannot change the number of replicas, so this call has no other format.
    let applies = is_chosen()? || args.has("alter") && args.has("replication-factor");
    let Some(words) = applies.then(|| translate(script, args)).flatten() else { return Ok(None) };
    let parser = Command::augment_subcommands(clap::Command::new("ottla").no_binary_name(true));
    let matches = parser.get_matches_from(words.iter().chain(connection));
    Ok(Some(Command::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())))
}

/// Returns `None` if 0.4.0 refused the call, or printed Kafka's format.
fn translate(script: &Script, args: &Args) -> Option<Vec<String>> {
    let action = args.at_most_one_of("create describe alter delete").ok()?;
    let start = if args.has("from-beginning") { "--from=beginning" } else { "--from=end" };
    let command: &[&str] = match (script.name, action) {
        ("kafka-topics", Some("delete")) => &["topic", "delete", "--yes"],
        ("kafka-topics", Some(action)) => &["topic", action],
        ("kafka-configs", Some("alter")) => &["config", "set", "--topic"],
        ("kafka-configs", Some("describe")) if args.has("topic entity-name") => &["config", "get", "--topic"],
        ("kafka-consumer-groups", Some("describe")) => &["group", "describe"],
        ("kafka-console-producer", None) => &["produce", "--quiet", CREATES_TOPICS],
        ("kafka-console-consumer", None) => &["consume", "--null=null", CREATES_TOPICS, start],
        _ => return None,
    };
    let mut words =
        Vec::from_iter(command.iter().copied().chain(args.value("topic entity-name")).map(String::from));
    let mut has_keys = false;
    let mut separator = r"\t";
    for (flag, value) in args.iter() {
        match flag {
            "group" if script.name == "kafka-consumer-groups" => words.push(value.into()),
            "group" if script.name == "kafka-configs" => return None,
            "if-exists" if action != Some("delete") => return None,
            "if-exists" | "if-not-exists" => words.push(format!("--{flag}")),
            "group" | "partition" | "partitions" | "replication-factor" => {
                words.push(format!("--{flag}={value}"))
            }
            "config" => words.push(format!("--set={value}")),
            "max-messages" => words.push(format!("--count={value}")),
            "timeout-ms" => words.push(format!("--idle={value}ms")),
            "add-config" => {
                let settings = settings::of_list(&value.replace(' ', "")).ok()?;
                words.extend(settings.iter().map(|(name, value)| format!("{name}={value}")));
            }
            "property" | "reader-property" | "formatter-property" => match value.split_once('=')? {
                ("parse.key" | "print.key", value) => has_keys = value == "true",
                ("key.separator", value) => separator = value,
                _ => return None,
            },
            "entity-type" if value == "topics" => {}
            "topic" | "entity-name" | "all-groups" | "exclude-internal" | "from-beginning" => {}
            _ if Some(flag) == action || connection::FLAGS.contains(&format!("-{flag}=")) => {}
            _ => return None,
        }
    }
    words.extend(has_keys.then(|| format!("--key-separator={separator}")));
    words.push(format!("--timeout={}ms", connection::TIMEOUT_MS));
    Some(words)
}

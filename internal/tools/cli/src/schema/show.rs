//! `ottla schema list` and `show`.

use std::io::{self, IsTerminal};

use ottla_cli_shared::registry::{self, BrokerRegistry, Reference, Version, path_segment, version_path};
use serde::Deserialize;
use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    table::{Format, Table, row},
    terminal,
};

/// Deeper JSON is not indented further.
const INDENT_MAX: usize = 40;

#[derive(Debug, clap::Args)]
pub struct ListFlags {
    /// List the versions of this subject
    #[arg(value_parser = super::subject)]
    subject: Option<String>,
    /// Only subjects whose name contains this text
    #[arg(long, value_name = "TEXT", conflicts_with = "subject")]
    search: Option<String>,
    /// Include soft-deleted subjects and versions
    #[arg(long)]
    deleted: bool,
}

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The subject, such as orders-value
    #[arg(required_unless_present = "id", value_parser = super::subject)]
    subject: Option<String>,
    /// The version
    #[arg(value_name = "VERSION", default_value = "latest", value_parser = super::version)]
    number: String,
    /// The schema with this id
    #[arg(long, conflicts_with = "subject")]
    id: Option<u32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    subject: String,
    schema_type: Option<String>,
    versions: usize,
    version: i32,
    id: i32,
    compatibility_level: String,
    deleted: bool,
}

#[derive(Deserialize)]
struct SubjectVersion {
    subject: String,
    version: i32,
}

pub fn list(flags: &ListFlags, registry: &BrokerRegistry, context: &Context) -> Result {
    let deleted = flags.deleted;
    let Some(subject) = &flags.subject else {
        let search = path_segment(flags.search.as_deref().unwrap_or_default());
        let all = registry.list(&format!("/subjects?summary=true&deleted={deleted}&search={search}"))?;
        let rows = all.into_iter().map(|it: Summary| {
            row![
                it.subject,
                it.schema_type,
                it.versions,
                it.version,
                it.id,
                it.compatibility_level,
                it.deleted
            ]
        });
        let table = Table::of(&["subject", "type", "versions", "latest", "id", "level", "deleted"], rows);
        return context.print_or(&table, "No subject matches. `ottla schema add` adds one.");
    };
    let mut table = Table::new(&["version", "id", "type", "deleted", "references"]);
    for number in
        registry.list::<i32>(&format!("/subjects/{}/versions?deleted={deleted}", path_segment(subject)))?
    {
        let it: Version = registry.get(&(version_path(subject, number) + "?deleted=true"))?;
        let references = Vec::from_iter(it.schema.references.iter().map(as_flag));
        table.push(row![number, it.id, it.schema.format.name(), it.is_deleted, references]);
    }
    context.print(&table)
}

/// Only the schema goes to the standard output, so that `add` can read it back.
pub fn run(flags: &Flags, registry: &BrokerRegistry, context: &Context) -> Result {
    let path = match flags.id {
        None => version_path(flags.subject.as_deref().unwrap_or_default(), &flags.number),
        Some(id) => {
            let subject_versions: Vec<SubjectVersion> =
                registry.get(&format!("/schemas/ids/{id}/versions?deleted=true&limit=1"))?;
            let subject_version = subject_versions
                .first()
                .ok_or_else(|| Failure::new(Exit::NotFound, format!("there is no schema {id}")))?;
            version_path(&subject_version.subject, subject_version.version)
        }
    };
    let Version { subject, number, id, guid, is_deleted, schema } =
        registry.get(&(path + "?deleted=true"))?;
    if context.format == Format::Json {
        let object = json!([{
            "subject": subject, "version": number, "id": id, "guid": guid, "deleted": is_deleted,
            "type": schema.format, "references": schema.references, "schema": schema.text,
            "metadata": schema.metadata, "rule_set": schema.rule_set,
        }]);
        return terminal::print(&terminal::escaped_json(&format!("{object}\n")));
    }
    let mut text = schema.text;
    if context.format == Format::Table {
        let state = if is_deleted { ", soft-deleted" } else { "" };
        terminal::note(&format!("Version {number} of {subject}: {}, id {id}{state}", schema.format.name()));
        schema.references.iter().for_each(|it| terminal::note(&format!("Reference: {}", as_flag(it))));
        if schema.format != registry::Format::Protobuf {
            text = indented(&text);
        }
    }
    if io::stdout().is_terminal() {
        text = text.replace('\t', "    ").lines().map(|line| terminal::escaped(line) + "\n").collect();
    }
    text.extend((!text.ends_with('\n')).then_some('\n'));
    terminal::print(&text)
}

fn as_flag(Reference { name, subject, version }: &Reference) -> String {
    format!("{name}={subject}:{version}")
}

/// Lays JSON out. A parser would sort its keys and round its numbers.
fn indented(json: &str) -> String {
    let mut text = String::new();
    let mut depth = 0usize;
    let mut chars = json.chars().peekable();
    let line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENT_MAX)));
    while let Some(char) = chars.next() {
        if matches!(char, '}' | ']') {
            depth = depth.saturating_sub(1);
            text += &line(depth);
        }
        text.extend((!char.is_ascii_whitespace()).then_some(char));
        match char {
            '"' => {
                while let Some(char) = chars.next() {
                    text.push(char);
                    match char {
                        '\\' => text.extend(chars.next()),
                        '"' => break,
                        _ => {}
                    }
                }
            }
            '{' | '[' if matches!(chars.peek(), Some('}' | ']')) => text.extend(chars.next()),
            '{' | '[' => {
                depth += 1;
                text += &line(depth);
            }
            ',' => text += &line(depth),
            ':' => text.push(' '),
            _ => {}
        }
    }
    text
}

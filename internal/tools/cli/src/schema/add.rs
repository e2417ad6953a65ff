//! `ottla schema add` and `check`.

use std::path::PathBuf;

use ottla_cli_shared::registry::{
    BrokerRegistry, Format, Reference, Refusal, Schema, Version, path_segment, version_path,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::file;
use crate::{
    context::Context,
    failure::{Failure, Result},
    table::{self, Table, row},
    terminal::{self, Consent},
};

const INCOMPATIBLE: u16 = 409;

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The subject. Serializers use TOPIC-value and TOPIC-key
    #[arg(value_parser = super::subject)]
    subject: String,
    /// The schema; - is the standard input
    file: PathBuf,
    /// avro, protobuf or json [default: by the file's name and contents]
    #[arg(long = "type", value_name = "TYPE", value_parser = format)]
    format: Option<Format>,
    /// A schema that the file uses. NAME is an Avro type, a Protobuf import or a $ref. Can be repeated
    #[arg(long, short, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    reference: Vec<Reference>,
    /// Sort properties and qualify names first
    #[arg(long)]
    normalize: bool,
}

#[derive(Debug, clap::Args)]
pub struct AddFlags {
    #[command(flatten)]
    schema: Flags,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Deserialize)]
struct Verdict {
    messages: Vec<String>,
}

/// An answer of the registry. It leaves out an empty list of warnings.
#[derive(Deserialize)]
struct Warned<T> {
    #[serde(flatten)]
    answer: T,
    #[serde(default)]
    warnings: Vec<String>,
}

/// A file for a subject.
struct Submission<'a> {
    flags: &'a Flags,
    registry: &'a BrokerRegistry,
    body: Value,
}

pub fn run(flags: &AddFlags, registry: &BrokerRegistry, context: &Context) -> Result {
    let AddFlags { schema: flags, consent } = flags;
    let mut submission = Submission::read(flags, registry)?;
    let mut known = submission.look_up()?;
    let mut replaced = None;
    if let Some(earlier) = &known
        && let Some(latest) = registry.find::<Version>(&version_path(&flags.subject, "latest"))?
        && latest.id != earlier.id
    {
        // Without the question, a script that adds a subject's whole history would add it again in each run.
        consent.ask(&format!(
            "The schema is version {} of {}, but version {} is the latest. Add it again as the latest?",
            earlier.number, earlier.subject, latest.number
        ))?;
        submission.body["version"] = Reference::LATEST.into();
        replaced = Some(latest.number);
        known = None;
    }
    let is_new = known.is_none();
    let register = || submission.post("", "/versions");
    let version: Version = match known.map_or_else(register, Ok) {
        Err(Refusal::Answered { status: INCOMPATIBLE, .. }) => {
            return submission.refuse(submission.differences()?, context);
        }
        version => version?,
    };
    // Brokers before 0.7 answer with the earlier version.
    if let Some(latest) = replaced.filter(|it| *it > version.number) {
        return Err(Failure::other(format!(
            "the registry cannot roll back, so version {latest} stays the latest"
        ))
        .hint("Remove the later versions with `ottla schema delete`."));
    }
    let row = row![version.subject, version.number, version.id, version.schema.format.name(), is_new];
    context.print_changes(&Table::of(&["subject", "version", "id", "type", "new"], [row]), |row| {
        let start = if is_new { "Added" } else { "The schema is already" };
        format!("{start} version {} of {}: {}, id {}.", row[1], row[0], row[3], row[2])
    })
}

pub fn check(flags: &Flags, registry: &BrokerRegistry, context: &Context) -> Result {
    let submission = Submission::read(flags, registry)?;
    // The registry takes a schema that it has already, whatever has followed it.
    let known = submission.look_up()?.map(|it| it.number);
    let differences = if known.is_some() { Vec::new() } else { submission.differences()? };
    if !differences.is_empty() {
        return submission.refuse(differences, context);
    }
    let is_first = registry.find::<Version>(&version_path(&flags.subject, "latest"))?.is_none();
    context.print_changes(&verdict(&flags.subject, true, differences), |row| match known {
        Some(number) => format!("The schema is already version {number} of {}.", row[0]),
        None if is_first => format!("The schema is valid, and would be the first of {}.", row[0]),
        None => format!("The schema is compatible with {}.", row[0]),
    })
}

impl<'a> Submission<'a> {
    fn read(flags: &'a Flags, registry: &'a BrokerRegistry) -> Result<Self> {
        let text = file::read(&flags.file)?;
        let format = flags.format.map_or_else(|| file::format(&flags.file, &text), Ok)?;
        let schema = Schema { format, text, references: flags.reference.clone(), ..Schema::default() };
        Ok(Self { flags, registry, body: json!(schema) })
    }

    /// Sends the schema, and prints the warnings of the answer.
    fn post<T: DeserializeOwned>(&self, before: &str, after: &str) -> Result<T, Refusal> {
        let subject = path_segment(&self.flags.subject);
        let normalize = self.flags.normalize;
        let target =
            format!("{before}/subjects/{subject}{after}?normalize={normalize}&verbose=true&warnings=true");
        let Warned { answer, warnings } = self.registry.call("POST", &target, &self.body)?;
        for warning in warnings {
            terminal::note(&format!("warning: {warning}"));
        }
        Ok(answer)
    }

    fn look_up(&self) -> Result<Option<Version>> {
        match self.post("", "") {
            Err(Refusal::Answered { status: 404, .. }) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    fn differences(&self) -> Result<Vec<String>> {
        Ok(self.post::<Verdict>("/compatibility", "/versions")?.messages)
    }

    /// Prints a line for each difference, and fails.
    fn refuse(&self, differences: Vec<String>, context: &Context) -> Result {
        let subject = &self.flags.subject;
        if context.format == table::Format::Json {
            context.print(&verdict(subject, false, differences))?;
        } else {
            terminal::print(&String::from_iter(differences.iter().map(|it| terminal::escaped(it) + "\n")))?;
        }
        Err(Failure::other(format!("the schema is incompatible with {subject}")).hint(format!(
            "Change the schema, or choose other rules with `ottla schema config {} --level LEVEL`.",
            terminal::quoted(subject)
        )))
    }
}

fn verdict(subject: &str, is_compatible: bool, differences: Vec<String>) -> Table {
    Table::of(&["subject", "compatible", "differences"], [row![subject, is_compatible, differences]])
}

fn format(text: &str) -> Result<Format, &'static str> {
    Format::named(&text.to_ascii_uppercase()).ok_or("write avro, protobuf or json")
}

fn reference(text: &str) -> Result<Reference, &'static str> {
    let (name, subject_version) = text.split_once('=').ok_or("write NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let numbered =
        subject_version.rsplit_once(':').and_then(|(subject, number)| Some((subject, number.parse().ok()?)));
    let (subject, version) = numbered
        .unwrap_or((subject_version.strip_suffix(":latest").unwrap_or(subject_version), Reference::LATEST));
    Ok(Reference { name: name.into(), subject: super::subject(subject)?, version })
}

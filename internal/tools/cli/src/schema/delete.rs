//! `ottla schema delete`.

use ottla_cli_shared::registry::{BrokerRegistry, Version, path_segment, version_path};
use serde_json::Value;

use super::counted;
use crate::{
    context::Context,
    failure::Result,
    table::{Table, row},
    terminal::Consent,
};

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The subject
    #[arg(value_parser = super::subject)]
    subject: String,
    /// A number, or latest [default: all versions]
    #[arg(value_name = "VERSION", value_parser = super::version)]
    number: Option<String>,
    /// Also remove the schemas, so that nobody can decode their records [default: only hide the versions]
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(flags: &Flags, registry: &BrokerRegistry, context: &Context) -> Result {
    let Flags { subject, number, permanent, consent } = flags;
    let chosen = version_path(subject, number.as_deref().unwrap_or("latest"));
    let found: Version = registry.get(&format!("{chosen}?deleted={permanent}"))?;
    // The question names the real subject of an alias. And a repeated call with `latest` would delete another version.
    let subject = &found.subject;
    let (path, numbers, name) = if number.is_some() {
        (version_path(subject, found.number), vec![found.number], format!("version {}", found.number))
    } else {
        let path = format!("/subjects/{}", path_segment(subject));
        let numbers: Vec<i32> = registry.list(&format!("{path}/versions?deleted={permanent}"))?;
        let name = counted(numbers.len(), "version");
        (path, numbers, name)
    };
    consent.ask(&match permanent {
        true => format!("Delete {name} of {subject} permanently, even if records still need the schema?"),
        false => format!("Delete {name} of {subject}?"),
    })?;
    if !found.is_deleted {
        registry.call::<Value>("DELETE", &path, &Value::Null)?;
    }
    if *permanent {
        let removed = registry.call::<Value>("DELETE", &format!("{path}?permanent=true"), &Value::Null);
        removed.map_err(|it| crate::Failure::from(it).within("the deletion is only soft"))?;
    }
    let table = Table::of(&["subject", "versions", "permanent"], [row![subject, numbers, *permanent]]);
    context.print_changes(&table, |row| match permanent {
        true => format!("Deleted {name} of {} permanently.", row[0]),
        false => format!("Soft-deleted {name} of {}. Records stay readable.", row[0]),
    })
}

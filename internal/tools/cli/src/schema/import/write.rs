//! Makes the changes of a plan in the mode IMPORT, and leaves that mode again, also after a failure or a signal.

use ottla_cli_shared::registry::{BrokerRegistry, Refusal, Version, path_segment};
use serde_json::{Value, json};

use super::{contents::Contents, plan::Plan};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    schema::settings::{self, IMPORT, READWRITE, set_config, set_mode},
    terminal::{self, quoted},
};

pub fn run(plan: &Plan<'_>, source: &Contents, registry: &BrokerRegistry, context: &Context) -> Result {
    let interrupt = Interrupt::listen()?;
    let copied = match set_mode(registry, "", Some(IMPORT)) {
        Err(failure) if failure.exit == Exit::Denied => return Err(failure),
        entered => entered.and_then(|()| copy(plan, source, registry, &interrupt)),
    };
    let mut modes = plan.modes.clone();
    // An import that was killed has left this mode behind.
    modes.retain(|_, mode| mode != IMPORT);
    modes.entry(String::new()).or_insert(READWRITE.into());
    if copied.is_ok() {
        modes.extend(source.modes.clone());
    }
    let command = |subject: &str, mode: &str| {
        let name = if subject.is_empty() { String::new() } else { format!(" {}", quoted(subject)) };
        format!("`ottla schema config{name} --mode {}{}`", quoted(mode), context.cluster_flags)
    };
    for (subject, mode) in &modes {
        let Err(failure) = set_mode(registry, subject, Some(mode)) else { continue };
        let is_outage = failure.exit == Exit::Unreachable;
        let hint = format!("Run the import again, or {}.", command(subject, mode));
        context.fail(failure.within("cannot set the mode after the import").hint(hint));
        if is_outage {
            break;
        }
    }
    if copied.is_ok() && settings::is_read_only(&modes[""]) {
        terminal::note(&format!(
            "The registry is read-only. {} lets it take new schemas.",
            command("", READWRITE)
        ));
    }
    copied.map_err(|it| it.hint("The import is incomplete. The same command continues it."))
}

fn copy(plan: &Plan<'_>, source: &Contents, registry: &BrokerRegistry, interrupt: &Interrupt) -> Result {
    let go_on =
        || if interrupt.has_arrived() { Err(Failure::new(Exit::Interrupted, "interrupted")) } else { Ok(()) };
    // This comes first, so that no producer takes an id of the source after an interruption.
    if source.highest_id > 0 {
        registry.call::<Value>("POST", &format!("/schemas/ids/{}/reserve", source.highest_id), &json!({}))?;
    }
    // A subject's own mode would override that of the registry.
    for subject in plan.modes.keys().filter(|it| !it.is_empty()) {
        set_mode(registry, subject, None)?;
    }
    for (done, version) in plan.changes.iter().enumerate() {
        go_on()?;
        terminal::progress(&format!("Imported {done} of {} versions", plan.changes.len()));
        let subject_version = format!("version {} of {}", version.number, version.subject);
        register(version, plan, registry).map_err(|it| Failure::from(it).within(&subject_version))?;
    }
    for (subject, config) in &source.configs {
        go_on()?;
        set_config(registry, subject, config).map_err(|it| it.within(&settings::path("config", subject)))?;
    }
    Ok(())
}

fn register(version: &Version, plan: &Plan<'_>, registry: &BrokerRegistry) -> Result<Value, Refusal> {
    let schema = plan.schemas.get(&version.id).unwrap_or(&version.schema).clone();
    let target = format!("/subjects/{}/versions", path_segment(&version.subject));
    registry.call("POST", &target, &json!(Version { schema, ..version.clone() }))
}

//! The routes `/config` and `/mode`, for a subject or for the whole registry.

use std::ops::Bound;

use serde_json::{Value, json};

use super::{
    Action, Answer, Request, no_route,
    request::{small_object, too_large_contract},
};
use crate::{
    Error,
    compatibility::Level,
    config::{self, LEVEL_FIELD},
    contracts::CONTRACT_BYTES_MAX,
    error::Code,
    index::{GLOBAL, Index},
    registry::Planned,
    rows::{Mode, SettingsHead, to_json},
};

/// The name of the level in a `PUT`.
const NEW_LEVEL_FIELD: &str = "compatibility";

impl Request<'_> {
    pub(super) async fn settings(&self, method: &str, kind: &str, subject: &str) -> Answer {
        let describe = if kind == "config" { describe_config } else { describe_mode };
        if method == "GET" {
            if subject != GLOBAL {
                self.check(Action::Read, subject)?;
            }
            return describe(&self.registry.index(), subject, self.flag("defaultToGlobal"));
        }
        self.check(Action::Configure, subject)?;
        let plan = |index: &Index| {
            let mut settings = index.settings(subject).cloned().unwrap_or_default();
            if kind == "config" {
                index.check_writable(subject)?;
            }
            let old = || describe(index, subject, false).map_err(|_| Error::no_subject(subject));
            let answer = match (method, kind) {
                ("PUT", "config") => self.set_config(&mut settings)?,
                ("PUT", _) => self.set_mode(index, subject, &mut settings)?,
                ("DELETE", "config") => old().inspect(|_| settings.config.clear())?,
                ("DELETE", _) => old().inspect(|_| settings.mode = None)?,
                _ => return Err(no_route(method)),
            };
            // A full registry must still be able to leave a mode.
            if method == "PUT" && subject != GLOBAL && (kind == "config" || index.settings(subject).is_none())
            {
                self.registry.check_space(index)?;
            }
            let mut rows = vec![settings.row(subject)];
            if (method, kind, subject) == ("DELETE", "mode", GLOBAL) && self.flag("recursive") {
                for (subject, settings) in index.with_own_mode() {
                    self.check(Action::Configure, subject)?;
                    rows.push(SettingsHead { mode: None, ..settings.clone() }.row(subject));
                }
            }
            Ok(Planned { rows, answer })
        };
        let answer = self.registry.change(&plan).await?;
        let change = if kind == "config" {
            "changed the configuration of schemas"
        } else {
            "changed the mode of schemas"
        };
        self.caller.audit(change, subject);
        Ok(answer)
    }

    /// The fields that the body lacks keep their values.
    fn set_config(&self, settings: &mut SettingsHead) -> Answer {
        let mut given = small_object(self.body)?;
        let [new, read] = [NEW_LEVEL_FIELD, LEVEL_FIELD].map(|name| given.remove(name).filter(|it| it != ""));
        let level = new.or(read);
        settings.config.extend(given.clone());
        let warnings = config::warnings(&given);
        // A misspelled name must not look like a success.
        if level.is_some() || !config::has_known_field(&given) {
            let level = Level::named(level.as_ref().and_then(Value::as_str).unwrap_or_default())?.name;
            settings.config.insert(LEVEL_FIELD.into(), level.into());
            given.insert(NEW_LEVEL_FIELD.into(), level.into());
        }
        if to_json(&settings.config).len() > CONTRACT_BYTES_MAX {
            return Err(too_large_contract());
        }
        if !warnings.is_empty() {
            given.insert("warnings".into(), warnings.into());
        }
        Ok(to_json(&given))
    }

    fn set_mode(&self, index: &Index, subject: &str, settings: &mut SettingsHead) -> Answer {
        let name = small_object(self.body)?.get("mode").and_then(Value::as_str).map(str::to_ascii_uppercase);
        let mode: Mode = serde_json::from_value(name.into()).map_err(|_| {
            Code::InvalidMode
                .because("Invalid mode. It must be READWRITE, READONLY, READONLY_OVERRIDE or IMPORT")
        })?;
        if mode == Mode::Import {
            // An import chooses ids, which all subjects share.
            self.check(Action::Configure, GLOBAL)?;
            let has_versions = match subject {
                GLOBAL => index.subjects(Bound::Unbounded).flat_map(|it| it.1).any(|it| !it.is_deleted),
                _ => index.versions(subject, false).next().is_some(),
            };
            if has_versions && index.mode(subject) != Mode::Import && !self.flag("force") {
                return Err(Code::NotPermitted
                    .because("there are schemas already, so the mode IMPORT needs force=true"));
            }
        }
        settings.mode = Some(mode);
        Ok(json!({ "mode": mode }).to_string())
    }
}

fn describe_config(index: &Index, subject: &str, inherits: bool) -> Answer {
    let own = || index.settings(subject).map(|it| it.config.clone()).unwrap_or_default();
    let inherits = inherits || subject == GLOBAL;
    let mut config = if inherits { config::effective(index, subject) } else { own() };
    if config.is_empty() && !inherits {
        return Err(Code::NoSubjectConfig
            .because(format!("the subject '{subject}' has no level of compatibility of its own")));
    }
    config.insert(LEVEL_FIELD.into(), Level::of(index, subject).name.into());
    Ok(to_json(&config))
}

fn describe_mode(index: &Index, subject: &str, inherits: bool) -> Answer {
    let own = index.settings(subject).and_then(|it| it.mode);
    let mode = if inherits || subject == GLOBAL { Some(index.mode(subject)) } else { own };
    let mode = mode.ok_or_else(|| {
        Code::NoSubjectMode.because(format!("the subject '{subject}' has no mode of its own"))
    })?;
    Ok(json!({ "mode": mode }).to_string())
}

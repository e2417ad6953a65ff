//! Reads the client properties of a named profile.
//!
//! No error repeats a value, because it may be a password.

use std::path::Path;

use toml::de::{DeTable, DeValue};

use crate::{
    client_properties::Pair,
    failure::{Failure, Result},
    home, lookup,
    profile_file::{self, parse, read},
};

/// The properties of a profile.
pub fn named(name: &str) -> Result<Vec<Pair>> {
    let path = profile_file::path()?;
    let file = path.display();
    let text = read(&path)?;
    let profiles = parse(&path, &text)?;
    let Some(DeValue::Table(profile)) = profiles.get(name).map(|it| it.get_ref()) else {
        let hint = lookup::suggestion(name, profiles.keys().map(|it| it.get_ref()));
        let hint = hint.unwrap_or_else(|| "`ottla profile list` lists the profiles.".into());
        return Err(Failure::usage(format!("{file} has no profile {name}")).hint(hint));
    };
    let mut pairs = Vec::new();
    flatten("", profile, &mut pairs)
        .map_err(|name| Failure::usage(format!("{file}: put the value of {name} in quotes")))?;
    // The profile must work in every directory.
    for (_, value) in pairs
        .iter_mut()
        .filter(|(name, value)| name.ends_with(".location") && !["", "probe"].contains(&&**value))
    {
        let beside = path.parent().unwrap_or(Path::new("")).join(&value);
        *value = home::at_home(Path::new(value)).unwrap_or(beside).display().to_string();
    }
    Ok(pairs)
}

/// Joins the names of nested tables, which is how TOML reads `sasl.username`. The error is the name of a bad value.
fn flatten(prefix: &str, table: &DeTable<'_>, pairs: &mut Vec<Pair>) -> Result<(), String> {
    for (key, value) in table {
        let name = format!("{prefix}{}", key.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) => flatten(&format!("{name}."), inner, pairs)?,
            value => pairs.push((name.clone(), as_text(value).ok_or(name)?)),
        }
    }
    Ok(())
}

fn as_text(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        DeValue::Array(values) => {
            Some(values.iter().map(|it| as_text(it.get_ref())).collect::<Option<Vec<_>>>()?.join(","))
        }
        _ => None,
    }
}

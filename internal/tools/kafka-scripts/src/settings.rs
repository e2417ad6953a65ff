//! Lists of settings, in a flag or in a file.

use std::path::Path;

use ottla_cli_shared::{
    context::{Pair, setting},
    properties,
    text::{self, Fallback},
};

use crate::error::{Result, usage};

/// Parses `a=1,b=[2,3]`. No error repeats a value, because it may be a password.
pub fn of_list(list: &str) -> Result<Vec<Pair>> {
    let mut is_in_brackets = false;
    let items = list.split(|char| {
        is_in_brackets = char == '[' || is_in_brackets && char != ']';
        char == ',' && !is_in_brackets
    });
    items.filter(|it| !it.trim().is_empty()).map(of_item).collect()
}

pub fn of_file(path: &str) -> Result<Vec<Pair>> {
    let all = properties::parse(&text::read_file(Path::new(path), Fallback::Latin1)?)
        .map_err(|error| usage(format!(r"{path}:{}: \u needs four hexadecimal digits", error.line)))?;
    Ok(all.into_iter().map(|it| (it.name, it.value)).collect())
}

fn of_item(item: &str) -> Result<Pair> {
    let (name, value) = item
        .split_once('=')
        .ok_or_else(|| usage("Invalid entity config: write NAME=VALUE, or NAME=[A,B] for a list"))?;
    let value = value.trim();
    let value = value.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(value);
    // The broker reports an invalid value.
    Ok(setting(&format!("{name}={value}")).unwrap_or_else(|_| (name.trim().into(), value.into())))
}

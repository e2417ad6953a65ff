//! The options in a value of `sasl.jaas.config`.

use ottla_lean::SortedMap;
use regex_lite::Regex;

pub(crate) const JAAS: &str = "sasl.jaas.config";

/// Reads all options in turn, so that no part of a password counts as one. `None` if a quote is not closed.
pub fn options(text: &str) -> Option<SortedMap<String, String>> {
    let option =
        Regex::new(r#"([^\s=]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;]+))"#).ok()?;
    let escape = Regex::new(r"\\(.)").ok()?;
    let pairs = option.captures_iter(text).map(|it| {
        let bare = it.get(4).filter(|value| !value.as_str().starts_with(['"', '\'']));
        let value = it.get(2).or(it.get(3)).or(bare)?;
        Some((it[1].to_owned(), escape.replace_all(value.as_str(), "$1").into_owned()))
    });
    pairs.collect()
}

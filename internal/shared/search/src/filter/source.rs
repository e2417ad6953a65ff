//! Prepares the text of a filter for the parser, and explains its errors.
//!
//! JMESPath wants backticks around `10` and `true`. People forget them, shells interpret them, and a bare `true` would silently
//! name a field. So they are added here.

use jmespath::ast::Ast;

use super::number;

/// The longest filter, in bytes.
pub(super) const BYTES_MAX: usize = 4096;
/// The most characters at which the parser calls itself. This bounds its stack.
const OPENERS_MAX: usize = 100;

pub(super) fn parse(text: &str) -> Result<Ast, String> {
    let standard = standard(text)?;
    jmespath::parse(&standard).map_err(|error| {
        let advice = advice(text).unwrap_or_else(|| match standard.get(error.offset..).map(str::trim) {
            None | Some("") => "it ends too early".into(),
            Some(rest) => format!("the mistake is near {}", rest.replace(['`', number::MARK], "")),
        });
        format!("the filter is not JMESPath such as value.status == 'FAILED' && value.amount > 10: {advice}")
    })
}

/// How to correct a single `=`, or a string without quotes after a comparison.
fn advice(text: &str) -> Option<String> {
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        if !"=!<>".contains(first) {
            rest = &rest[token_len(first, rest)..];
            continue;
        }
        let operand = rest.trim_start_matches(['=', '!', '<', '>']);
        if rest.len() - operand.len() == 1 && first == '=' {
            return Some("write == to compare".into());
        }
        let word = operand.split(['&', '|', ')', ']']).next()?.trim();
        let is_bare =
            word.starts_with(char::is_alphanumeric) && !word.contains(['\'', '"', '(', '[', '=', '<', '>']);
        if is_bare && jmespath::parse(&standard(word).ok()?).is_err() {
            return Some(format!("a string needs single quotes, as in '{word}'"));
        }
        rest = operand;
    }
    None
}

fn standard(text: &str) -> Result<String, String> {
    let too_long =
        || format!("a filter may have {BYTES_MAX} bytes, and {OPENERS_MAX} of the characters ( [ {{ ! & * .");
    if text.len() > BYTES_MAX {
        return Err(too_long());
    }
    let mut standard = String::new();
    let mut rest = text;
    let mut openers = 0;
    while let Some(first) = rest.chars().next() {
        let (token, after) = rest.split_at(token_len(first, rest));
        let before = standard.trim_end();
        // After these characters, a bracket starts a list.
        let follows_path =
            before.strip_suffix('[').is_some_and(|it| !it.trim_end().ends_with(['(', ',', '=']));
        let is_index = before.ends_with(':') || follows_path && after.trim_start().starts_with([']', ':']);
        let is_number = (first == '-' || first.is_ascii_digit()) && !is_index;
        if (is_number || matches!(token, "true" | "false" | "null")) && !before.ends_with('.') {
            standard.extend(["`", &marked(token), "`"]);
        } else if first == '`' {
            standard.push_str(&marked(token));
        } else {
            standard.push_str(token);
        }
        rest = after;
        openers += usize::from("([{!&*.".contains(first));
    }
    if openers > OPENERS_MAX { Err(too_long()) } else { Ok(standard) }
}

fn marked(json: &str) -> String {
    String::from_utf8_lossy(&number::marked(json.as_bytes())).into()
}

/// The length of a quoted text, a number, a name, or else one character.
fn token_len(first: char, text: &str) -> usize {
    let mut is_escaped = false;
    let mut rest = text.char_indices().skip(1);
    let end = match first {
        '\'' | '"' | '`' => rest
            .find(|(_, letter)| {
                let is_end = *letter == first && !is_escaped;
                is_escaped = *letter == '\\' && !is_escaped;
                is_end
            })
            .map(|(at, _)| at + 1),
        '-' | '0'..='9' => {
            rest.find(|(_, it)| !matches!(it, '0'..='9' | '.' | 'e' | 'E' | '+' | '-')).map(|it| it.0)
        }
        'a'..='z' | 'A'..='Z' | '_' => {
            rest.find(|(_, it)| !it.is_ascii_alphanumeric() && *it != '_').map(|it| it.0)
        }
        _ => Some(first.len_utf8()),
    };
    end.unwrap_or(text.len())
}

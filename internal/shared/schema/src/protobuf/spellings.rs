//! Rewrites the spellings that `protoc` or Confluent's parser accepts, but `protox-parse` refuses. Each line keeps its number.
//!
//! | spelling | becomes |
//! |---|---|
//! | `(tags) = ["a", "b"]` | `(tags) = "a", (tags) = "b"` |
//! | `-inf` | `-1e999` |
//! | `extensions 5 [...]` | `extensions 5 to 5 [...]` |
//! | `"\d"`, which older registries print for a pattern | `"\\d"` |

use crate::SCHEMA_BYTES_MAX;

/// The characters that may follow a backslash in a string.
const ESCAPES: &str = "abfnrtvxXuU01234567\\?'\"";

/// `None` if nothing changes, or if the text becomes longer than a schema may be.
pub(super) fn respell(text: &str) -> Option<String> {
    let mut out = String::new();
    let mut rest = text;
    let mut before = "";
    let mut last = "";
    // The tokens since the last separator. At the start of a list, they are the option's name with its `=`.
    let mut head = String::new();
    let mut separator = "";
    // Within a list, the depth of brackets and braces. The list's own bracket counts.
    let mut depth = 0;
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_len(rest));
        if token.trim().is_empty() || token.starts_with("//") || token.starts_with("/*") {
            out.push_str(token);
            continue;
        }
        let is_option = head.starts_with("option ") || matches!(separator, "[" | ",");
        match (token, depth) {
            ("[", 0) if last == "=" && is_option => depth = 1,
            ("]", 1) => depth = 0,
            (",", 1) => out.extend([if head.starts_with("option ") { ";" } else { "," }, &head]),
            ("[" | "{", 1..) | ("]" | "}", 2..) => {
                depth += if matches!(token, "[" | "{") { 1 } else { -1 };
                out.push_str(token);
            }
            ("[", 0) if matches!(before, "extensions" | ",") && last.parse::<u32>().is_ok() => {
                out.extend([" to ", last, token]);
            }
            ("inf" | "Infinity", _) if last == "-" => out.push_str("1e999"),
            _ if token.starts_with(['"', '\'']) => push_string(&mut out, token),
            _ => out.push_str(token),
        }
        match (token, depth) {
            (";" | "," | "[" | "{" | "}", 0) => {
                head.clear();
                separator = token;
            }
            (_, 0) => head.extend([token, " "]),
            _ => {}
        }
        before = last;
        last = token;
        if out.len() > SCHEMA_BYTES_MAX {
            return None;
        }
    }
    (out != text).then_some(out)
}

/// The length of the comment, string, word or sign at the start of a text that is not empty.
pub(super) fn token_len(text: &str) -> usize {
    let is_in_word = |it: char| it.is_alphanumeric() || it == '_';
    let end = match text.chars().next() {
        _ if text.starts_with("//") => text.find('\n'),
        _ if text.starts_with("/*") => text[2..].find("*/").map(|at| at + 4),
        Some(quote @ ('"' | '\'')) => {
            let mut is_escaped = false;
            let is_end = |it: char| {
                let is_end = it == quote && !is_escaped;
                is_escaped = it == '\\' && !is_escaped;
                is_end
            };
            text[1..].find(is_end).map(|at| at + 2)
        }
        Some(first) if is_in_word(first) => text.find(|it| !is_in_word(it)),
        sign => sign.map(char::len_utf8),
    };
    end.unwrap_or(text.len())
}

/// A backslash that begins no escape stands for itself.
fn push_string(out: &mut String, literal: &str) {
    let mut is_escaped = false;
    for char in literal.chars() {
        if is_escaped && !ESCAPES.contains(char) {
            out.push('\\');
        }
        is_escaped = char == '\\' && !is_escaped;
        out.push(char);
    }
}

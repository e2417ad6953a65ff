//! A short hash of JSON, with which `ottla produce --json` notices an edit. Files keep it, so the algorithm must not change.
//!
//! It is a sum over all values, each hashed with its path. So white space, escapes, the order of members and the notation of
//! numbers do not count. Every significant digit counts, because rounding looks the same as an edit.

use std::fmt;

/// A double keeps every number with this many digits.
const SAFE_DIGITS: usize = 15;

#[derive(Clone, Copy, Debug, Default)]
pub struct JsonHash(u32);

impl JsonHash {
    /// An empty text stands for a missing value.
    pub fn of(json: &str) -> Self {
        let mut hash = Self::default();
        let mut path = 0;
        let mut parents = Vec::new();
        let mut tokens = tokens(json).peekable();
        while let Some(token) = tokens.next() {
            match token {
                "[" | "{" => {
                    parents.push(path);
                    path = mix(path, token.bytes());
                    hash.add(path);
                }
                "]" | "}" => path = parents.pop().unwrap_or_default(),
                "," => path = mix(path, token.bytes()),
                _ if tokens.next_if_eq(&":").is_some() => {
                    path = mix_text(parents.last().copied().unwrap_or_default(), token);
                }
                _ => hash.add(mix_scalar(path, token)),
            }
        }
        hash
    }

    /// Whether `printed` is the hash of this JSON.
    pub fn matches(self, printed: &str) -> bool {
        u32::from_str_radix(printed, 16) == Ok(self.0)
    }

    fn add(&mut self, hash: u64) {
        self.0 = self.0.wrapping_add(hash as u32);
    }
}

impl fmt::Display for JsonHash {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:08x}", self.0)
    }
}

/// The strings, numbers, words and punctuation marks.
fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let end = match rest.bytes().next()? {
            b'[' | b']' | b'{' | b'}' | b',' | b':' => Some(1),
            b'"' => string_end(rest),
            _ => rest.find([',', ']', '}']),
        };
        let token;
        (token, rest) = rest.split_at(end.unwrap_or(rest.len()));
        Some(token.trim_ascii_end())
    })
}

fn string_end(text: &str) -> Option<usize> {
    let mut at = 1;
    loop {
        at += memchr::memchr2(b'"', b'\\', text.as_bytes().get(at..)?)?;
        if text.as_bytes()[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The significant digits of a number.
fn digits(number: &str) -> impl Iterator<Item = u8> {
    let mantissa = number.split_once(['e', 'E']).map_or(number, |it| it.0);
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit)
}

fn mix_scalar(hash: u64, token: &str) -> u64 {
    let Ok(double) = token.parse::<f64>() else { return mix_text(hash, token) };
    let hash = mix(hash, double.to_le_bytes());
    if digits(token).nth(SAFE_DIGITS).is_some() { mix(hash, digits(token)) } else { hash }
}

/// Mixes in a word, or a string with its quotes and without escapes.
fn mix_text(hash: u64, token: &str) -> u64 {
    match token.contains('\\').then(|| serde_json::from_str::<String>(token)) {
        Some(Ok(text)) => mix(hash, format!("\"{text}\"").bytes()),
        _ => mix(hash, token.bytes()),
    }
}

/// FNV-1a, and then a step that lets each bit change the low half.
fn mix(hash: u64, bytes: impl IntoIterator<Item = u8>) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = bytes.into_iter().fold(hash ^ 0xcbf2_9ce4_8422_2325, step);
    let hash = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^ (hash >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_unedited(shown: &str, read: &str) -> bool {
        JsonHash::of(read).matches(&JsonHash::of(shown).to_string())
    }

    #[test]
    fn spelling_is_no_edit() {
        for (shown, read) in [
            (r#"{"a":[1,{"b":null}],"é":"\"/"}"#, r#"{ "\u00e9" : "\u0022\/", "a": [ 1 , {"b": null } ] }"#),
            ("[2.0,1500,0.00001,-0.0]", "[2,1.5E+3,1e-05,-0]"),
            ("1.2345678901234568e18", "1234567890123456800"),
        ] {
            assert!(is_unedited(shown, shown) && is_unedited(shown, read), "{shown}");
        }
    }

    #[test]
    fn each_other_value_is_an_edit() {
        let values = r#" null "null" 0 1 -1 10 "1" "" [] {} [[]] [null] [1,2] [2,1] [[1],2] [[1,2]] [1,[2]] {"a":1,"b":2}
            {"a":2,"b":1} {"a":{"b":2}} {"a":{},"b":2} 1234567890123456789 1234567890123456788 18446744073709551617 18446744073709551618
            1234567890123456800 1234567890123456.3 1234567890123456.2 0.12345678901234567890123 0.12345678901234568"#;
        let values = Vec::from_iter(values.split_whitespace().chain([""]));
        for shown in &values {
            for read in &values {
                assert_eq!(is_unedited(shown, read), shown == read, "{shown} {read}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_has_a_hash(text in r#"[\[\]{},:"\\ é1e.-]{0,20}"#) {
            assert!(is_unedited(&text, &text));
        }
    }
}

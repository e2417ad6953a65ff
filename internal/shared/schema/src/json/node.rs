//! A tree of JSON. Unlike `serde_json::Value`, it keeps all digits of numbers and the order of keys.

use std::ops::Index;

use serde::de::IgnoredAny;

use crate::{error::Invalid, format::heap, input::deeper};

#[derive(Clone, PartialEq)]
pub(crate) enum Node {
    Null,
    Boolean(bool),
    Number(String),
    String(String),
    Array(Vec<Node>),
    Object(Vec<(String, Node)>),
}

impl Node {
    pub fn parse(mut text: &str) -> Result<Self, Invalid> {
        serde_json::from_str::<IgnoredAny>(text).map_err(unreadable)?;
        Self::read(&mut text, 0)
    }

    /// Also takes `NaN` and `Infinity` without quotes as numbers, because Python writes them that way.
    pub fn parse_record(mut text: &str) -> Result<Self, Invalid> {
        let check = |text: &str| serde_json::from_str::<IgnoredAny>(text);
        // The replacements keep the columns for the error.
        check(text)
            .or_else(|_| check(&text.replace("NaN", "0e0").replace("Infinity", "0e000000")))
            .map_err(unreadable)?;
        Self::read(&mut text, 0)
    }

    /// The last of several equal keys counts.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.members().iter().rfind(|it| it.0 == key).map(|it| &it.1)
    }

    pub fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Self::Object(members) = self else { return None };
        members.iter_mut().rfind(|it| it.0 == key).map(|it| &mut it.1)
    }

    /// Does nothing if the key is missing.
    pub fn replace(&mut self, key: &str, value: Self) {
        if let Some(member) = self.get_mut(key) {
            *member = value;
        }
    }

    pub fn members(&self) -> &[(String, Self)] {
        if let Self::Object(members) = self { members } else { &[] }
    }

    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub fn as_i64(&self) -> Option<i64> {
        if let Self::Number(text) = self { text.parse().ok() } else { None }
    }

    pub fn memory(&self) -> usize {
        match self {
            Self::Null | Self::Boolean(_) => 0,
            Self::Number(text) | Self::String(text) => heap(text.as_bytes()),
            Self::Array(items) => heap(items) + items.iter().map(Self::memory).sum::<usize>(),
            Self::Object(members) => {
                heap(members) + members.iter().map(|it| heap(it.0.as_bytes()) + it.1.memory()).sum::<usize>()
            }
        }
    }

    /// Reads the next value of valid JSON.
    fn read(rest: &mut &str, depth: usize) -> Result<Self, Invalid> {
        if skip(rest, '[') {
            let mut items = Vec::new();
            while !skip(rest, ']') {
                items.push(Self::read(rest, deeper(depth)?)?);
            }
            Ok(Self::Array(items))
        } else if skip(rest, '{') {
            let mut members = Vec::new();
            while !skip(rest, '}') {
                members.push((string(rest)?, Self::read(rest, deeper(depth)?)?));
            }
            Ok(Self::Object(members))
        } else if rest.starts_with('"') {
            string(rest).map(Self::String)
        } else {
            let word;
            (word, *rest) = rest.split_at(rest.find([',', ']', '}']).unwrap_or(rest.len()));
            Ok(match word.trim_ascii_end() {
                "null" => Self::Null,
                "true" => Self::Boolean(true),
                "false" => Self::Boolean(false),
                number => Self::Number(number.into()),
            })
        }
    }
}

impl Index<&str> for Node {
    type Output = Self;

    fn index(&self, key: &str) -> &Self {
        self.get(key).unwrap_or(&Self::Null)
    }
}

/// Java's parser allows comments in a schema. They become spaces, so that an error has the right line and column.
pub(crate) fn without_comments(mut rest: &str) -> String {
    let mut text = String::with_capacity(rest.len());
    while let Some(start) = rest.find(['"', '/']) {
        text.push_str(&rest[..start]);
        rest = &rest[start..];
        let length = match rest.as_bytes() {
            [b'"', ..] => Some(string_length(rest)),
            [_, b'/', ..] => rest.find('\n').or(Some(rest.len())),
            [_, b'*', ..] => rest[2..].find("*/").map(|at| at + 4),
            _ => None,
        };
        let Some(length) = length else { break };
        if rest.starts_with('"') {
            text.push_str(&rest[..length]);
        } else {
            text.extend(rest[..length].chars().map(|it| if it == '\n' { it } else { ' ' }));
        }
        rest = &rest[length..];
    }
    text + rest
}

/// Skips separators, and then the bracket if it follows.
fn skip(rest: &mut &str, bracket: char) -> bool {
    *rest = rest.trim_start_matches(|it| matches!(it, ',' | ':' | ..=' '));
    rest.strip_prefix(bracket).map(|after| *rest = after).is_some()
}

fn string(rest: &mut &str) -> Result<String, Invalid> {
    let quoted;
    (quoted, *rest) = rest.split_at(string_length(rest));
    serde_json::from_str(quoted).map_err(|_| "a string of its JSON has half of a surrogate pair".into())
}

/// The length of the string at the start of the text, with its quotes.
fn string_length(text: &str) -> usize {
    let mut at = 1;
    loop {
        match text.as_bytes().get(at) {
            None => return text.len(),
            Some(b'"') => return at + 1,
            Some(b'\\') => at += 2,
            Some(_) => at += 1,
        }
    }
}

fn unreadable(error: serde_json::Error) -> Invalid {
    format!("its JSON cannot be read: {error}").into()
}

//! Rewrites the text of an edition as proto2, because `protox-parse` knows no editions. Each line keeps its number.
//!
//! | spelling | becomes |
//! |---|---|
//! | `edition = "2023"` | `syntax = "proto2"` |
//! | `string a = 1` | `optional string a = 1` |
//! | `reserved a` | `reserved "a"` |
//! | `export message`, `local enum` | the same without the modifier, which [`Edition`] keeps |
//! | `import option "a"` | nothing; [`Edition`] keeps the name |

use std::{collections::HashMap, iter};

use super::spellings::token_len;
use crate::{error::Invalid, format::full_name};

pub(super) const UNKNOWN: &str =
    "this edition or syntax is not supported; use proto2, proto3, or the edition 2023 or 2024";

/// The parts of a file for which the descriptors of `prost` have no field.
#[derive(Clone, Default)]
pub(super) struct Edition {
    /// A value of `google.protobuf.Edition`.
    pub number: i64,
    /// `true` for `export` and `false` for `local`, by the name of the type without its package.
    pub is_exported: HashMap<String, bool>,
    /// The files that are imported only for their options.
    pub option_imports: Vec<String>,
}

impl Edition {
    const KNOWN: [(&str, i64); 2] = [("2023", 1000), ("2024", 1001)];

    pub fn year(&self) -> Result<&'static str, Invalid> {
        Ok(Self::KNOWN.iter().find(|it| it.1 == self.number).ok_or(UNKNOWN)?.0)
    }
}

/// `None` if the file has no edition.
pub(super) fn as_proto2(text: &str) -> Result<Option<(String, Edition)>, Invalid> {
    let ["edition", "=", year] = next_words(text) else { return Ok(None) };
    let &(year, number) = Edition::KNOWN.iter().find(|it| it.0 == unquote(year)).ok_or(UNKNOWN)?;
    let mut rewriter = Rewriter {
        edition: Edition { number, ..Edition::default() },
        has_modifiers: year != "2023",
        ..Rewriter::default()
    };
    for (token, rest) in tokens(text) {
        if is_blank(token) {
            rewriter.out.push_str(token);
        } else if let Err(why) = rewriter.word(token, rest) {
            return Err(format!("line {}: {why}", rewriter.out.split('\n').count()).into());
        }
    }
    Ok(Some((rewriter.out, rewriter.edition)))
}

#[derive(Default)]
struct Rewriter<'a> {
    out: String,
    edition: Edition,
    has_modifiers: bool,
    /// For each open block: its keyword, and the length of `scope` outside it.
    blocks: Vec<(&'a str, usize)>,
    scope: String,
    statement: Statement<'a>,
}

#[derive(Default)]
struct Statement<'a> {
    first: &'a str,
    last: &'a str,
    /// Whether the statement has a `=` so far. Braces after it belong to the value of an option.
    has_value: bool,
    open_braces: usize,
}

impl<'a> Rewriter<'a> {
    fn word(&mut self, word: &'a str, rest: &str) -> Result<(), Invalid> {
        if self.statement.first.is_empty() {
            if let ("export" | "local", true) = (word, self.has_modifiers)
                && let ["message" | "enum", name, "{"] = next_words(rest)
            {
                self.edition.is_exported.insert(full_name(&self.scope, name)?, word == "export");
                return Ok(());
            }
            self.statement.first = word;
            self.label(word, rest)?;
        }
        let is_top = self.blocks.is_empty();
        match (self.statement.first, self.statement.last) {
            ("edition", "") if is_top => self.out.push_str("syntax"),
            ("edition", "=") if is_top => self.out.push_str("'proto2'"),
            ("import", "") if is_top && self.has_modifiers => match next_words(rest) {
                ["option", name, ";"]
                    if unquote(name).len() + 2 == name.len() && is_plain_path(unquote(name)) =>
                {
                    self.edition.option_imports.push(unquote(name).into());
                    self.statement.first = "import option";
                }
                _ => self.out.push_str(word),
            },
            ("import option", _) => {}
            ("reserved", "reserved" | ",")
                if word.starts_with(|it: char| it.is_alphabetic() || it == '_') =>
            {
                self.out.extend(["'", word, "'"]);
            }
            _ => self.out.push_str(word),
        }
        self.advance(word)
    }

    /// Writes the label that proto2 needs, if the word begins a singular field.
    fn label(&mut self, word: &str, rest: &str) -> Result<(), Invalid> {
        let Some(&(block @ ("message" | "extend" | "oneof"), _)) = self.blocks.last() else { return Ok(()) };
        match (word, next_words(rest)) {
            ("optional" | "required", _) => {
                return Err(format!("editions have no label {word}; use features.field_presence").into());
            }
            ("group", _) | ("repeated", ["group"]) => {
                return Err("editions have no groups; use features.message_encoding".into());
            }
            ("message" | "enum" | "oneof" | "extend" | "extensions" | "option" | "reserved", _) => {}
            ("repeated" | "map" | ";" | "}", _) => {}
            _ if block == "oneof" => {}
            _ => self.out.push_str("optional "),
        }
        Ok(())
    }

    /// Follows the statements and blocks.
    fn advance(&mut self, word: &'a str) -> Result<(), Invalid> {
        let statement = &mut self.statement;
        match (word, statement.open_braces) {
            ("=", _) => statement.has_value = true,
            ("{", _) if statement.has_value => statement.open_braces += 1,
            ("}", 1..) => statement.open_braces -= 1,
            ("{" | "}" | ";", 0) => {
                if word == "{" {
                    self.blocks.push((statement.first, self.scope.len()));
                    self.scope = full_name(&self.scope, statement.last)?;
                } else if word == "}" {
                    self.scope.truncate(self.blocks.pop().map_or(0, |it| it.1));
                }
                *statement = Statement::default();
                return Ok(());
            }
            _ => {}
        }
        statement.last = word;
        Ok(())
    }
}

/// Each token with the text after it.
fn tokens(text: &str) -> impl Iterator<Item = (&str, &str)> {
    fn split(text: &str) -> Option<(&str, &str)> {
        (!text.is_empty()).then(|| text.split_at(token_len(text)))
    }
    iter::successors(split(text), |it| split(it.1))
}

fn next_words<const N: usize>(text: &str) -> [&str; N] {
    let mut words = tokens(text).map(|it| it.0).filter(|it| !is_blank(it));
    [(); N].map(|()| words.next().unwrap_or_default())
}

fn is_blank(token: &str) -> bool {
    token.trim().is_empty() || token.starts_with("//") || token.starts_with("/*")
}

fn unquote(literal: &str) -> &str {
    literal.trim_matches(['"', '\''])
}

fn is_plain_path(name: &str) -> bool {
    !name.contains(|it: char| it.is_control() || matches!(it, '\\' | '"'))
}

//! The features of Protobuf: the rules that a syntax fixes, and that the options of an edition can change.

use std::collections::HashMap;

use prost_types::{DescriptorProto, UninterpretedOption};

use super::{
    options::{OptionTarget, written},
    wire::{Budget, Entries, Entry, Value},
};
use crate::error::Invalid;

/// The first fields of `google.protobuf.FeatureSet` with their values. Both are numbered from 1.
const NAMES: [(&str, &[&str]); 6] = [
    ("field_presence", &["EXPLICIT", "IMPLICIT", "LEGACY_REQUIRED"]),
    ("enum_type", &["OPEN", "CLOSED"]),
    ("repeated_field_encoding", &["PACKED", "EXPANDED"]),
    ("utf8_validation", &["", "VERIFY", "NONE"]),
    ("message_encoding", &["LENGTH_PREFIXED", "DELIMITED"]),
    ("json_format", &["ALLOW", "LEGACY_BEST_EFFORT"]),
];

#[derive(Clone, Copy, Default)]
pub(super) struct Features {
    is_edition: bool,
    /// A singular field does not tell a missing value from the default.
    pub is_implicit: bool,
    pub is_required: bool,
    /// An enum has no values but the declared ones.
    pub is_closed: bool,
    pub is_expanded: bool,
    /// A message is written as a group.
    pub is_delimited: bool,
    pub may_share_json_names: bool,
}

impl Features {
    /// The editions 2023 and 2024 differ only in features that do not concern records.
    pub fn of_syntax(syntax: &str) -> Self {
        match syntax {
            "editions" => Self { is_edition: true, ..Self::default() },
            "proto3" => Self { is_implicit: true, ..Self::default() },
            _ => Self { is_closed: true, is_expanded: true, may_share_json_names: true, ..Self::default() },
        }
    }

    /// Applies the options of a declaration.
    pub fn with(mut self, target: OptionTarget, options: &[UninterpretedOption]) -> Result<Self, Invalid> {
        if !self.is_edition {
            return Ok(self);
        }
        for option in options {
            match &option.name[..] {
                [] => self.read_binary(target, option.string_value())?,
                _ if !is_feature(option) => {}
                [_] => self.read_text(target, option.aggregate_value())?,
                [_, name, ..] if name.is_extension => {}
                [_, name, ..] => self.set(target, &name.name_part, option.identifier_value())?,
            }
        }
        Ok(self)
    }

    fn read_binary(&mut self, target: OptionTarget, options: &[u8]) -> Result<(), Invalid> {
        let features = match target {
            OptionTarget::File => 50,
            OptionTarget::Field => 21,
            OptionTarget::Message => 12,
            OptionTarget::Enum => 7,
            _ => return Ok(()),
        };
        let mut budget = Budget::new();
        let options = Entries::read(&[Entry::of(Value::Bytes(options))], &mut budget)?;
        let entries = Entries::read(options.get(features), &mut budget)?;
        for (number, (name, _)) in (1..).zip(NAMES).filter(|it| !entries.get(it.0).is_empty()) {
            self.set(target, name, &entries.integer(number)?.to_string())?;
        }
        Ok(())
    }

    /// The parser has put spaces between the tokens. Nested values are language-specific features.
    fn read_text(&mut self, target: OptionTarget, text: &str) -> Result<(), Invalid> {
        let mut depth = 0;
        let mut before = "";
        let mut last = "";
        for word in text.split_whitespace() {
            match word {
                "{" | "<" => depth += 1,
                "}" | ">" => depth -= 1,
                _ if depth == 0 && last == ":" => self.set(target, before, word)?,
                _ => {}
            }
            before = last;
            last = word;
        }
        Ok(())
    }

    /// The value is a name or a number.
    fn set(&mut self, target: OptionTarget, name: &str, value: &str) -> Result<(), Invalid> {
        use OptionTarget::{Enum, Field, File, Message};
        let Some((_, values)) = NAMES.iter().find(|it| it.0 == name) else { return Ok(()) };
        let Some((_, &value)) =
            (1..).zip(*values).find(|it| *it.1 == value || value.parse::<u8>() == Ok(it.0))
        else {
            return Err(format!("features.{name} has no value {value:.40}").into());
        };
        match (name, target) {
            ("field_presence", File) if value != "LEGACY_REQUIRED" => self.is_implicit = value == "IMPLICIT",
            ("field_presence", Field) => {
                self.is_implicit = value == "IMPLICIT";
                self.is_required = value == "LEGACY_REQUIRED";
            }
            ("enum_type", File | Enum) => self.is_closed = value == "CLOSED",
            ("repeated_field_encoding", File | Field) => self.is_expanded = value == "EXPANDED",
            ("message_encoding", File | Field) => self.is_delimited = value == "DELIMITED",
            ("json_format", File | Message | Enum) => self.may_share_json_names = value != "ALLOW",
            // JSON cannot show other strings, so they must be UTF-8 in every syntax.
            ("utf8_validation", File | Field) => {}
            _ => return Err(format!("features.{name} = {value} is not allowed in {target:?}Options").into()),
        }
        Ok(())
    }
}

pub(super) fn is_feature(option: &UninterpretedOption) -> bool {
    option.name.first().is_some_and(|it| it.name_part == "features" && !it.is_extension)
}

/// Copies the features of each map to its key and value, as `protoc` does.
pub(super) fn copy_to_map_entries(message: &mut DescriptorProto) {
    let mut fields: HashMap<_, _> = message.field.iter().map(|it| (it.type_name(), it)).collect();
    for nested in &mut message.nested_type {
        copy_to_map_entries(nested);
        if nested.options.as_ref().is_some_and(|it| it.map_entry())
            && let Some(map) = fields.remove(nested.name())
        {
            for option in written!(map).iter().filter(|it| is_feature(it)) {
                for field in &mut nested.field {
                    field.options.get_or_insert_default().uninterpreted_option.push(option.clone());
                }
            }
        }
    }
}

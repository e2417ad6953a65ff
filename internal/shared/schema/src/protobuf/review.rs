//! Finds the parts of a checked file that clients cannot load, or that the broker does not enforce.
//!
//! The registry refuses a new schema with a *flaw*. A flaw is not a parse error, because stored schemas may have one.
//! A part that only `protoc` or only some clients refuse gets a warning.

use std::{
    collections::{HashMap, HashSet},
    hash::BuildHasher,
};

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
    field_descriptor_proto::{Label, Type},
};

use super::{
    built_in,
    features::{Features, is_feature},
    options::{OptionTarget, Options, flag, written},
    schema::{File, Named, Schema, is_map_entry},
};
use crate::{
    Import,
    error::Invalid,
    format::{DIFFERENCES_MAX, full_name},
};

/// The built-in messages of options take no extensions with lower numbers.
const OPTION_NUMBER_MIN: i32 = 990;

#[derive(Default)]
pub(super) struct Review {
    /// The first flaw that was found.
    pub flaw: Option<String>,
    pub warnings: Vec<String>,
}

impl Review {
    fn refuse(&mut self, name: &str, reason: &str) {
        self.flaw.get_or_insert_with(|| format!("{name}: {reason}"));
    }

    fn warn(&mut self, name: &str, reason: &str) {
        if self.warnings.len() < DIFFERENCES_MAX {
            self.warnings.push(format!("{name:.600}: {reason}"));
        }
    }
}

/// Finds a name that is defined twice. Clients load a schema and all its references into one namespace.
#[derive(Default)]
pub(super) struct Namespace<'a> {
    files: HashSet<&'a str>,
    /// The file for the hash of each full name. The names themselves can be a hundred times larger than the texts.
    owners: HashMap<u64, &'a str>,
    review: Review,
}

impl<'a> Namespace<'a> {
    /// Clients load only one of several references with the same name.
    pub fn add(&mut self, name: &'a str, file: &FileDescriptorProto) {
        // Linking refuses a longer package, unless the file has no types.
        if self.files.insert(name) && full_name(file.package(), "").is_ok() {
            self.add_scope(name, file.package(), &file.message_type, &file.enum_type, &file.extension);
            file.service.iter().for_each(|it| self.define(name, file.package(), it.name()));
        }
    }

    fn add_scope(
        &mut self,
        file: &'a str,
        scope: &str,
        messages: &[DescriptorProto],
        enums: &[EnumDescriptorProto],
        extensions: &[FieldDescriptorProto],
    ) {
        for it in messages {
            self.define(file, scope, it.name());
            if let Ok(inner) = full_name(scope, it.name()) {
                self.add_scope(file, &inner, &it.nested_type, &it.enum_type, &it.extension);
            }
        }
        enums.iter().for_each(|it| self.define(file, scope, it.name()));
        enums.iter().flat_map(|it| &it.value).for_each(|it| self.define(file, scope, it.name()));
        extensions.iter().for_each(|it| self.define(file, scope, it.name()));
    }

    fn define(&mut self, file: &'a str, scope: &str, name: &str) {
        let hash = self.owners.hasher().hash_one((scope, name));
        let Some(other) = self.owners.insert(hash, file).filter(|_| self.review.flaw.is_none()) else {
            return;
        };
        let reason = if other == file {
            format!(
                "{file} defines the name twice, because values belong to the scope around their enum; rename one"
            )
        } else {
            format!("both {other} and {file} define the name; keep one definition")
        };
        self.review.refuse(&full_name(scope, name).unwrap_or_default(), &reason);
    }
}

/// `visible` has the files whose types the root may use.
pub(super) fn review(
    schema: &Schema,
    root: &File,
    imports: &[Import],
    visible: &HashSet<String>,
    namespace: Namespace<'_>,
) -> Result<Review, Invalid> {
    let mut reviewer = Reviewer { schema, root, visible, extended: HashSet::new(), found: namespace.review };
    let file = &root.descriptor;
    let scope = root.descriptor.package();
    reviewer.imports(imports);
    reviewer.features("the file", root.features, OptionTarget::File, written!(file))?;
    file.message_type.iter().try_for_each(|it| reviewer.message(scope, it, root.features))?;
    file.enum_type.iter().try_for_each(|it| reviewer.enumeration(scope, it))?;
    file.extension.iter().try_for_each(|it| reviewer.field(scope, it))?;
    Ok(reviewer.found)
}

struct Reviewer<'a> {
    schema: &'a Schema,
    root: &'a File,
    visible: &'a HashSet<String>,
    /// The message and the number of each extension so far.
    extended: HashSet<(&'a str, i32)>,
    found: Review,
}

impl<'a> Reviewer<'a> {
    fn imports(&mut self, references: &[Import]) {
        let references: HashSet<_> = references.iter().map(|it| it.name.as_str()).collect();
        let mut seen = HashSet::new();
        for name in &self.root.descriptor.dependency {
            if !seen.insert(name) {
                self.found.warn(name, "it is imported twice, which protoc refuses; remove one import");
                continue;
            }
            if name.ends_with("validate/validate.proto") {
                self.found.warn(
                    name,
                    "the broker does not check the rules of this file; check them in the producer",
                );
            }
            if references.contains(name.as_str()) {
                continue;
            }
            let Some(types) = built_in::FILES.get(name) else {
                self.found.warn(name, "the import has no reference, so clients may not find it; add one");
                continue;
            };
            if let Some(own) = types.iter().filter(|it| self.schema.file_of(it) == Some(0)).min() {
                self.found
                    .refuse(own, &format!("both the schema and {name} define the name; keep one definition"));
            }
        }
    }

    fn message(&mut self, scope: &str, message: &'a DescriptorProto, outer: Features) -> Result<(), Invalid> {
        let name = &full_name(scope, message.name())?;
        let options = written!(message);
        let features = self.features(name, outer, OptionTarget::Message, options)?;
        for oneof in &message.oneof_decl {
            self.features(name, features, OptionTarget::Oneof, written!(oneof))?;
        }
        let may_share = features.may_share_json_names
            || flag(options, "deprecated_legacy_json_field_conflicts") == Some(true);
        let mut json_names = HashMap::new();
        for field in &message.field {
            if let Some(other) = json_names.insert(field.json_name(), field.name()) {
                let reason = format!(
                    "{other} and {} have the same JSON name, which some clients cannot load; rename one",
                    field.name()
                );
                if may_share { self.found.warn(name, &reason) } else { self.found.refuse(name, &reason) }
            }
        }
        if flag(options, "message_set_wire_format") == Some(true) && !message.field.is_empty() {
            self.found.refuse(name, "a message set can have only extensions");
        }
        if self.root.descriptor.syntax() == "proto3" && !message.extension_range.is_empty() {
            self.found.warn(name, "protoc refuses extension ranges in proto3; remove them");
        }
        if let ([key, value], true) = (&message.field[..], is_map_entry(message)) {
            if !key.type_name().is_empty() || matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes)
            {
                self.found.refuse(name, "the key of a map must be an integer, a boolean or a string");
            }
            if matches!(self.type_of(value), Some(Named::Enum(it)) if !it.starts_with_zero) {
                self.found.refuse(name, "the first value of an enum in a map must be 0");
            }
        }
        message.field.iter().chain(&message.extension).try_for_each(|it| self.field(name, it))?;
        message.nested_type.iter().try_for_each(|it| self.message(name, it, features))?;
        message.enum_type.iter().try_for_each(|it| self.enumeration(name, it))
    }

    fn field(&mut self, scope: &str, field: &'a FieldDescriptorProto) -> Result<(), Invalid> {
        let name = &full_name(scope, field.name())?;
        let features = self.features(name, self.root.features, OptionTarget::Field, written!(field))?;
        let is_repeated = field.label() == Label::Repeated;
        let is_plain = !is_repeated && field.oneof_index.is_none() && field.extendee().is_empty();
        let is_implicit = is_plain && features.is_implicit;
        if is_implicit && field.default_value.is_some() {
            self.found.refuse(name, "a field with implicit presence cannot have a default");
        }
        if features.is_required && !is_plain {
            self.found.refuse(name, "a list, an extension or a member of a oneof cannot be required");
        }
        if self.root.edition.is_some() && flag(written!(field), "packed").is_some() {
            self.found.refuse(name, "editions have no option packed; use features.repeated_field_encoding");
        }
        if (19_000..20_000).contains(&field.number()) {
            self.found.warn(name, "protoc refuses the numbers 19000 to 19999; use another one");
        }
        match self.type_of(field) {
            Some(Named::Enum(it)) if is_implicit && !it.starts_with_zero => {
                self.found.refuse(
                    name,
                    "the field has implicit presence, so the first value of its enum must be 0",
                );
            }
            Some(Named::Enum(it)) if is_implicit && it.is_closed => {
                self.found
                    .warn(name, "protoc refuses a closed (proto2-style) enum in this field; use an open one");
            }
            Some(Named::Message(it)) if it.is_map_entry && !is_repeated => {
                self.found.refuse(name, "only a map can use the entry type of a map");
            }
            _ => {}
        }
        let of = field.type_name().trim_start_matches('.');
        if self.schema.file_of(of).is_none()
            && let Some(file) = built_in::file_of(of).filter(|it| !self.visible.contains(it))
        {
            self.found.warn(name, &format!("clients may not find {of}; import {file}"));
        }
        self.extension(name, field);
        Ok(())
    }

    fn extension(&mut self, name: &str, field: &'a FieldDescriptorProto) {
        let of = field.extendee().trim_start_matches('.');
        let number = field.number();
        let Some(message) = self.schema.message(of) else { return };
        // The built-in copy of `descriptor.proto` has no ranges.
        let is_option = of.starts_with("google.protobuf.") && number >= OPTION_NUMBER_MIN;
        if !is_option && !message.takes_extension(number) {
            self.found.refuse(name, &format!("{of} has no extension range with the number {number}"));
        }
        if !self.extended.insert((of, number)) {
            self.found.refuse(name, &format!("another extension of {of} has the number {number}"));
        }
        if !is_option {
            self.found.warn(name, "the broker neither checks nor shows extensions; use a regular field");
        }
    }

    fn enumeration(&mut self, scope: &str, enumeration: &EnumDescriptorProto) -> Result<(), Invalid> {
        let name = &full_name(scope, enumeration.name())?;
        let features = self.features(name, self.root.features, OptionTarget::Enum, written!(enumeration))?;
        if !features.is_closed && enumeration.value.first().is_some_and(|it| it.number() != 0) {
            self.found.refuse(name, "the first value of an open enum must be 0");
        }
        Ok(())
    }

    fn features(
        &mut self,
        name: &str,
        outer: Features,
        target: OptionTarget,
        options: &[UninterpretedOption],
    ) -> Result<Features, Invalid> {
        for option in options.iter().filter(|it| is_feature(it)) {
            if self.root.edition.is_none() {
                self.found.refuse(name, "only a file with an edition can set features");
            } else if Options::new(self.schema, self.root.descriptor.package())
                .encode(target, option)
                .is_none()
            {
                self.found
                    .warn(name, "a feature is unknown, so descriptors lack its option; check its spelling");
            }
        }
        outer.with(target, options).map_err(|why| format!("{name}: {why}").into())
    }

    fn type_of(&self, field: &FieldDescriptorProto) -> Option<&'a Named> {
        self.schema.find(field.type_name().trim_start_matches('.'))
    }
}

//! Checks the rules of Protobuf that go beyond syntax, and completes a descriptor as `protoc` would: with full type
//! names, the kind of each named type, and JSON names.

use std::collections::{BTreeMap, HashSet};

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

use super::{
    editions,
    options::{flag, written},
    schema::{Named, Schema, camel_case, is_map_entry, resolve},
};
use crate::{error::Invalid, format::full_name};

pub(super) const NUMBER_MAX: i32 = (1 << 29) - 1;

/// `is_imported` says whether the file may use the type with this full name.
pub(super) fn complete(
    schema: &Schema,
    file: &mut FileDescriptorProto,
    is_imported: &dyn Fn(&str) -> bool,
) -> Checked {
    if !matches!(file.syntax(), "" | "proto2" | "proto3" | "editions") {
        return Err(editions::UNKNOWN.into());
    }
    let mut checker =
        Checker { schema, is_imported, is_proto3: file.syntax() == "proto3", names: HashSet::new() };
    let scope = &file.package().to_owned();
    require(
        scope.is_empty() || scope.split('.').all(is_identifier),
        scope,
        "this is not the name of a package",
    )?;
    file.message_type.iter_mut().try_for_each(|it| checker.message(scope, it))?;
    file.enum_type.iter().try_for_each(|it| checker.enumeration(scope, it))?;
    file.extension.iter_mut().try_for_each(|it| checker.field(scope, it))?;
    for service in &mut file.service {
        let service_name = checker.declare(scope, service.name())?;
        for method in &mut service.method {
            let name = checker.declare(&service_name, method.name())?;
            for it in [&mut method.input_type, &mut method.output_type] {
                let found = checker.qualify(&name, it.get_or_insert_default())?;
                require(matches!(found, Named::Message(_)), &name, "a method must take and return messages")?;
            }
        }
    }
    Ok(())
}

type Checked = Result<(), Invalid>;

struct Checker<'a> {
    schema: &'a Schema,
    is_imported: &'a dyn Fn(&str) -> bool,
    is_proto3: bool,
    names: HashSet<String>,
}

impl<'a> Checker<'a> {
    fn message(&mut self, scope: &str, message: &mut DescriptorProto) -> Checked {
        let name = &self.declare(scope, message.name())?;
        message.field.iter_mut().chain(&mut message.extension).try_for_each(|it| self.field(name, it))?;
        message.nested_type.iter_mut().try_for_each(|it| self.message(name, it))?;
        message.enum_type.iter().try_for_each(|it| self.enumeration(name, it))?;
        let optional = message.field.iter().filter(|it| it.proto3_optional());
        let implied: HashSet<_> = optional.filter_map(|it| it.oneof_index).collect();
        for (index, oneof) in (0..).zip(&mut message.oneof_decl) {
            // The parser names the oneof of the optional field `id` `_id`. If that is taken, `protoc` names it `X_id`.
            while implied.contains(&index) && self.names.contains(&full_name(name, oneof.name())?) {
                oneof.name.get_or_insert_default().insert(0, 'X');
            }
            self.declare(name, oneof.name())?;
        }
        if is_map_entry(message) {
            let is_pair = message.field.iter().map(|it| it.number()).eq([1, 2]);
            require(is_pair, name, "the entry of a map must have the fields 1 and 2")?;
        }
        let reserved = message.reserved_range.iter().map(|it| (it.start(), it.end()));
        let ranges = reserved.chain(message.extension_range.iter().map(|it| (it.start(), it.end())));
        let ranges = ranges.map(|(start, end)| (start, end.saturating_sub(1))).collect();
        let members = message.field.iter().map(|it| (it.number(), it.name())).collect();
        numbers(name, members, ranges, &message.reserved_name, false)
    }

    fn field(&mut self, scope: &str, field: &mut FieldDescriptorProto) -> Checked {
        let name = &self.declare(scope, field.name())?;
        if field.json_name().is_empty() {
            field.json_name = Some(camel_case(field.name()));
        }
        field.set_label(field.label());
        if let Some(extended) = field.extendee.as_mut().filter(|it| !it.is_empty()) {
            require(
                matches!(self.qualify(name, extended)?, Named::Message(_)),
                name,
                "only messages can be extended",
            )?;
        }
        match field
            .type_name
            .as_mut()
            .filter(|it| !it.is_empty())
            .map(|it| self.qualify(name, it))
            .transpose()?
        {
            Some(Named::Enum(symbols)) => {
                field.set_type(Type::Enum);
                let is_known = field.default_value.as_ref().is_none_or(|it| symbols.numbers.contains_key(it));
                require(is_known, name, "the default is not a value of the enum")?;
            }
            Some(Named::Message(_)) => {
                if field.r#type() != Type::Group {
                    field.set_type(Type::Message);
                }
                require(field.default_value.is_none(), name, "a message cannot have a default")?;
            }
            None => require(field.r#type == Some(field.r#type().into()), name, "the field has no type")?,
        }
        let is_packable = field.label() == Label::Repeated
            && !matches!(field.r#type(), Type::String | Type::Bytes | Type::Message | Type::Group);
        require(
            is_packable || flag(written!(field), "packed") != Some(true),
            name,
            "only repeated numbers can be packed",
        )
    }

    fn enumeration(&mut self, scope: &str, enumeration: &EnumDescriptorProto) -> Checked {
        let name = &self.declare(scope, enumeration.name())?;
        let first = enumeration.value.first().ok_or_else(|| format!("{name}: an enum needs a value"))?;
        require(
            !self.is_proto3 || first.number() == 0,
            name,
            "the first value of an enum must be 0 in proto3",
        )?;
        for value in &enumeration.value {
            self.declare(name, value.name())?;
        }
        let has_aliases = enumeration.options.as_ref().is_some_and(|it| it.allow_alias())
            || flag(written!(enumeration), "allow_alias") == Some(true);
        let members = enumeration.value.iter().map(|it| (it.number(), it.name())).collect();
        let ranges = enumeration.reserved_range.iter().map(|it| (it.start(), it.end())).collect();
        numbers(name, members, ranges, &enumeration.reserved_name, has_aliases)
    }

    fn declare(&mut self, scope: &str, name: &str) -> Result<String, Invalid> {
        let full = full_name(scope, name)?;
        require(is_identifier(name), &full, "this is not a valid name")?;
        require(self.names.insert(full.clone()), &full, "the name is defined twice")?;
        Ok(full)
    }

    /// `user` is the full name of the declaration that names the type.
    fn qualify(&self, user: &str, name: &mut String) -> Result<&'a Named, Invalid> {
        let full = resolve(user, &full_name("", name)?, &|it| self.schema.find(it).is_some());
        let Some(found) = self.schema.find(&full) else {
            return Err(format!("{user}: the type {name} is not defined; add a reference to its file").into());
        };
        if !(self.is_imported)(&full) {
            return Err(format!("{user}: the file that defines {full} is not imported").into());
        }
        *name = format!(".{full}");
        Ok(found)
    }
}

/// Checks the fields of a message or the values of an enum. The reserved ranges include their ends.
fn numbers(
    scope: &str,
    members: Vec<(i32, &str)>,
    ranges: Vec<(i32, i32)>,
    reserved: &[String],
    has_aliases: bool,
) -> Checked {
    let reserved: HashSet<_> = reserved.iter().map(String::as_str).collect();
    let mut used = BTreeMap::new();
    for (number, name) in members {
        if reserved.contains(name) {
            return Err(format!("{scope}.{name}: the name is reserved").into());
        }
        if let Some(other) = used.insert(number, name)
            && !has_aliases
        {
            return Err(format!("{scope}.{name}: {other} has the number {number} already").into());
        }
    }
    for (first, last) in ranges {
        require(first <= last, scope, "a range ends before it starts")?;
        if let Some((number, name)) = used.range(first..=last).next() {
            return Err(format!("{scope}.{name}: the number {number} is reserved").into());
        }
    }
    Ok(())
}

pub(super) fn is_identifier(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
}

fn require(holds: bool, name: &str, reason: &str) -> Checked {
    if holds { Ok(()) } else { Err(format!("{name}: {reason}").into()) }
}

//! Prints a checked descriptor as Protobuf text.
//!
//! Registries store the hash of the canonical style, so its output must never change.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    slice,
};

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, ServiceDescriptorProto,
    UninterpretedOption,
    field_descriptor_proto::{Label, Type},
};

use super::{
    check::{NUMBER_MAX, is_identifier},
    options::{OptionTarget, Options, quote, written},
    schema::{File, Schema, camel_case, is_map_entry, keyword, oneof_index},
};
use crate::{SCHEMA_BYTES_MAX, error::Invalid, format::full_name};

/// Full names make the text longer than its source.
const BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    /// Keeps the order of the descriptor.
    Original,
    /// Sorts imports and fields. All message indexes stay the same.
    Normalized,
    /// Also puts all fields before the nested messages, as the printers of some clients do.
    Canonical,
}

pub(super) fn print(schema: &Schema, root: &File, style: Style) -> Result<String, Invalid> {
    let file = &root.descriptor;
    let mut printer = Printer {
        schema,
        style,
        root,
        is_proto2: matches!(file.syntax(), "" | "proto2"),
        scope: file.package().into(),
        text: String::new(),
        depth: 0,
    };
    printer.file(file)?;
    Ok(printer.text)
}

type Printed = Result<(), Invalid>;

struct Printer<'a> {
    schema: &'a Schema,
    style: Style,
    root: &'a File,
    is_proto2: bool,
    scope: String,
    text: String,
    depth: usize,
}

/// The messages of one scope. Maps and groups declare theirs through a field, whose position decides their index.
struct Nested<'a> {
    unprinted: slice::Iter<'a, DescriptorProto>,
    by_field: HashMap<&'a str, &'a DescriptorProto>,
    declared_by_fields: HashSet<&'a str>,
}

impl Printer<'_> {
    fn file(&mut self, file: &FileDescriptorProto) -> Printed {
        let edition = self.root.edition.as_ref();
        self.line(&match edition {
            Some(it) => format!("edition = \"{}\";", it.year()?),
            None => format!("syntax = \"proto{}\";", if self.is_proto2 { 2 } else { 3 }),
        })?;
        if !file.package().is_empty() {
            self.line(&format!("package {};", file.package()))?;
        }
        let public: HashSet<_> = file.public_dependency.iter().copied().collect();
        let import = |(index, name): (i32, &String)| {
            format!(
                "import {}{};",
                if public.contains(&index) { "public " } else { "" },
                quote(name.as_bytes())
            )
        };
        self.lines((0..).zip(&file.dependency).map(import).collect())?;
        let for_options = edition.iter().flat_map(|it| &it.option_imports);
        self.lines(for_options.map(|it| format!("import option {};", quote(it.as_bytes()))).collect())?;
        self.options(OptionTarget::File, written!(file))?;
        let nested = self.nested(&file.message_type, &[], &file.extension);
        self.declarations(nested, &file.extension, &file.enum_type)?;
        file.service.iter().try_for_each(|it| self.service(it))
    }

    fn message(&mut self, head: &str, message: &DescriptorProto) -> Printed {
        let outer = self.scope.len();
        self.scope = full_name(&self.scope, message.name())?;
        self.open(head, OptionTarget::Message, written!(message))?;
        let ranges =
            message.reserved_range.iter().map(|it| range(it.start(), it.end().saturating_sub(1), NUMBER_MAX));
        self.reserved(ranges.collect(), &message.reserved_name)?;
        for it in &message.extension_range {
            let options = self.brackets(Vec::new(), OptionTarget::ExtensionRange, written!(it))?;
            // The parser takes no options after a single number.
            let last =
                if it.end() > NUMBER_MAX { "max".into() } else { it.end().saturating_sub(1).to_string() };
            self.line(&format!("extensions {} to {last}{options};", it.start()))?;
        }
        let mut nested = self.nested(&message.nested_type, &message.field, &message.extension);
        let mut fields: Vec<_> = message.field.iter().collect();
        if self.style != Style::Original && fields.iter().all(|it| it.r#type() != Type::Group) {
            fields.sort_by_key(|it| it.number());
        }
        let mut oneofs = BTreeMap::<_, Vec<_>>::new();
        fields.iter().for_each(|&it| oneofs.entry(oneof_index(it)).or_default().push(it));
        for field in fields {
            let Some(index) = oneof_index(field) else {
                self.messages_before(field, &mut nested)?;
                self.field(field, &nested)?;
                continue;
            };
            let Some(members) = oneofs.remove(&Some(index)) else { continue };
            let oneof =
                message.oneof_decl.get(index as usize).ok_or("a field is in a oneof that does not exist")?;
            members.iter().try_for_each(|it| self.messages_before(it, &mut nested))?;
            self.open(&format!("oneof {}", oneof.name()), OptionTarget::Oneof, written!(oneof))?;
            members.iter().try_for_each(|it| self.field(it, &nested))?;
            self.close()?;
        }
        self.declarations(nested, &message.extension, &message.enum_type)?;
        self.scope.truncate(outer);
        self.close()
    }

    fn head(&self, keyword: &str, name: &str) -> Result<String, Invalid> {
        let path =
            full_name(self.scope[self.root.descriptor.package().len()..].trim_start_matches('.'), name)?;
        Ok(match self.root.edition.as_ref().and_then(|it| it.is_exported.get(&path)) {
            Some(true) => format!("export {keyword} {name}"),
            Some(false) => format!("local {keyword} {name}"),
            None => format!("{keyword} {name}"),
        })
    }

    fn nested<'a>(
        &self,
        messages: &'a [DescriptorProto],
        fields: &'a [FieldDescriptorProto],
        extensions: &'a [FieldDescriptorProto],
    ) -> Nested<'a> {
        let by_name: HashMap<_, _> = messages.iter().map(|it| (it.name(), it)).collect();
        let mut nested = Nested {
            unprinted: messages.iter(),
            by_field: HashMap::new(),
            declared_by_fields: HashSet::new(),
        };
        for field in fields.iter().chain(extensions) {
            let Some((scope, name)) = field.type_name().rsplit_once('.') else { continue };
            let Some(message) = by_name.get(name).filter(|_| scope.trim_start_matches('.') == self.scope)
            else {
                continue;
            };
            let is_map = field.label() == Label::Repeated
                && name == camel_case(&format!("_{}_entry", field.name()))
                && is_map_entry(message);
            if (is_map || field.r#type() == Type::Group) && nested.declared_by_fields.insert(name) {
                nested.by_field.insert(field.name(), message);
            }
        }
        nested
    }

    fn messages_before(&mut self, field: &FieldDescriptorProto, nested: &mut Nested<'_>) -> Printed {
        if self.style != Style::Canonical && nested.by_field.contains_key(field.name()) {
            for it in
                nested.unprinted.by_ref().take_while(|it| !nested.declared_by_fields.contains(it.name()))
            {
                self.message(&self.head("message", it.name())?, it)?;
            }
        }
        Ok(())
    }

    fn declarations(
        &mut self,
        mut nested: Nested<'_>,
        extensions: &[FieldDescriptorProto],
        enums: &[EnumDescriptorProto],
    ) -> Printed {
        for field in extensions {
            self.messages_before(field, &mut nested)?;
            self.open(&format!("extend {}", field.extendee()), OptionTarget::Field, &[])?;
            self.field(field, &nested)?;
            self.close()?;
        }
        for it in nested.unprinted.filter(|it| !nested.declared_by_fields.contains(it.name())) {
            self.message(&self.head("message", it.name())?, it)?;
        }
        enums.iter().try_for_each(|it| self.enumeration(it))
    }

    fn field(&mut self, field: &FieldDescriptorProto, nested: &Nested<'_>) -> Printed {
        let name = field.name();
        let number = field.number();
        let mut options = Vec::from_iter(default_value(field).map(|it| format!("default = {it}")));
        if field.json_name() != camel_case(name) {
            options.push(format!("json_name = {}", quote(field.json_name().as_bytes())));
        }
        let options = self.brackets(options, OptionTarget::Field, written!(field))?;
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() || (self.is_proto2 && field.oneof_index.is_none()) => {
                "optional "
            }
            Label::Optional => "",
        };
        match nested.by_field.get(name) {
            Some(group) if field.r#type() == Type::Group => {
                self.message(&format!("{label}group {} = {number}{options}", group.name()), group)
            }
            Some(entry) => {
                let types: Vec<_> = entry.field.iter().map(type_name).collect();
                self.line(&format!("map<{}> {name} = {number}{options};", types.join(", ")))
            }
            None => self.line(&format!("{label}{} {name} = {number}{options};", type_name(field))),
        }
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptorProto) -> Printed {
        self.open(&self.head("enum", enumeration.name())?, OptionTarget::Enum, written!(enumeration))?;
        let ranges = enumeration.reserved_range.iter().map(|it| range(it.start(), it.end(), i32::MAX));
        self.reserved(ranges.collect(), &enumeration.reserved_name)?;
        let mut values: Vec<_> = enumeration.value.iter().collect();
        // The first value is the default.
        if self.style != Style::Original
            && let [_, others @ ..] = &mut values[..]
        {
            others.sort_by_key(|it| it.number());
        }
        for value in values {
            let options = self.brackets(Vec::new(), OptionTarget::EnumValue, written!(value))?;
            self.line(&format!("{} = {}{options};", value.name(), value.number()))?;
        }
        self.close()
    }

    fn service(&mut self, service: &ServiceDescriptorProto) -> Printed {
        self.open(&format!("service {}", service.name()), OptionTarget::Service, written!(service))?;
        for it in &service.method {
            let [input, output] =
                [it.client_streaming(), it.server_streaming()].map(|it| if it { "stream " } else { "" });
            let head = format!(
                "rpc {}({input}{}) returns ({output}{})",
                it.name(),
                it.input_type(),
                it.output_type()
            );
            self.open(&head, OptionTarget::Method, written!(it))?;
            self.close()?;
        }
        self.close()
    }

    fn reserved(&mut self, ranges: Vec<String>, names: &[String]) -> Printed {
        let is_edition = self.root.edition.is_some();
        let spell =
            |it: &String| if is_edition && is_identifier(it) { it.clone() } else { quote(it.as_bytes()) };
        let items = ranges.into_iter().chain(names.iter().map(spell));
        self.lines(items.map(|it| format!("reserved {it};")).collect())
    }

    fn options(&mut self, option_target: OptionTarget, options: &[UninterpretedOption]) -> Printed {
        let options = self.option_printer().print(option_target, options)?;
        options.iter().try_for_each(|it| self.line(&format!("option {it};")))
    }

    fn option_printer(&self) -> Options<'_> {
        let omits_source_features = self.style == Style::Canonical && self.root.edition.is_some();
        Options { omits_source_features, ..Options::new(self.schema, &self.scope) }
    }

    fn brackets(
        &self,
        mut items: Vec<String>,
        option_target: OptionTarget,
        options: &[UninterpretedOption],
    ) -> Result<String, Invalid> {
        items.extend(self.option_printer().print(option_target, options)?);
        Ok(if items.is_empty() { String::new() } else { format!(" [{}]", items.join(", ")) })
    }

    fn open(&mut self, head: &str, option_target: OptionTarget, options: &[UninterpretedOption]) -> Printed {
        if self.depth == 0 {
            self.text.push('\n');
        }
        self.line(&format!("{head} {{"))?;
        self.depth += 1;
        self.options(option_target, options)
    }

    fn close(&mut self) -> Printed {
        self.depth -= 1;
        self.line("}")
    }

    /// Prints lines whose order has no meaning.
    fn lines(&mut self, mut lines: Vec<String>) -> Printed {
        if self.style != Style::Original {
            lines.sort();
        }
        lines.iter().try_for_each(|it| self.line(it))
    }

    fn line(&mut self, line: &str) -> Printed {
        self.text.extend([&"  ".repeat(self.depth), line, "\n"]);
        if self.text.len() > BYTES_MAX {
            return Err(format!("with full names it has more than {BYTES_MAX} bytes").into());
        }
        Ok(())
    }
}

fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => keyword(field.r#type()),
        name => name.into(),
    }
}

fn default_value(field: &FieldDescriptorProto) -> Option<String> {
    let value = field.default_value.as_ref()?;
    Some(match (field.r#type(), value.parse::<f64>()) {
        (Type::String, _) => quote(value.as_bytes()),
        // A descriptor has the default of bytes with escapes.
        (Type::Bytes, _) => format!("\"{value}\""),
        (Type::Float, Ok(it)) => format!("{:?}", it as f32).to_ascii_lowercase(),
        (Type::Double, Ok(it)) => format!("{it:?}").to_ascii_lowercase(),
        _ => value.clone(),
    })
}

fn range(first: i32, last: i32, max: i32) -> String {
    if first == last {
        first.to_string()
    } else if last >= max {
        format!("{first} to max")
    } else {
        format!("{first} to {last}")
    }
}

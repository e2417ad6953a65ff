//! Reads and writes binary descriptors with their custom options and their edition, which the types of `prost` would drop.

use prost::Message as _;
use prost_types::{FileDescriptorProto, UninterpretedOption};

use super::{
    editions::Edition,
    options::{OptionTarget, Options},
    schema::Schema,
    wire::{Budget, Entries, Entry, Value},
};
use crate::{
    error::Invalid,
    format::full_name,
    input::{deeper, utf8},
};

/// The number of the field `uninterpreted_option` in all messages of options.
const UNINTERPRETED: u32 = 999;
/// Fields of `FileDescriptorProto`.
const EDITION: u32 = 14;
const OPTION_DEPENDENCY: u32 = 15;
/// Values of `SymbolVisibility`.
const LOCAL: i64 = 1;
const EXPORT: i64 = 2;
/// Allows about 100,000 declarations. Each takes hundreds of bytes of memory, but as few as two of input.
const DECLARATION_STEPS: usize = 256;

/// The encoded options of each declaration become the string of an uninterpreted option that has no name.
pub(super) fn read(bytes: &[u8]) -> Result<(FileDescriptorProto, Option<Edition>), Invalid> {
    let keep = |_: OptionTarget, _: &str, bytes: &[u8]| {
        let option = UninterpretedOption { string_value: Some(bytes.into()), ..Default::default() };
        let mut out = bytes.to_vec();
        Value::Bytes(&option.encode_to_vec()).write(UNINTERPRETED, &mut out);
        Ok(out)
    };
    let mut edition = Edition::default();
    let mut package_len = 0;
    let mut note = |target: OptionTarget, name: &str, entries: &Entries<'_>| -> Result<_, Invalid> {
        if matches!(target, OptionTarget::File) {
            edition.number = entries.integer(EDITION)?;
            package_len = name.len();
            for entry in entries.get(OPTION_DEPENDENCY) {
                if let Value::Bytes(name) = entry.value {
                    edition.option_imports.push(utf8(name)?.into());
                }
            }
        } else if let Some(number) = visibility_field(target)
            && let visibility @ (LOCAL | EXPORT) = entries.integer(number)?
        {
            edition
                .is_exported
                .insert(name[package_len..].trim_start_matches('.').into(), visibility == EXPORT);
        }
        Ok(Vec::new())
    };
    let bytes = rewrite(bytes, OptionTarget::File, "", &keep, &mut note, &mut Budget::new(), 0)?;
    let file = FileDescriptorProto::decode(&bytes[..]).map_err(|error| error.to_string())?;
    let edition = (file.syntax() == "editions").then_some(edition);
    Ok((file, edition))
}

/// Encodes a file that was parsed from text. Options without a known declaration are left out.
pub(super) fn write(
    schema: &Schema,
    file: &FileDescriptorProto,
    edition: Option<&Edition>,
) -> Result<Vec<u8>, Invalid> {
    let interpret = |option_target: OptionTarget, scope: &str, bytes: &[u8]| {
        let mut out = Vec::new();
        for entry in
            Entries::read(&[Entry::of(Value::Bytes(bytes))], &mut Budget::new())?.by_field().flatten()
        {
            if let (UNINTERPRETED, Value::Bytes(bytes)) = (entry.number, entry.value) {
                let option = UninterpretedOption::decode(bytes).map_err(|error| error.to_string())?;
                out.extend(Options::new(schema, scope).encode(option_target, &option).unwrap_or_default());
            } else {
                entry.value.write(entry.number, &mut out);
            }
        }
        Ok(out)
    };
    let mut add = |target: OptionTarget, name: &str, _: &Entries<'_>| -> Result<_, Invalid> {
        let mut out = Vec::new();
        let Some(edition) = edition else { return Ok(out) };
        if matches!(target, OptionTarget::File) {
            Value::Varint(edition.number as u64).write(EDITION, &mut out);
            for name in &edition.option_imports {
                Value::Bytes(name.as_bytes()).write(OPTION_DEPENDENCY, &mut out);
            }
        } else if let Some(number) = visibility_field(target)
            && let Some(&is_exported) =
                edition.is_exported.get(name[file.package().len()..].trim_start_matches('.'))
        {
            Value::Varint(if is_exported { EXPORT } else { LOCAL } as u64).write(number, &mut out);
        }
        Ok(out)
    };
    rewrite(&file.encode_to_vec(), OptionTarget::File, "", &interpret, &mut add, &mut Budget::new(), 0)
}

fn visibility_field(target: OptionTarget) -> Option<u32> {
    match target {
        OptionTarget::Message => Some(11),
        OptionTarget::Enum => Some(6),
        _ => None,
    }
}

/// Takes the kind of a declaration, the full name of its package or type, and its fields. Returns fields to add.
type Visit<'a> = dyn FnMut(OptionTarget, &str, &Entries<'_>) -> Result<Vec<u8>, Invalid> + 'a;

/// Takes the kind of a declaration, its scope and its encoded options.
type Change<'a> = &'a dyn Fn(OptionTarget, &str, &[u8]) -> Result<Vec<u8>, Invalid>;

/// Copies a declaration, and changes all options in it. The numbers are those of `descriptor.proto`.
fn rewrite(
    bytes: &[u8],
    option_target: OptionTarget,
    scope: &str,
    change: Change<'_>,
    visit: &mut Visit<'_>,
    budget: &mut Budget,
    depth: usize,
) -> Result<Vec<u8>, Invalid> {
    use OptionTarget::*;
    budget.spend(DECLARATION_STEPS)?;
    let entries = Entries::read(&[Entry::of(Value::Bytes(bytes))], budget)?;
    let scope = match option_target {
        File => full_name("", utf8(entries.bytes(2)?)?)?,
        Message => full_name(scope, utf8(entries.bytes(1)?)?)?,
        _ => scope.into(),
    };
    let added = match option_target {
        Enum => visit(Enum, &full_name(&scope, utf8(entries.bytes(1)?)?)?, &entries)?,
        _ => visit(option_target, &scope, &entries)?,
    };
    let (options, children): (u32, &[_]) = match option_target {
        File => (8, &[(4, Message), (5, Enum), (6, Service), (7, Field)]),
        Message => (7, &[(2, Field), (3, Message), (4, Enum), (5, ExtensionRange), (6, Field), (8, Oneof)]),
        Enum => (3, &[(2, EnumValue)]),
        Service => (3, &[(2, Method)]),
        Field => (8, &[]),
        Oneof => (2, &[]),
        EnumValue | ExtensionRange => (3, &[]),
        Method => (4, &[]),
    };
    let mut out = Vec::new();
    for &Entry { number, value, .. } in entries.by_field().flatten() {
        let changed = match (value, children.iter().find(|it| it.0 == number)) {
            (Value::Bytes(bytes), Some(child)) => {
                Some(rewrite(bytes, child.1, &scope, change, visit, budget, deeper(depth)?)?)
            }
            (Value::Bytes(bytes), None) if number == options => Some(change(option_target, &scope, bytes)?),
            _ => None,
        };
        changed.as_deref().map_or(value, Value::Bytes).write(number, &mut out);
    }
    out.extend(added);
    Ok(out)
}

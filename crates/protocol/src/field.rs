//! Reads and writes one field of a struct, for the code that `#[derive(Message)]` generates.
//!
//! The messages have far more fields than types of fields. So these functions are not inlined.

use crate::{
    DecodeError, EncodeError, Encoder, Reader, TaggedFields,
    wire::{Nullable, Version, Wire, read_present, write_present},
};

/// Reads a field. An error has the field's name.
#[inline(never)]
pub fn read<T: Wire>(
    reader: &mut Reader<'_>,
    version: Version,
    name: &'static str,
) -> Result<T, DecodeError> {
    match T::read(reader, version) {
        Ok(value) => Ok(value),
        Err(error) => Err(error.in_field(name)),
    }
}

/// Reads a field that only some versions allow to be null.
#[inline(never)]
pub fn read_optional<T: Nullable>(
    reader: &mut Reader<'_>,
    version: Version,
    name: &'static str,
    allows_null: bool,
) -> Result<Option<T>, DecodeError> {
    let value = if allows_null { Wire::read(reader, version) } else { read_present(reader, version) };
    value.map_err(|error| error.in_field(name))
}

/// Reads the tagged fields of a struct that knows none.
#[inline(never)]
pub fn read_unknown(reader: &mut Reader<'_>, version: Version) -> Result<TaggedFields, DecodeError> {
    if version.flexible { reader.tagged_fields(|_, _| Ok(false)) } else { Ok(TaggedFields::default()) }
}

/// Writes a field. An error has the field's name.
#[inline(never)]
pub fn write<T: Wire>(
    value: &T,
    out: &mut Encoder,
    version: Version,
    name: &'static str,
) -> Result<(), EncodeError> {
    match value.write(out, version) {
        Ok(()) => Ok(()),
        Err(error) => Err(error.in_field(name)),
    }
}

/// Writes a field that only some versions allow to be null.
#[inline(never)]
pub fn write_optional<T: Nullable>(
    value: &Option<T>,
    out: &mut Encoder,
    version: Version,
    name: &'static str,
    allows_null: bool,
) -> Result<(), EncodeError> {
    let written = if allows_null { value.write(out, version) } else { write_present(value, out, version) };
    written.map_err(|error| error.in_field(name))
}

/// Writes the tagged fields of a struct that knows none.
#[inline(never)]
pub fn write_unknown(fields: &TaggedFields, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
    if !version.flexible {
        return fields.refuse_unless_empty();
    }
    out.put_length(fields.len())?;
    fields.in_order().write_rest(out)
}

//! Splits DER (X.690) into its elements, to find the subject of a certificate that TLS has verified.
//!
//! The crate `der` reads the lengths. Its types for tags and object identifiers refuse some valid names: those with a
//! UniversalString, or with a UUID in an identifier.

use ::der::{Decode, Length, Reader, SliceReader};

pub(crate) const UTF8_STRING: u8 = 0x0c;
pub(crate) const PRINTABLE_STRING: u8 = 0x13;
pub(crate) const T61_STRING: u8 = 0x14;
pub(crate) const IA5_STRING: u8 = 0x16;
pub(crate) const GENERAL_STRING: u8 = 0x1b;
pub(crate) const BMP_STRING: u8 = 0x1e;
/// The version of a certificate. Version 1 omits this field.
pub(crate) const VERSION: u8 = 0xa0;
const OBJECT_IDENTIFIER: u8 = 0x06;

#[derive(Clone, Copy)]
pub(crate) struct Element<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// The tag, the length and the content.
    pub(crate) encoded: &'a [u8],
}

impl<'a> Element<'a> {
    /// The element at the start of `bytes`. `None` if it is cut off, or has a tag of several bytes or an invalid length.
    pub(crate) fn first(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = SliceReader::new(bytes).ok()?;
        let tag = reader.read_byte().ok().filter(|tag| tag & 0x1f != 0x1f)?;
        let length = Length::decode(&mut reader).ok()?;
        let content = reader.read_slice(length).ok()?;
        Some(Self { tag, content, encoded: bytes.get(..usize::try_from(reader.position()).ok()?)? })
    }

    /// The elements of a sequence or a set.
    pub(crate) fn children(self) -> Option<Vec<Self>> {
        let mut children = Vec::new();
        let mut rest = self.content;
        while !rest.is_empty() {
            let child = Self::first(rest)?;
            rest = &rest[child.encoded.len()..];
            children.push(child);
        }
        Some(children)
    }

    /// An object identifier with dots, such as `2.5.4.3`. `None` if a component has more than the 128 bits of a UUID.
    pub(crate) fn object_identifier(self) -> Option<String> {
        if self.tag != OBJECT_IDENTIFIER || *self.content.last()? >= 0x80 {
            return None;
        }
        let mut components = self.content.split_inclusive(|byte| *byte < 0x80).map(|digits| {
            digits.iter().try_fold(0u128, |sum, digit| Some(sum.checked_mul(128)? + u128::from(digit & 0x7f)))
        });
        // The first number holds two components.
        let both = components.next()??;
        let first = (both / 40).min(2);
        components.try_fold(format!("{first}.{}", both - first * 40), |text, next| {
            Some(format!("{text}.{}", next?))
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use yasna::models::ObjectIdentifier;

    use super::*;

    proptest! {
        #[test]
        fn object_identifiers_match_those_of_yasna(first in 0..3u64, second in 0..40u64, rest in vec(any::<u64>(), 0..9)) {
            let second = if first == 2 { second * 30 } else { second };
            let oid = ObjectIdentifier::new([vec![first, second], rest].concat());
            let bytes = yasna::construct_der(|out| out.write_oid(&oid));
            prop_assert_eq!(Element::first(&bytes).unwrap().object_identifier(), Some(oid.to_string()));
        }
    }
}

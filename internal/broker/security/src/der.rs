//! Splits DER (X.690) into its elements, to find the subject of a certificate that TLS has verified.
//!
//! A full X.509 parser would add a dozen crates to the build. This code validates nothing but lengths.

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
    /// The element at the start of `bytes`. `None` if it is cut off, or has a tag of several bytes or no length.
    pub(crate) fn first(bytes: &'a [u8]) -> Option<Self> {
        let (&[tag, length], rest) = bytes.split_first_chunk().filter(|([tag, _], _)| tag & 0x1f != 0x1f)?;
        let (length, rest) = match length {
            0..=0x7f => (usize::from(length), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(length - 0x80))?;
                (digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, after) = rest.split_at_checked(length)?;
        Some(Self { tag, content, encoded: &bytes[..bytes.len() - after.len()] })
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

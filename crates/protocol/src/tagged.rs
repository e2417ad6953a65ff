//! Unknown tagged fields (KIP-482). They are kept so that decoding and encoding a message preserves them.
//!
//! Invariant: the tags are unique and in ascending order.

use std::slice;

use bytes::Bytes;

use crate::{EncodeError, Encoder, encoder, error::EncodeErrorKind};

/// The unknown tagged fields of one struct. An empty value has eight bytes and needs no allocation.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct TaggedFields {
    fields: Option<Box<List>>,
}

/// This is boxed because every struct of every message has such a list, and it is nearly always empty.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct List(Vec<(u32, Bytes)>);

/// Ottla's own tag, without a value. In a Produce request, it tells the broker to keep the offsets of the batches. A broker
/// that can do so repeats the tag of an ApiVersions request in its response. Kafka's tags count from 0, and stay far below it.
pub const KEEP_OFFSETS: u32 = 20_308;
/// Ottla's own tag. In a DescribeCluster request, it has a call of the command line as JSON. In the response, it has the answer.
#[doc(hidden)]
pub const OPERATOR_CALL: u32 = 20_309;
/// Ottla's own tag, in a partition of ShareFetch or ShareAcknowledge. It has a JSON array `[offset, note]` for each failed job
/// that the worker explains.
#[doc(hidden)]
pub const FAILURE_NOTES: u32 = 20_311;
/// Ottla's own tag. In an ApiVersions request, it has no value. A single broker answers with random bytes that change at each start.
#[doc(hidden)]
pub const PROCESS_ID: u32 = 20_320;

impl TaggedFields {
    /// Creates an empty list with space for `count` fields.
    pub(crate) fn with_capacity(count: usize) -> Self {
        Self { fields: Some(Box::new(List(Vec::with_capacity(count)))) }
    }

    /// The memory for `count` fields, in bytes.
    pub(crate) fn capacity_bytes(count: usize) -> usize {
        size_of::<List>().saturating_add(count.saturating_mul(size_of::<(u32, Bytes)>()))
    }

    /// The number of fields.
    #[inline]
    pub fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Whether there are no fields.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.fields.is_none()
    }

    /// The value of the field with this tag.
    pub fn get(&self, tag: u32) -> Option<&Bytes> {
        let fields = self.as_slice();
        fields.binary_search_by_key(&tag, |field| field.0).ok().map(|index| &fields[index].1)
    }

    /// Sets the value of the field with this tag, and returns the previous value.
    pub fn insert(&mut self, tag: u32, value: Bytes) -> Option<Bytes> {
        let fields = &mut self.fields.get_or_insert_default().0;
        match fields.binary_search_by_key(&tag, |field| field.0) {
            Ok(index) => Some(std::mem::replace(&mut fields[index].1, value)),
            Err(index) => {
                fields.insert(index, (tag, value));
                None
            }
        }
    }

    /// The fields in ascending order of their tags.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &Bytes)> {
        self.as_slice().iter().map(|(tag, value)| (*tag, value))
    }

    /// Adds a field. Its tag must be greater than all existing ones.
    pub(crate) fn push(&mut self, tag: u32, value: Bytes) {
        let fields = &mut self.fields.get_or_insert_default().0;
        debug_assert!(fields.last().is_none_or(|last| last.0 < tag));
        fields.push((tag, value));
    }

    /// Returns the fields in the order in which they are written between the known ones.
    #[inline]
    pub fn in_order(&self) -> InOrder<'_> {
        InOrder { fields: self.as_slice().iter() }
    }

    /// Checks that there are no fields, for versions without tagged fields.
    ///
    /// # Errors
    /// There are fields.
    #[inline]
    pub fn refuse_unless_empty(&self) -> Result<(), EncodeError> {
        if self.is_empty() { Ok(()) } else { Err(EncodeError::new(EncodeErrorKind::NoTaggedFields)) }
    }

    /// The encoded size of all fields in bytes, without their count.
    #[inline]
    pub fn size(&self) -> usize {
        self.iter().map(|(tag, value)| encoder::tagged_size(tag, value.len())).sum()
    }

    #[inline]
    fn as_slice(&self) -> &[(u32, Bytes)] {
        self.fields.as_ref().map_or(&[], |list| &list.0)
    }
}

/// The unknown tagged fields of a struct that are not written yet.
#[derive(Debug)]
pub struct InOrder<'a> {
    fields: slice::Iter<'a, (u32, Bytes)>,
}

impl InOrder<'_> {
    /// Writes the fields that come before a known field with this tag.
    ///
    /// # Errors
    /// An unknown field has the same tag, or the length of a value does not fit into its field.
    pub fn write_below(&mut self, tag: u32, out: &mut Encoder) -> Result<(), EncodeError> {
        while let [(next, value), ..] = self.fields.as_slice() {
            if *next == tag {
                return Err(EncodeError::new(EncodeErrorKind::TagIsKnown { tag }));
            }
            if *next > tag {
                break;
            }
            write_field(*next, value, out)?;
            self.fields.next();
        }
        Ok(())
    }

    /// Writes all remaining fields.
    ///
    /// # Errors
    /// The length of a value does not fit into its field.
    #[inline]
    pub fn write_rest(self, out: &mut Encoder) -> Result<(), EncodeError> {
        for (tag, value) in self.fields {
            write_field(*tag, value, out)?;
        }
        Ok(())
    }
}

fn write_field(tag: u32, value: &Bytes, out: &mut Encoder) -> Result<(), EncodeError> {
    out.put_unsigned_varint(tag);
    out.put_length(value.len())?;
    out.put_bytes(value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_stay_in_the_order_of_their_tags() {
        let mut fields = TaggedFields::default();
        assert!(fields.is_empty());
        for tag in [7, 0, 300, 2] {
            assert_eq!(fields.insert(tag, Bytes::from(vec![tag as u8])), None);
        }
        assert_eq!(fields.insert(7, Bytes::from_static(b"new")), Some(Bytes::from_static(b"\x07")));
        assert_eq!(fields.iter().map(|(tag, _)| tag).collect::<Vec<_>>(), [0, 2, 7, 300]);
        assert_eq!(fields.get(7), Some(&Bytes::from_static(b"new")));
        assert_eq!(fields.get(8), None);
        assert_eq!((fields.len(), fields.is_empty()), (4, false));
        assert_eq!(size_of_val(&fields), 8);
    }
}

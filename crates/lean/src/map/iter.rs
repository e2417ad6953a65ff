//! The iterators of a map.

use std::{borrow::Borrow, ops::RangeBounds, slice, vec};

use super::{Position, SortedMap};

impl<K, V> SortedMap<K, V> {
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter { range: Range { front: &[], middle: self.chunks.as_slice(), back: &[] }, len: self.len }
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut { front: [].iter_mut(), rest: self.chunks.iter_mut(), len: self.len }
    }

    pub fn range_mut<Q: Ord + ?Sized, R: RangeBounds<Q>>(
        &mut self,
        range: R,
    ) -> impl Iterator<Item = (&K, &mut V)>
    where
        K: Borrow<Q>,
    {
        let start = self.start(range.start_bound());
        let entries = self.chunks[start.chunk..].iter_mut().flatten().skip(start.index);
        entries.map_while(move |(key, value)| range.contains((*key).borrow()).then_some((&*key, value)))
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }

    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter())
    }

    pub fn values_mut(&mut self) -> ValuesMut<'_, K, V> {
        ValuesMut(self.iter_mut())
    }

    pub fn into_keys(self) -> IntoKeys<K, V> {
        IntoKeys(self.into_iter())
    }

    pub fn into_values(self) -> IntoValues<K, V> {
        IntoValues(self.into_iter())
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = vec::IntoIter<(K, V)>;

    fn into_iter(mut self) -> Self::IntoIter {
        if let [only] = self.chunks.as_mut_slice() {
            return std::mem::take(only).into_iter();
        }
        let (mut entries, mut chunks) = (Vec::with_capacity(self.len), self.chunks.as_mut_slice());
        while let [chunk, rest @ ..] = chunks {
            entries.append(&mut std::mem::take(chunk));
            chunks = rest;
        }
        entries.into_iter()
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

/// The end of a chunk, whole chunks, and the start of a chunk.
pub struct Range<'a, K, V> {
    front: &'a [(K, V)],
    middle: &'a [Vec<(K, V)>],
    back: &'a [(K, V)],
}

impl<'a, K, V> Range<'a, K, V> {
    pub(super) fn between(chunks: &'a [Vec<(K, V)>], start: Position, end: Position) -> Self {
        if start >= end {
            return Self { front: &[], middle: &[], back: &[] };
        }
        let (first, last) = (chunks[start.chunk].as_slice(), chunks[end.chunk].as_slice());
        if start.chunk == end.chunk {
            return Self { front: &first[start.index..end.index], middle: &[], back: &[] };
        }
        let middle = &chunks[start.chunk + 1..end.chunk];
        Self { front: &first[start.index..first.len()], middle, back: &last[0..end.index] }
    }
}

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.front.is_empty() {
            match self.middle {
                [chunk, rest @ ..] => (self.front, self.middle) = (chunk.as_slice(), rest),
                [] => (self.front, self.back) = (self.back, &[]),
            }
        }
        let [(key, value), rest @ ..] = self.front else { return None };
        self.front = rest;
        Some((key, value))
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.back.is_empty() {
            match self.middle {
                [rest @ .., chunk] => (self.back, self.middle) = (chunk.as_slice(), rest),
                [] => (self.back, self.front) = (self.front, &[]),
            }
        }
        let [rest @ .., (key, value)] = self.back else { return None };
        self.back = rest;
        Some((key, value))
    }
}

impl<K, V> Clone for Range<'_, K, V> {
    fn clone(&self) -> Self {
        Self { ..*self }
    }
}

pub struct Iter<'a, K, V> {
    range: Range<'a, K, V>,
    len: usize,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.len = self.len.saturating_sub(1);
        self.range.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.len = self.len.saturating_sub(1);
        self.range.next_back()
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { range: self.range.clone(), len: self.len }
    }
}

pub struct IterMut<'a, K, V> {
    front: slice::IterMut<'a, (K, V)>,
    rest: slice::IterMut<'a, Vec<(K, V)>>,
    len: usize,
}

impl<'a, K, V> Iterator for IterMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.front.next() {
                self.len -= 1;
                return Some((key, value));
            }
            self.front = self.rest.next()?.iter_mut();
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

/// Defines an iterator over the keys (field 0) or values (field 1) of another one.
macro_rules! projection {
    ($name:ident<$($life:lifetime,)? K, V>($entries:ty).$field:tt -> $item:ty) => {
        pub struct $name<$($life,)? K, V>(pub(crate) $entries);

        impl<$($life,)? K, V> Iterator for $name<$($life,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                if let Some(entry) = self.0.next() { Some(entry.$field) } else { None }
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }
        }

        impl<$($life,)? K, V> ExactSizeIterator for $name<$($life,)? K, V> where $entries: ExactSizeIterator {}

        impl<$($life,)? K, V> Clone for $name<$($life,)? K, V> where $entries: Clone {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }
    };
    (double-ended $name:ident<$($life:lifetime,)? K, V>($entries:ty).$field:tt -> $item:ty) => {
        projection!($name<$($life,)? K, V>($entries).$field -> $item);

        impl<$($life,)? K, V> DoubleEndedIterator for $name<$($life,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                Some(self.0.next_back()?.$field)
            }
        }
    };
}

projection!(double-ended Keys<'a, K, V>(Iter<'a, K, V>).0 -> &'a K);
projection!(double-ended Values<'a, K, V>(Iter<'a, K, V>).1 -> &'a V);
projection!(double-ended RangeKeys<'a, K, V>(Range<'a, K, V>).0 -> &'a K);
projection!(double-ended IntoKeys<K, V>(vec::IntoIter<(K, V)>).0 -> K);
projection!(double-ended IntoValues<K, V>(vec::IntoIter<(K, V)>).1 -> V);
projection!(ValuesMut<'a, K, V>(IterMut<'a, K, V>).1 -> &'a mut V);

//! A map that keeps its entries in sorted chunks.
//!
//! The code uses plain loops instead of iterator adapters, because the compiler generates each adapter again for each type.

#![expect(missing_docs, reason = "the items work like those of `BTreeMap` with the same names")]

mod entry;
mod iter;
#[cfg(test)]
mod tests;

use std::{
    borrow::Borrow,
    cmp::Ordering,
    collections::BTreeMap,
    fmt,
    hash::{Hash, Hasher},
    mem,
    ops::{Bound, Index, RangeBounds},
};

pub use entry::{Entry, OccupiedEntry, VacantEntry};
pub use iter::{IntoKeys, IntoValues, Iter, IterMut, Keys, Range, RangeKeys, Values, ValuesMut};

/// A map with the interface and the order of a `BTreeMap`.
///
/// A lookup is a binary search. A change moves the entries of one chunk, and sometimes the list of chunks, so its cost grows
/// with the square root of the size. `into_iter` moves all entries into one new array. For millions of entries, use a `BTreeMap`.
pub struct SortedMap<K, V> {
    /// No chunk is empty, except that an empty map may keep one for its next entry.
    chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The position of an entry, or the position where it would be inserted.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
struct Position {
    chunk: usize,
    index: usize,
}

impl<K, V> SortedMap<K, V> {
    pub const fn new() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }

    pub const fn len(&self) -> usize {
        self.len
    }

    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        Some(self.at(self.find(key).ok()?).1)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        Some(self.at(self.find(key).ok()?))
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        Some(self.value_at(self.find(key).ok()?))
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        if self.len == 0 { None } else { Some(self.at(Position::default())) }
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        Some(self.at(self.last()?))
    }

    #[inline(never)]
    pub fn insert(&mut self, key: K, value: V) -> Option<V>
    where
        K: Ord,
    {
        match self.find(&key) {
            Ok(position) => Some(mem::replace(self.value_at(position), value)),
            Err(position) => {
                self.insert_at(position, (key, value));
                None
            }
        }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_at(self.find(key).ok()?).1)
    }

    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_at(self.find(key).ok()?))
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.len == 0 { None } else { Some(self.remove_at(Position::default())) }
    }

    pub fn pop_last(&mut self) -> Option<(K, V)> {
        Some(self.remove_at(self.last()?))
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        let mut position = Position::default();
        while let Some(_removed) = self.remove_next(&mut position, &mut |key, value| Some(!keep(key, value)))
        {
        }
    }

    pub fn extract_if(
        &mut self,
        range: impl RangeBounds<K>,
        mut matches: impl FnMut(&K, &mut V) -> bool,
    ) -> impl Iterator<Item = (K, V)>
    where
        K: Ord,
    {
        let mut position = self.start(range.start_bound());
        let mut matches = move |key: &K, value: &mut V| range.contains(key).then(|| matches(key, value));
        std::iter::from_fn(move || self.remove_next(&mut position, &mut matches))
    }

    pub fn split_off(&mut self, key: &K) -> Self
    where
        K: Ord,
    {
        if self.is_empty() {
            return Self::new();
        }
        let position = before(self.find(key));
        let mut chunks = self.chunks.split_off(position.chunk + 1);
        let first = self.chunks[position.chunk].split_off(position.index);
        if !first.is_empty() {
            chunks.insert(0, first);
        }
        if position.index == 0 {
            self.chunks.pop();
        }
        let len = chunks.iter().map(Vec::len).sum();
        self.len -= len;
        Self { chunks, len }
    }

    /// Unlike with a `BTreeMap`, a range that ends before its start is empty, and causes no panic.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let end = match range.end_bound() {
            Bound::Included(key) => after(self.find(key)),
            Bound::Excluded(key) => before(self.find(key)),
            Bound::Unbounded => after(self.last().ok_or(Position::default())),
        };
        Range::between(&self.chunks, self.start(range.start_bound()), end)
    }

    fn start<Q: Ord + ?Sized>(&self, bound: Bound<&Q>) -> Position
    where
        K: Borrow<Q>,
    {
        match bound {
            Bound::Included(key) => before(self.find(key)),
            Bound::Excluded(key) => after(self.find(key)),
            Bound::Unbounded => Position::default(),
        }
    }

    #[inline(never)]
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        if self.len == 0 {
            return Err(Position { chunk: 0, index: 0 });
        }
        // The key belongs to the first chunk that does not end before it, or else to the last chunk.
        let chunks = self.chunks.as_slice();
        let (mut chunk, mut end) = (0, chunks.len() - 1);
        while chunk < end {
            let middle = (chunk + end) / 2;
            let entries = chunks[middle].as_slice();
            match entries[entries.len() - 1].0.borrow().cmp(key) {
                Ordering::Less => chunk = middle + 1,
                _ => end = middle,
            }
        }
        let entries = chunks[chunk].as_slice();
        let (mut index, mut end) = (0, entries.len());
        while index < end {
            let middle = (index + end) / 2;
            match entries[middle].0.borrow().cmp(key) {
                Ordering::Less => index = middle + 1,
                Ordering::Equal => return Ok(Position { chunk, index: middle }),
                Ordering::Greater => end = middle,
            }
        }
        Err(Position { chunk, index })
    }

    fn last(&self) -> Option<Position> {
        let [earlier @ .., last] = self.chunks.as_slice() else { return None };
        Some(Position { chunk: earlier.len(), index: last.len().checked_sub(1)? })
    }

    fn at(&self, position: Position) -> (&K, &V) {
        let (key, value) = &self.chunks.as_slice()[position.chunk].as_slice()[position.index];
        (key, value)
    }

    fn value_at(&mut self, position: Position) -> &mut V {
        &mut self.chunks.as_mut_slice()[position.chunk].as_mut_slice()[position.index].1
    }

    /// Returns the position of the entry, which differs from `position` if its chunk was split.
    #[inline(never)]
    fn insert_at(&mut self, mut position: Position, entry: (K, V)) -> Position {
        if self.chunks.is_empty() {
            self.chunks = Vec::with_capacity(1);
            self.chunks.insert(0, Vec::new());
        }
        let chunks = self.chunks.len();
        let chunk = &mut self.chunks.as_mut_slice()[position.chunk];
        if let Some(kept) = split_point(chunks, chunk.len(), position.index) {
            let rest = chunk.split_off(kept);
            self.chunks.insert(position.chunk + 1, rest);
            if position.index >= kept {
                position = Position { chunk: position.chunk + 1, index: position.index - kept };
            }
        }
        self.chunks.as_mut_slice()[position.chunk].insert(position.index, entry);
        self.len += 1;
        position
    }

    #[inline(never)]
    fn remove_at(&mut self, position: Position) -> (K, V) {
        let chunk = &mut self.chunks.as_mut_slice()[position.chunk];
        let entry = chunk.remove(position.index);
        self.len -= 1;
        if chunk.is_empty() && self.len > 0 {
            self.chunks.remove(position.chunk);
            shrink_if_sparse(&mut self.chunks);
        } else {
            shrink_if_sparse(chunk);
        }
        entry
    }

    /// Removes the first entry from `position` on that matches. `position` then leads to the entry after it. The search
    /// ends where `matches` returns `None`.
    fn remove_next(
        &mut self,
        position: &mut Position,
        matches: &mut dyn FnMut(&K, &mut V) -> Option<bool>,
    ) -> Option<(K, V)> {
        while position.chunk < self.chunks.len() {
            let entries = self.chunks.as_mut_slice()[position.chunk].as_mut_slice();
            while position.index < entries.len() {
                let (key, value) = &mut entries[position.index];
                if matches(key, value)? {
                    return Some(self.remove_at(*position));
                }
                position.index += 1;
            }
            *position = Position { chunk: position.chunk + 1, index: 0 };
        }
        None
    }
}

#[inline]
fn before((Ok(position) | Err(position)): Result<Position, Position>) -> Position {
    position
}

#[inline]
fn after(found: Result<Position, Position>) -> Position {
    match found {
        Ok(position) => Position { index: position.index + 1, ..position },
        Err(position) => position,
    }
}

/// Where to split a chunk of `len` entries before an insertion at `index`. `None` if it is not full.
#[inline]
fn split_point(chunks: usize, len: usize, index: usize) -> Option<usize> {
    // A large map gets larger chunks. Otherwise moving the list of chunks would make filling it take quadratic time.
    if len < 64 || len < (chunks / 16).next_power_of_two() {
        return None;
    }
    // Ascending keys leave full chunks.
    Some(if index == len { len } else { len / 2 })
}

fn shrink_if_sparse<T>(items: &mut Vec<T>) {
    let capacity = items.capacity();
    if capacity > 4 && items.len() <= capacity / 3 {
        items.shrink_to(capacity / 2);
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Clone, V: Clone> Clone for SortedMap<K, V> {
    fn clone(&self) -> Self {
        Self { chunks: self.chunks.clone(), len: self.len }
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        if self.len != other.len {
            return false;
        }
        let (mut ours, mut theirs) = (self.iter(), other.iter());
        while let (Some(our), Some(their)) = (ours.next(), theirs.next()) {
            if *our.0 != *their.0 || *our.1 != *their.1 {
                return false;
            }
        }
        true
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: PartialOrd, V: PartialOrd> PartialOrd for SortedMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.iter().partial_cmp(other)
    }
}

impl<K: Ord, V: Ord> Ord for SortedMap<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Hash, V: Hash> Hash for SortedMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len);
        for entry in self {
            entry.hash(state);
        }
    }
}

impl<K: Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<'a, K: Copy + Ord, V: Copy> Extend<(&'a K, &'a V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (&'a K, &'a V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(*key, *value);
        }
    }
}

impl<K, V> From<SortedMap<K, V>> for BTreeMap<K, V>
where
    K: Ord,
{
    /// Unlike `collect`, this compiles no sort.
    fn from(entries: SortedMap<K, V>) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

//! One sort for all types. It sorts the indexes of the items, and then moves each item to its place.

use std::cmp::Ordering;

/// Stable sorts that give the same results as those of a slice.
///
/// They compare through a pointer, and allocate up to 16 bytes for each item unless the items are already in order.
pub trait LeanSort<T> {
    /// Works like [`slice::sort_by`].
    fn lean_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Works like [`slice::sort`].
    fn lean_sort(&mut self)
    where
        T: Ord,
    {
        self.lean_sort_by(T::cmp);
    }

    /// Works like [`slice::sort_by_key`].
    fn lean_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.lean_sort_by(|one, other| key(one).cmp(&key(other)));
    }
}

impl<T> LeanSort<T> for [T] {
    fn lean_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering) {
        if self.len() > 1 {
            sort(self.len(), &mut (self, compare));
        }
    }
}

/// Items of any type, by their indexes.
trait Items {
    fn compare(&mut self, one: usize, other: usize) -> Ordering;
    fn swap(&mut self, one: usize, other: usize);
}

impl<T, F: FnMut(&T, &T) -> Ordering> Items for (&mut [T], F) {
    fn compare(&mut self, one: usize, other: usize) -> Ordering {
        self.1(&self.0[one], &self.0[other])
    }

    fn swap(&mut self, one: usize, other: usize) {
        self.0.swap(one, other);
    }
}

fn sort(len: usize, items: &mut dyn Items) {
    if (1..len).all(|index| items.compare(index - 1, index).is_le()) {
        return;
    }
    // For each place, the index of the item that belongs there.
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|one, other| items.compare(*one, *other));
    for start in 0..len {
        let mut place = start;
        loop {
            let source = std::mem::replace(&mut sources[place], place);
            if source == start {
                break;
            }
            items.swap(place, source);
            place = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_is_that_of_the_stable_sort_of_a_slice() {
        let mut random = fastrand::Rng::with_seed(1);
        for len in (0..100).chain([5_000]) {
            let mut items: Vec<_> = (0..len).map(|index| (random.u8(..20), -index)).collect();
            let mut expected = items.clone();
            expected.sort_by_key(|it| it.0);
            items.lean_sort_by_key(|it| it.0);
            assert_eq!(items, expected);
            expected.sort();
            items.lean_sort();
            assert_eq!(items, expected);
        }
    }
}

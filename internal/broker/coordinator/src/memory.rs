//! Estimates how many bytes the data of groups takes.

/// The reference counts that are stored with each shared value.
pub(crate) const COUNTS_BYTES: usize = 16;

/// The size of a shared string.
pub(crate) fn shared_bytes(text: &str) -> usize {
    COUNTS_BYTES + text.len().next_multiple_of(8)
}

/// A `BTreeMap` with this many entries, without the data they point to.
pub(crate) fn sorted_bytes<K, V>(len: usize) -> usize {
    // A node has space for eleven entries, and nodes are on average two thirds full.
    let slots = if len <= 11 { len.next_multiple_of(11) } else { len * 3 / 2 };
    slots * size_of::<(K, V)>()
}

/// A `HashMap` or `HashSet` with this many entries, without the data they point to.
pub(crate) fn table_bytes<K, V>(len: usize) -> usize {
    // It is between 7/16 and 7/8 full, and has one extra byte for each slot.
    len * 3 / 2 * (size_of::<(K, V)>() + 1)
}

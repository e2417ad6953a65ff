//! Finds the filters that match a name. The cost grows with the matches, not with the number of filters.

use std::{
    cell::Cell,
    collections::{BTreeMap, HashMap},
};

use crate::Shape;

/// The memory of a node in the table, besides the text of its level.
const NODE_BYTES: usize = 144;

/// Filters, each with a value for each of its subscribers.
pub struct FilterTree<K, V> {
    /// The key is the id of the parent, followed by the level. One table needs less memory than one for each node.
    nodes: HashMap<Box<[u8]>, Node<K, V>>,
    root: Node<K, V>,
    last_id: u64,
    bytes: usize,
    /// A buffer for the key of a node.
    key: Cell<Vec<u8>>,
}

#[derive(Debug)]
struct Node<K, V> {
    id: u64,
    /// How many subscriptions pass through it or end in it, by their next level: text, `+`, `#` or none.
    uses: [u32; 4],
    subscribers: BTreeMap<K, V>,
}

const TEXT: usize = 0;
const PLUS: usize = 1;
const HASH: usize = 2;
const END: usize = 3;

impl<K, V> Default for FilterTree<K, V> {
    fn default() -> Self {
        Self { nodes: HashMap::new(), root: Node::new(0), last_id: 0, bytes: 0, key: Cell::default() }
    }
}

impl<K, V> Node<K, V> {
    fn new(id: u64) -> Self {
        Self { id, uses: [0; 4], subscribers: BTreeMap::new() }
    }
}

impl<K: Ord, V> FilterTree<K, V> {
    /// Adds a subscription, or replaces its value.
    pub fn insert(&mut self, filter: &str, subscriber: K, value: V) {
        self.remove(filter, &subscriber);
        let mut node = &mut self.root;
        for level in filter.split('/') {
            node.uses[kind(level)] += 1;
            self.last_id += 1;
            let key = key(self.key.get_mut(), node.id, level).into();
            node = self.nodes.entry(key).or_insert_with(|| {
                self.bytes += NODE_BYTES + level.len();
                Node::new(self.last_id)
            });
        }
        node.uses[END] += 1;
        node.subscribers.insert(subscriber, value);
    }

    /// Removes a subscription, if it exists.
    pub fn remove(&mut self, filter: &str, subscriber: &K) -> Option<V> {
        let mut node = &mut self.root;
        for level in filter.split('/') {
            let key = key(self.key.get_mut(), node.id, level);
            node = self.nodes.get_mut(key)?;
        }
        let value = node.subscribers.remove(subscriber)?;
        let mut levels = filter.split('/').peekable();
        let mut parent = 0;
        self.root.uses[kind(levels.peek()?)] -= 1;
        while let Some(level) = levels.next() {
            let key = key(self.key.get_mut(), parent, level);
            let node = self.nodes.get_mut(key)?;
            node.uses[levels.peek().map_or(END, |next| kind(next))] -= 1;
            parent = node.id;
            if node.uses == [0; 4] {
                self.nodes.remove(key);
                self.bytes -= NODE_BYTES + level.len();
            }
        }
        if self.nodes.len() < self.nodes.capacity() / 8 {
            self.nodes.shrink_to(self.nodes.len() * 2);
        }
        Some(value)
    }

    /// The memory of its levels, without that of the subscribers. A level that several filters share counts once.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Calls `each` with the shape and the subscribers of every filter that matches the name.
    pub fn for_each_match(&self, name: &str, each: &mut impl FnMut(Shape, &BTreeMap<K, V>)) {
        let mut buffer = self.key.take();
        self.visit((&self.root, Shape::default()), Some(name), !name.starts_with('$'), &mut buffer, each);
        self.key.set(buffer);
    }

    /// `rest` has the remaining levels, if there are any.
    fn visit(
        &self,
        (node, shape): (&Node<K, V>, Shape),
        rest: Option<&str>,
        allows_wildcards: bool,
        buffer: &mut Vec<u8>,
        each: &mut impl FnMut(Shape, &BTreeMap<K, V>),
    ) {
        let mut child = |level| {
            let is_there = node.uses[kind(level)] > 0 && (allows_wildcards || kind(level) == TEXT);
            let found = is_there.then(|| self.nodes.get(key(buffer, node.id, level))).flatten();
            found.map(|child| (child, shape.and(level)))
        };
        child("#").into_iter().for_each(|(all, shape)| each(shape, &all.subscribers));
        let Some(rest) = rest else { return each(shape, &node.subscribers) };
        let (level, rest) = rest.split_once('/').map_or((rest, None), |(level, rest)| (level, Some(rest)));
        let text = Some(level).filter(|level| kind(level) == TEXT).and_then(&mut child);
        for next in [text, child("+")].into_iter().flatten() {
            self.visit(next, rest, true, buffer, each);
        }
    }
}

fn kind(level: &str) -> usize {
    match level {
        "+" => PLUS,
        "#" => HASH,
        _ => TEXT,
    }
}

fn key<'a>(buffer: &'a mut Vec<u8>, parent: u64, level: &str) -> &'a [u8] {
    buffer.clear();
    buffer.extend_from_slice(&parent.to_le_bytes());
    buffer.extend_from_slice(level.as_bytes());
    buffer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::{is_filter, is_name, matches, tests::all};

    #[test]
    fn the_tree_finds_what_a_search_through_all_filters_finds() {
        let mut filters =
            Vec::from_iter(all(&["a", "", "$b", "+", "#"]).into_iter().filter(|it| is_filter(it)));
        let mut tree = FilterTree::default();
        for filter in filters.iter().chain(&filters) {
            tree.insert(filter, filter.clone(), ());
        }
        while !filters.is_empty() {
            for name in all(&["a", "", "$b", "c"]).into_iter().filter(|name| is_name(name)) {
                let mut found = Vec::new();
                tree.for_each_match(&name, &mut |shape, subscribers| {
                    for filter in subscribers.keys() {
                        assert_eq!((shape, &shape.filter_for(&name)), (Shape::of(filter), filter));
                        assert!(shape.fits(name.split('/').count()));
                        found.push(filter.clone());
                    }
                });
                let mut expected = Vec::from_iter(filters.iter().filter(|it| matches(it, &name)).cloned());
                [&mut found, &mut expected].into_iter().for_each(|list| list.sort());
                assert_eq!(found, expected, "{name}");
            }
            let gone = filters.remove(37 % filters.len());
            assert_eq!((tree.remove(&gone, &gone), tree.remove(&gone, &gone)), (Some(()), None));
        }
        assert_eq!((tree.nodes.len(), tree.bytes(), tree.root.uses), (0, 0, [0; 4]));
    }
}

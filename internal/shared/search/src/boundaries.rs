//! Speeds up a regular expression with word boundaries such as `\b`.
//!
//! The quick automaton cannot decide a boundary beside a character that is not ASCII, so a much slower one would search the
//! whole text. Every match is also a match of the pattern without its boundaries. So that pattern finds the places to try.

use regex_automata::{
    Anchored, Input,
    meta::{Cache, Regex},
};
use regex_syntax::hir::{Hir, HirKind, Repetition};

/// The attempts at single places may read about this many bytes of a text. One search then covers the rest.
const ATTEMPTS_BYTES: usize = 8 << 10;

/// A pattern with word boundaries.
#[derive(Debug)]
pub(crate) struct WithBoundaries {
    pub(crate) whole: (Regex, Cache),
    /// The pattern [`without`] its boundaries.
    pub(crate) relaxed: (Regex, Cache),
    attempts_max: usize,
}

impl WithBoundaries {
    pub(crate) fn new(pattern: &Hir, whole: Regex, relaxed: Regex) -> Self {
        let with_cache = |regex: Regex| {
            let cache = regex.create_cache();
            (regex, cache)
        };
        let attempts_max =
            1 + pattern.properties().maximum_len().map_or(0, |len| ATTEMPTS_BYTES / len.max(1));
        Self { whole: with_cache(whole), relaxed: with_cache(relaxed), attempts_max }
    }

    pub(crate) fn is_in(&mut self, bytes: &[u8]) -> bool {
        let Self { whole: (whole, whole_cache), relaxed: (relaxed, relaxed_cache), attempts_max } = self;
        // An input with a range still sees the characters before that range.
        let from = |start: usize| Input::new(bytes).range(start..);
        let mut matches =
            |input: Input<'_>| whole.search_half_with(whole_cache, &input.earliest(true)).is_some();
        let mut start = 0;
        for _ in 0..*attempts_max {
            let Some(place) = relaxed.search_with(relaxed_cache, &from(start)) else { return false };
            if matches(from(place.start()).anchored(Anchored::Yes)) {
                return true;
            } else if place.start() == bytes.len() {
                return false;
            }
            start = place.start() + 1;
        }
        matches(from(start))
    }
}

/// The pattern without its Unicode word boundaries.
pub(crate) fn without(pattern: &Hir) -> Hir {
    match pattern.kind() {
        _ if !pattern.properties().look_set().contains_word_unicode() => pattern.clone(),
        HirKind::Capture(it) => without(&it.sub),
        HirKind::Repetition(it) => Hir::repetition(Repetition { sub: Box::new(without(&it.sub)), ..*it }),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(without).collect()),
        HirKind::Alternation(all) => Hir::alternation(all.iter().map(without).collect()),
        HirKind::Look(_) | HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) => Hir::empty(),
    }
}

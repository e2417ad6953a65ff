//! Makes patterns with Unicode classes small. `\p{L}{1,50}` compiles to megabytes, although it tells only two kinds of character apart.
//!
//! So one character stands for all those beyond ASCII that a pattern treats alike, in the pattern and in the text.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
};

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

/// A pattern with more different classes keeps its characters.
const SETS_MAX: usize = 64;

/// The start of each range of characters, with the character that stands for it.
#[derive(Default)]
pub(super) struct Alphabet(Vec<(char, char)>);

impl Alphabet {
    /// Also returns the pattern for translated texts.
    pub fn of(pattern: Hir) -> (Self, Hir) {
        let mut sets = BTreeSet::new();
        collect_sets(&pattern, &mut sets);
        if sets.is_empty() || sets.len() > SETS_MAX {
            return (Self::default(), pattern);
        }
        let edges =
            sets.iter().flatten().flat_map(|it| [Some(it.start()), (it.end()..=char::MAX).nth(1)]).flatten();
        let mut ranges = Vec::new();
        let mut firsts = HashMap::new();
        for start in BTreeSet::from_iter(edges.filter(|it| !it.is_ascii()).chain(['\u{80}'])) {
            let has = |set: &Vec<ClassUnicodeRange>| {
                set.get(set.partition_point(|it| it.end() < start)).is_some_and(|it| it.start() <= start)
            };
            ranges.push((start, *firsts.entry(Vec::from_iter(sets.iter().map(has))).or_insert(start)));
        }
        let kept = firsts
            .into_values()
            .map(|it| ClassUnicodeRange::new(it, it))
            .chain([ClassUnicodeRange::new('\0', '\x7f')]);
        (Self(ranges), restricted(&pattern, &ClassUnicode::new(kept)))
    }

    pub fn translate<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let stand_in =
            |char| self.0[..self.0.partition_point(|it| it.0 <= char)].last().map_or(char, |it| it.1);
        if self.0.is_empty() || text.is_ascii() { text.into() } else { text.chars().map(stand_in).collect() }
    }

    pub fn memory(&self) -> usize {
        size_of_val(&self.0[..])
    }
}

/// The classes and the literal characters that reach beyond ASCII.
fn collect_sets(pattern: &Hir, sets: &mut BTreeSet<Vec<ClassUnicodeRange>>) {
    match pattern.kind() {
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => sets.extend([class.ranges().to_vec()]),
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            sets.extend(
                text.chars().filter(|it| !it.is_ascii()).map(|it| vec![ClassUnicodeRange::new(it, it)]),
            );
        }
        other => other.subs().iter().for_each(|it| collect_sets(it, sets)),
    }
}

fn restricted(pattern: &Hir, kept: &ClassUnicode) -> Hir {
    let all = |parts: &[Hir]| parts.iter().map(|it| restricted(it, kept)).collect();
    match pattern.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            let mut common = kept.clone();
            common.intersect(class);
            Hir::class(Class::Unicode(common))
        }
        HirKind::Repetition(it) => Hir::repetition(it.with(restricted(&it.sub, kept))),
        HirKind::Capture(it) => restricted(&it.sub, kept),
        HirKind::Concat(parts) => Hir::concat(all(parts)),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        _ => pattern.clone(),
    }
}

//! Finds a text that every match of a regular expression contains.
//!
//! An automaton for `\d.{0,50}timeout` has too many states to be quick. A search for `timeout` rules out most records first.

use regex_syntax::hir::{Class, Hir, HirKind};

/// The most characters in a class that counts as one letter in its different cases.
const CASES_MAX: usize = 4;

/// The longest such text, or a choice of texts. `None` if there is none, or if the pattern is no more than that.
pub(crate) fn text(pattern: &Hir) -> Option<Hir> {
    longest(pattern).filter(|it| !is_text(pattern) && it.properties().minimum_len() > Some(0))
}

fn longest(pattern: &Hir) -> Option<Hir> {
    match pattern.kind() {
        _ if is_text(pattern) => Some(pattern.clone()),
        HirKind::Capture(it) => longest(&it.sub),
        HirKind::Repetition(it) if it.min > 0 => longest(&it.sub),
        HirKind::Alternation(all) => all.iter().map(longest).collect::<Option<_>>().map(Hir::alternation),
        HirKind::Concat(parts) => {
            let runs = parts.split(|it| !is_text(it)).map(|run| Hir::concat(run.to_vec()));
            let inner = parts.iter().filter(|it| !is_text(it)).filter_map(longest);
            runs.chain(inner).max_by_key(|it| it.properties().minimum_len())
        }
        _ => None,
    }
}

fn is_text(pattern: &Hir) -> bool {
    match pattern.kind() {
        HirKind::Class(Class::Unicode(class)) => class.iter().map(|it| it.len()).sum::<usize>() <= CASES_MAX,
        HirKind::Class(Class::Bytes(class)) => class.iter().map(|it| it.len()).sum::<usize>() <= CASES_MAX,
        HirKind::Look(_) | HirKind::Repetition(_) => false,
        other => other.subs().iter().all(is_text),
    }
}

//! Decides whether a record matches. This is the inner loop of a search.

use std::ops::Range;

use crate::{Filter, Headers, Host, Key, Pattern, Record, Scope};

/// The conditions that a record must all meet.
#[derive(Debug, Default)]
pub struct Query {
    pub key: Option<Key>,
    pub patterns: Vec<(Scope, Pattern)>,
    pub filter: Option<Filter>,
}

impl Query {
    /// Whether every record matches.
    pub fn is_empty(&self) -> bool {
        self.key.is_none() && self.patterns.is_empty() && self.filter.is_none()
    }

    /// The most memory that it holds between records.
    pub fn memory(&self) -> usize {
        let patterns: usize = self.patterns.iter().map(|(_, pattern)| pattern.memory()).sum();
        patterns + self.filter.as_ref().map_or(0, Filter::memory)
    }

    pub fn matches<'a>(&mut self, record: &Record<'a, impl Headers<'a>>, host: &mut impl Host) -> bool {
        self.key.as_ref().is_none_or(|key| record.key.is_some_and(|bytes| key.matches(bytes, host)))
            && self.patterns.iter_mut().all(|(scope, pattern)| is_in_record(pattern, *scope, record, host))
            && self.filter.as_ref().is_none_or(|filter| filter.matches(record, host))
    }

    /// Searches the bytes of many records at once, which is quicker for short ones. If this is true, only those of them can match
    /// that the host decodes, or that have [escapes](Self::may_have_escapes).
    pub fn rules_out(&mut self, records: &[u8]) -> bool {
        self.patterns.iter_mut().any(|(_, pattern)| pattern.is_absent_from(records))
    }

    pub fn may_have_escapes(bytes: &[u8]) -> bool {
        memchr::memchr(b'\\', bytes).is_some()
    }

    /// The ranges to highlight in a key, a value or a header. They are in order, and do not overlap.
    pub fn highlights(&mut self, scope: Scope, shown: &[u8], host: &mut impl Host) -> Vec<Range<usize>> {
        let patterns =
            self.patterns.iter_mut().filter(|(wanted, it)| it.is_highlighted && wanted.includes(scope));
        let mut ranges = Vec::from_iter(patterns.flat_map(|(_, pattern)| pattern.matches(shown, host)));
        ranges.sort_by_key(|it| it.start);
        ranges.dedup_by(|next, kept| {
            let overlaps = next.start < kept.end;
            kept.end = if overlaps { kept.end.max(next.end) } else { kept.end };
            overlaps
        });
        ranges
    }
}

fn is_in_record<'a>(
    pattern: &mut Pattern,
    wanted: Scope,
    record: &Record<'a, impl Headers<'a>>,
    host: &mut impl Host,
) -> bool {
    for (scope, data) in [(Scope::Key, record.key), (Scope::Value, record.value)] {
        if wanted.includes(scope)
            && let Some(bytes) = data
            && (pattern.is_in(bytes, host)
                || host.decode(scope, bytes).is_some_and(|text| pattern.is_in(text.as_bytes(), host)))
        {
            return true;
        }
    }
    wanted.includes(Scope::Header)
        && record.headers.clone().any(|(name, value)| {
            pattern.is_in(name.as_bytes(), host) || value.is_some_and(|it| pattern.is_in(it, host))
        })
}

//! Reads the first line of any bytes as a pattern and as a filter, and the rest as a record.
//!
//! The tests of `ottla-search` include this file by its path, so that they do not wait for the broker's crates.

use std::iter;

use ottla_search::{Case, Encoding, Host, Pattern, Query, Record, Scope, export};

struct Unlimited;

impl Host for Unlimited {
    fn decode(&mut self, _: Scope, _: &[u8]) -> Option<String> {
        None
    }

    fn has_space(&mut self, _: usize) -> bool {
        true
    }
}

/// No input may cause a panic. Highlights lie in order within the value, and decodings keep their promises.
pub fn check_search(data: &[u8]) {
    let (source, value) = data.split_at(data.iter().position(|it| *it == b'\n').map_or(0, |it| it + 1));
    let source = String::from_utf8_lossy(source.trim_ascii_end());
    let record = Record {
        partition: 0,
        offset: 0,
        timestamp: 0,
        key: None,
        value: Some(value),
        headers: iter::empty(),
    };
    Query { filter: source.parse().ok(), ..Query::default() }.matches(&record, &mut Unlimited);
    for pattern in
        [Pattern::text(&source, Case::Smart), Pattern::regex(&source, Case::Smart)].into_iter().flatten()
    {
        let mut query = Query { patterns: vec![(Scope::Value, pattern)], ..Query::default() };
        let ranges = query.highlights(Scope::Value, value, &mut Unlimited);
        assert!(ranges.iter().flat_map(|it| [it.start, it.end]).chain([value.len()]).is_sorted());
        assert!(ranges.is_empty() || query.matches(&record, &mut Unlimited));
    }
    for (_, encoding) in Encoding::ALL {
        if let Ok((text, is_json)) = encoding.show(value) {
            assert!(text.len() <= encoding.memory(value));
            assert!(!is_json || serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{text}");
        }
    }
    export::csv(&mut Vec::new(), &record, &export::Decoded::default()).expect("memory takes any record");
}

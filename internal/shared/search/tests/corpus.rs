//! The fuzzer's check, on its corpus.

#[path = "../../../../tests/fuzz-checks/src/search.rs"]
mod checks;
#[path = "../../../../tests/fuzz-checks/src/corpus.rs"]
#[expect(dead_code, reason = "these seeds are not generated")]
mod corpus;

#[test]
fn the_corpus_passes() {
    assert!(corpus::replay("search", checks::check_search) >= 5, "the corpus is missing");
}

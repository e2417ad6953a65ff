//! The fuzzer's check, on its corpus.

use ottla_fuzz_checks::{corpus, search::check_search};

#[test]
fn the_corpus_passes() {
    assert!(corpus::replay("search", check_search) >= 5, "the corpus is missing");
}

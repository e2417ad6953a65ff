//! The fuzzer's check, on its corpus.

use ottla_fuzz_checks::{corpus, schemas::check_schemas};

#[test]
fn the_corpus_passes() {
    assert!(corpus::replay("schemas", check_schemas) >= 5, "the corpus is missing");
}

//! The fuzzer's check, on its corpus.

#[path = "../../../../../tests/fuzz-checks/src/schemas.rs"]
mod checks;
#[path = "../../../../../tests/fuzz-checks/src/corpus.rs"]
#[expect(dead_code, reason = "these seeds are not generated")]
mod files;

#[test]
fn the_corpus_passes() {
    assert!(files::replay("schemas", checks::check_schemas) >= 5, "the corpus is missing");
}

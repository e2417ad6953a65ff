//! Patterns, filters, and the records that they search.

#![no_main]

use ottla_fuzz_checks::search;

libfuzzer_sys::fuzz_target!(|data: &[u8]| search::check_search(data));

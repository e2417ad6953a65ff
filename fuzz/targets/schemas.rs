//! Schemas of all formats, and their payloads.

#![no_main]

use ottla_fuzz_checks::schemas;

libfuzzer_sys::fuzz_target!(|data: &[u8]| schemas::check_schemas(data));

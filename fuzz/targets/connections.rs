//! Whole connections to a broker.

#![no_main]

#[path = "../checks/connections.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    checks::check_connection(data);
});

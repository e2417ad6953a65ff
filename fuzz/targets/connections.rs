//! Whole connections to a broker.

#![no_main]

use ottla_fuzz_checks::connections;

libfuzzer_sys::fuzz_target!(init: ignore_broken_pipes(), |data: &[u8]| {
    connections::check_connection(data);
});

/// Rust's `main` does this too, but the fuzzer has its own.
fn ignore_broken_pipes() {
    // SAFETY: ignoring a signal installs no handler.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
}

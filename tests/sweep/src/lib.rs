//! A sweep is a test that tries many cases. It tries a fixed sample in `cargo test`, and the full amount with
//! `OTTLA_FULL_SWEEPS=1`, which `.ci/long` sets.

use std::{env, str::FromStr};

/// Whether this run tries the full amounts.
///
/// # Panics
/// If `OTTLA_FULL_SWEEPS` is set to something other than 0 or 1. A typo must not shorten the run.
pub fn is_full() -> bool {
    let is_full = env::var_os("OTTLA_FULL_SWEEPS").unwrap_or("0".into());
    assert!(is_full == "0" || is_full == "1", "OTTLA_FULL_SWEEPS must be 0 or 1, not {is_full:?}");
    is_full == "1"
}

/// The amount for this run.
pub fn sample_or_full<T>(sample: T, full: T) -> T {
    if is_full() { full } else { sample }
}

/// Like [`sample_or_full`], but a variable can ask for any other amount.
///
/// # Panics
/// If the variable is not a number.
pub fn amount<T: FromStr>(variable: &str, sample: T, full: T) -> T {
    let Some(text) = env::var_os(variable) else { return sample_or_full(sample, full) };
    text.to_string_lossy().parse().unwrap_or_else(|_| panic!("{variable} must be a number, not {text:?}"))
}

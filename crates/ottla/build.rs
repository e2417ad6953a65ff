//! Links a debug binary for Linux at a fixed address. A release stays position-independent.
//!
//! Otherwise, the loader relocates over 400,000 addresses at each start, and the tests start the binary thousands of times.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let variable = |name| env::var(name).unwrap_or_default();
    let is_static = variable("CARGO_CFG_TARGET_FEATURE").contains("crt-static");
    if variable("PROFILE") == "debug" && variable("TARGET").ends_with("-linux-gnu") && !is_static {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

//! Runs a test deterministically from a seed, with real brokers and real clients.
//!
//! A program that links this crate replaces the C library's functions for threads, clocks, random numbers and sockets. Outside a
//! simulation they call the originals. Inside, one thread runs at a time, the seed chooses the next one, and time passes only when
//! the scheduler says so. So the product needs no code for simulations. `docs/internals/simulation.md` has the limits.
//!
//! | module | contents |
//! |---|---|
//! | `runs` | starts a process for each seed |
//! | `scheduler` | chooses the thread that runs, and keeps the time |
//! | `calls` | the replaced functions for threads, clocks, random numbers and the kernel's files |
//! | `sockets` | the replaced functions for sockets |
//! | `locks` | keeps the addresses of locks from changing a run |
//!
//! The replacements need Linux with glibc. Elsewhere the tests run with real threads and real time.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[macro_use]
mod calls;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod locks;
mod runs;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod scheduler;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod sockets;

#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub use runs::heap_bytes;
pub use runs::{Outcome, check_seed_repeats, in_own_process, run_seed, seeds, simulate};

/// The time since the simulation began, or zero outside one. Reading it does not change the run, so logs can show it.
pub fn simulated_time() -> std::time::Duration {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if scheduler::is_simulated() {
        return scheduler::peek();
    }
    std::time::Duration::ZERO
}

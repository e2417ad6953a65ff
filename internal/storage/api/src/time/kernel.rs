//! Asks Linux whether a time server keeps the clock right.

use ottla_records::TimestampMs;

/// `shown` is the time that the process sees. A library such as libfaketime makes it differ from the kernel's.
#[cfg(target_os = "linux")]
pub(crate) fn is_synchronized(shown: TimestampMs) -> bool {
    use std::{env, fs, mem};

    let is_unfiltered =
        || fs::read_to_string("/proc/self/status").is_ok_and(|it| !it.contains("Seccomp:\t2"));
    // The usual system call filters of systemd forbid even a reading `adjtimex`, and by default kill the caller.
    if env::var_os("INVOCATION_ID").is_some() && env::var_os("ADJTIMEX_ALLOWED").is_none() && !is_unfiltered()
    {
        return false;
    }
    // SAFETY: the struct has only integers, so zeros are valid.
    let mut state: libc::timex = unsafe { mem::zeroed() };
    // SAFETY: the pointer is valid during the call. With `modes` at 0, the call changes nothing in the kernel.
    let result = unsafe { libc::adjtimex(&raw mut state) };
    (0..libc::TIME_ERROR).contains(&result)
        && i128::from(shown.0 / 1000).abs_diff(state.time.tv_sec.into()) <= 60
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_synchronized(_shown: TimestampMs) -> bool {
    false
}

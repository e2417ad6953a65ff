//! The system calls of Linux that only make the broker faster, and that a filter may forbid.
//!
//! By default, a filter of systemd kills the caller. So a child process tries the calls first. The clock has its own rule for `adjtimex`.

use std::sync::OnceLock;

static FORBIDDEN: OnceLock<Vec<OptionalCall>> = OnceLock::new();

/// A system call without which the broker still works.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OptionalCall {
    Cachestat,
    Fadvise64,
    Fallocate,
    Mincore,
    Preadv2,
    Setpriority,
    SyncFileRange,
    Syncfs,
}

impl OptionalCall {
    /// Finds out which calls are forbidden, and logs them.
    ///
    /// It forks, so only a program may call it, and only before it opens a storage.
    pub fn try_all() {
        #[cfg(target_os = "linux")]
        FORBIDDEN.get_or_init(linux::find_and_log);
    }

    /// Without [`try_all`](Self::try_all), every call counts as allowed.
    pub fn is_allowed(self) -> bool {
        FORBIDDEN.get().is_none_or(|all| !all.contains(&self))
    }
}

/// The number of `cachestat`, which Linux has since version 6.5.
pub const SYS_CACHESTAT: libc::c_long = 451;

#[cfg(target_os = "linux")]
mod linux {
    use std::{
        io::{self, Read, Write},
        ptr,
    };

    use libc::{c_long, c_ulong};

    use super::{OptionalCall, SYS_CACHESTAT};

    type Row = (OptionalCall, &'static str, c_long);

    const CALLS: [Row; 8] = [
        (OptionalCall::Cachestat, "cachestat", SYS_CACHESTAT),
        (OptionalCall::Fadvise64, "fadvise64", libc::SYS_fadvise64),
        (OptionalCall::Fallocate, "fallocate", libc::SYS_fallocate),
        (OptionalCall::Mincore, "mincore", libc::SYS_mincore),
        (OptionalCall::Preadv2, "preadv2", libc::SYS_preadv2),
        (OptionalCall::Setpriority, "setpriority", libc::SYS_setpriority),
        (OptionalCall::SyncFileRange, "sync_file_range", libc::SYS_sync_file_range),
        (OptionalCall::Syncfs, "syncfs", libc::SYS_syncfs),
    ];
    /// No call takes this as its first argument, so a trial changes nothing.
    const INVALID: c_long = -1;

    pub(super) fn find_and_log() -> Vec<OptionalCall> {
        // SAFETY: this operation takes no further arguments.
        let is_filtered = unsafe { libc::prctl(libc::PR_GET_SECCOMP) } > 0;
        let mut answers = Vec::new();
        while is_filtered && answers.len() < CALLS.len() {
            let Ok(found) = try_in_child(&CALLS[answers.len()..]) else { break };
            answers.extend(found);
            // If an answer is missing, the filter has killed the child for that call.
            answers.push(0);
        }
        let forbidden = Vec::from_iter(CALLS.iter().zip(answers).filter(|(_, is_allowed)| *is_allowed == 0));
        // Many kernels lack `cachestat`, and `mincore` replaces it.
        if forbidden.iter().any(|((call, ..), _)| *call != OptionalCall::Cachestat) {
            let names = Vec::from_iter(forbidden.iter().map(|((_, name, _), _)| *name)).join(" ");
            // No condition: no work fails, and nothing changes while the process runs.
            tracing::warn!(
                "the broker is slower, because a filter forbids these system calls: {names}. In a systemd unit, add them to SystemCallFilter"
            );
        }
        forbidden.into_iter().map(|((call, ..), _)| *call).collect()
    }

    /// Returns 1 for each allowed call and 0 for each refused one, up to the call that kills the child.
    fn try_in_child(calls: &[Row]) -> io::Result<Vec<u8>> {
        let (mut reader, mut writer) = io::pipe()?;
        // SAFETY: the child only makes system calls. It takes no lock, allocates nothing, and never returns.
        let child = unsafe { libc::fork() };
        if child < 0 {
            return Err(io::Error::last_os_error());
        }
        if child == 0 {
            // SAFETY: the call takes no pointers. Without it, a kill would leave a core dump.
            unsafe { libc::prctl(libc::PR_SET_DUMPABLE, c_ulong::from(false)) };
            for (.., number) in calls {
                // SAFETY: the kernel rejects the first argument.
                unsafe { libc::syscall(*number, INVALID, INVALID, INVALID, INVALID, INVALID, INVALID) };
                let error = io::Error::last_os_error().raw_os_error();
                let _ = writer.write(&[matches!(error, Some(libc::EBADF | libc::EINVAL)).into()]);
            }
            // SAFETY: this ends the child without the parent's exit handlers.
            unsafe { libc::_exit(0) };
        }
        drop(writer);
        let mut answers = Vec::new();
        let read = reader.read_to_end(&mut answers);
        // SAFETY: the pointer for the status may be null.
        unsafe { libc::waitpid(child, ptr::null_mut(), 0) };
        read.map(|_| answers)
    }
}

//! The broker under a filter of system calls, as a unit of systemd sets it.

use std::{fs, io, os::unix::process::CommandExt, process::Command};

use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W, c_long, c_ulong, sock_filter, sock_fprog};
use ottla_storage::SYS_CACHESTAT;
use ottla_testing_internal::Signal;

use super::{
    check_produced, create,
    process::{Ottla, binary, command, dir},
};

const OPTIONAL: [c_long; 8] = [
    SYS_CACHESTAT,
    libc::SYS_fadvise64,
    libc::SYS_fallocate,
    libc::SYS_mincore,
    libc::SYS_preadv2,
    libc::SYS_setpriority,
    libc::SYS_sync_file_range,
    libc::SYS_syncfs,
];

#[test]
fn forbidden_optional_calls_are_named_and_end_nothing() {
    for action in [libc::SECCOMP_RET_KILL_PROCESS, libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned()] {
        let log = serve_with_filter(&OPTIONAL, action);
        let names = "cachestat fadvise64 fallocate mincore preadv2 setpriority sync_file_range syncfs.";
        assert_eq!(log.matches(names).count(), 2, "{log}");
    }
}

#[test]
fn mincore_replaces_a_forbidden_cachestat() {
    let log = serve_with_filter(&[SYS_CACHESTAT], libc::SECCOMP_RET_KILL_PROCESS);
    assert!(!log.contains("system calls"), "{log}");
}

/// Writes records, and reads them from their segment after a restart. Returns the log of both starts.
fn serve_with_filter(calls: &[c_long], action: u32) -> String {
    let dir = dir();
    let start = || {
        let mut command = command(dir.path(), &["--listen", "127.0.0.1:0"]);
        forbid(&mut command, calls, action);
        Ottla::spawn(dir.path(), &mut command)
    };
    let value = "x".repeat(200_000);
    let broker = start();
    let mut client = broker.client();
    create(&mut client, "a");
    check_produced(&mut client, "a", &[&value, &value], 0);
    broker.stop(Signal::TERM);

    let broker = start();
    let address = broker.addresses[0].to_string();
    let output = binary().args(["consume", "a", "--until", "end", "-b", &address]).output().unwrap();
    assert!(output.stdout == format!("{value}\n{value}\n").as_bytes(), "{}", output.stderr.escape_ascii());
    broker.stop(Signal::TERM);
    fs::read_to_string(dir.path().join("log")).unwrap()
}

fn forbid(command: &mut Command, calls: &[c_long], action: u32) {
    let step =
        |code: u32, k, skipped_if_false| sock_filter { code: code as u16, jt: 0, jf: skipped_if_false, k };
    // The first word of a filter's input is the number of the call.
    let mut steps = vec![step(BPF_LD | BPF_W | BPF_ABS, 0, 0)];
    for call in calls {
        steps.extend([step(BPF_JMP | BPF_JEQ, *call as u32, 1), step(BPF_RET, action, 0)]);
    }
    steps.push(step(BPF_RET, libc::SECCOMP_RET_ALLOW, 0));
    let install = move || {
        let program = sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
        let [off, on]: [c_ulong; 2] = [0, 1];
        // SAFETY: the program and its steps are valid during the call.
        let is_installed = unsafe {
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, off, off, off) == 0
                && libc::prctl(
                    libc::PR_SET_SECCOMP,
                    c_ulong::from(libc::SECCOMP_MODE_FILTER),
                    &raw const program,
                ) == 0
        };
        if is_installed { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // SAFETY: the closure only makes system calls.
    unsafe { command.pre_exec(install) };
}

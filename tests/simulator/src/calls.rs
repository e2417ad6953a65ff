//! The C library's functions for threads, clocks, random numbers and the kernel's files, as Rust's library, Tokio, `parking_lot` and SQLite call them.

use std::{
    ffi::{CStr, c_char, c_int, c_long, c_uint, c_void},
    ptr,
    sync::atomic::{AtomicBool, AtomicI32, AtomicU32, Ordering},
    time::Duration,
};

use libc::{clockid_t, pthread_attr_t, pthread_t, timespec};

use crate::scheduler::{self, Signal, Wait};

/// The wall-clock time at which a simulation begins: a day in November 2023, as in a simulated cluster.
const WALL_START: Duration = Duration::from_secs(1_700_000_000);
/// The same for the monotonic clocks. Programs subtract from them.
const MONOTONIC_START: Duration = Duration::from_secs(1_000_000);

static IS_CLOCK_AHEAD: AtomicBool = AtomicBool::new(false);

/// Replaces functions of the C library. A body runs only on simulated threads. The module with the function's name gets the
/// function `real`, which calls the original.
macro_rules! replace {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty $body:block)*) => {$(
        mod $name {
            #[allow(unused_imports, reason = "some functions have only basic types")]
            use super::*;

            #[allow(clippy::too_many_arguments, reason = "the C library decides them")]
            pub(super) unsafe fn real($($argument: $kind),*) -> $result {
                use std::{ffi::c_void, sync::atomic::{AtomicPtr, Ordering}};
                static ORIGINAL: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
                // SAFETY: the name ends in a zero, and the original has this signature. The caller keeps its rules.
                unsafe {
                    if ORIGINAL.load(Ordering::Relaxed).is_null() {
                        let name = concat!(stringify!($name), "\0").as_ptr().cast();
                        ORIGINAL.store(libc::dlsym(libc::RTLD_NEXT, name), Ordering::Relaxed);
                    }
                    let original = ORIGINAL.load(Ordering::Relaxed);
                    std::mem::transmute::<*mut c_void, unsafe extern "C" fn($($kind),*) -> $result>(original)($($argument),*)
                }
            }
        }

        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $kind),*) -> $result {
            // SAFETY: the caller keeps the rules of the original, so its pointers are valid. A body uses them as the original does.
            unsafe { if crate::scheduler::is_simulated() { $body } else { $name::real($($argument),*) } }
        }
    )*};
}

type ThreadStart = extern "C" fn(*mut c_void) -> *mut c_void;

replace! {
    fn pthread_create(id: *mut pthread_t, attributes: *const pthread_attr_t, start: ThreadStart, argument: *mut c_void) -> c_int {
        let new = Box::leak(Box::new(NewThread { signal: Signal::default(), start, argument }));
        let error = pthread_create::real(id, attributes, run_thread, ptr::from_ref(new).cast_mut().cast());
        if error == 0 {
            scheduler::add(*id, &new.signal);
            sometimes_yield();
        }
        error
    }

    fn pthread_join(id: pthread_t, result: *mut *mut c_void) -> c_int {
        if scheduler::is_running(id) {
            scheduler::wait(Wait::Thread(id), None);
        }
        pthread_join::real(id, result)
    }

    fn sched_yield() -> c_int {
        scheduler::wait(Wait::Nothing, None);
        0
    }

    // The original takes any number of arguments. On x86-64 and AArch64, callers pass them like fixed ones.
    fn syscall(call: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long {
        let timeout = d as *const timespec;
        let is_futex = call == libc::SYS_futex;
        match b as c_int & libc::FUTEX_CMD_MASK {
            libc::FUTEX_WAKE if is_futex => {
                let woken = scheduler::wake(a, c as u32 as usize);
                sometimes_yield();
                woken as c_long
            }
            operation @ (libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) if is_futex => {
                if AtomicU32::from_ptr(a as *mut u32).load(Ordering::SeqCst) != c as u32 {
                    return fail_with(libc::EAGAIN).into();
                }
                let is_absolute = operation == libc::FUTEX_WAIT_BITSET;
                let deadline = timeout.as_ref().map(|time| deadline(libc::CLOCK_MONOTONIC, is_absolute, time));
                if scheduler::wait(Wait::Futex(a), deadline) { 0 } else { fail_with(libc::ETIMEDOUT).into() }
            }
            _ => syscall::real(call, a, b, c, d, e, f),
        }
    }

    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        let now = start_of(clock) + scheduler::now();
        time.write(timespec { tv_sec: now.as_secs() as _, tv_nsec: now.subsec_nanos().into() });
        0
    }

    fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, _left: *mut timespec) -> c_int {
        scheduler::wait(Wait::Time, Some(deadline(clock, flags & libc::TIMER_ABSTIME != 0, &*time)));
        0
    }

    fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
        clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left)
    }

    fn usleep(microseconds: c_uint) -> c_int {
        scheduler::wait(Wait::Time, Some(scheduler::now() + Duration::from_micros(microseconds.into())));
        0
    }

    // The kernel's files differ between runs, and between machines.
    fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        let name = CStr::from_ptr(path).to_bytes();
        if name.starts_with(b"/proc/") || name.starts_with(b"/sys/") {
            return fail_with(libc::ENOENT);
        }
        open64::real(path, flags, mode)
    }

    fn getrandom(bytes: *mut u8, len: usize, _flags: c_uint) -> isize {
        (0..len).for_each(|at| bytes.add(at).write(scheduler::random() as u8));
        len as isize
    }
}

/// Runs `work` while the monotonic clocks show a time after the end of any run.
pub(crate) fn with_clock_ahead(work: impl FnOnce()) {
    IS_CLOCK_AHEAD.store(true, Ordering::Relaxed);
    work();
    IS_CLOCK_AHEAD.store(false, Ordering::Relaxed);
}

/// Waits on a futex of this process, or wakes it, without the scheduler.
pub(crate) fn real_futex(futex: &AtomicI32, operation: c_int, value: usize) {
    let operation = (operation | libc::FUTEX_PRIVATE_FLAG) as usize;
    // SAFETY: the futex is valid, and there is no time-out.
    unsafe { syscall::real(libc::SYS_futex, futex.as_ptr() as usize, operation, value, 0, 0, 0) };
}

/// Sets `errno`, and returns the result of a failed call.
pub(crate) fn fail_with(error: c_int) -> c_int {
    // SAFETY: each thread has this variable.
    unsafe { *libc::__errno_location() = error };
    -1
}

/// A real thread can lose its processor anywhere. The moments after it has woken another are those that matter most.
pub(crate) fn sometimes_yield() {
    if scheduler::random().is_multiple_of(4) {
        scheduler::wait(Wait::Nothing, None);
    }
}

struct NewThread {
    signal: Signal,
    start: ThreadStart,
    argument: *mut c_void,
}

extern "C" fn run_thread(new: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` has leaked it.
    let new: &'static NewThread = unsafe { &*new.cast() };
    scheduler::enter(&new.signal);
    (new.start)(new.argument)
}

fn start_of(clock: clockid_t) -> Duration {
    match clock {
        libc::CLOCK_REALTIME => WALL_START,
        _ if IS_CLOCK_AHEAD.load(Ordering::Relaxed) => 2 * MONOTONIC_START,
        _ => MONOTONIC_START,
    }
}

/// The simulated time at which a wait ends.
fn deadline(clock: clockid_t, is_absolute: bool, time: &timespec) -> Duration {
    let time = Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32);
    if is_absolute { time.saturating_sub(start_of(clock)) } else { scheduler::now().saturating_add(time) }
}

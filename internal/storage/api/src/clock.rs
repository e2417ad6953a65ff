//! The clock abstraction.

use std::{
    sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use ottla_records::TimestampMs;

/// Wall-clock and monotonic time. All code that sets timestamps, expires things or waits uses one of these.
pub trait Clock: Send + Sync + 'static {
    /// The wall-clock time in milliseconds since the Unix epoch, as in Kafka's timestamps. It may jump when
    /// the host's clock is set.
    fn wall(&self) -> TimestampMs;

    /// The time since an arbitrary start. It never goes back.
    fn monotonic(&self) -> Duration;

    /// Like [`monotonic`](Self::monotonic), but includes the time for which the machine was suspended, if the
    /// system can tell. So the wall clock advances as far as this one, unless somebody sets it.
    fn with_suspensions(&self) -> Duration {
        self.monotonic()
    }

    /// Whether the system knows that a time server keeps the wall clock right.
    fn is_synchronized(&self) -> bool {
        false
    }
}

/// The clock of the machine.
#[derive(Debug)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// A clock whose monotonic time starts now.
    #[expect(clippy::disallowed_methods, reason = "this is the seam itself")]
    pub fn new() -> Self {
        Self { start: Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the seam itself")]
    fn wall(&self) -> TimestampMs {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn with_suspensions(&self) -> Duration {
        #[cfg(target_os = "linux")]
        let clock = rustix::time::ClockId::Boottime;
        // On macOS, this clock goes on during sleep. The one of `Instant` does not.
        #[cfg(not(target_os = "linux"))]
        let clock = rustix::time::ClockId::Monotonic;
        let time = rustix::time::clock_gettime(clock);
        Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
    }

    fn is_synchronized(&self) -> bool {
        is_kernel_synchronized(self.wall())
    }
}

/// A clock that only moves when a test moves it.
#[derive(Debug, Default)]
pub struct ManualClock {
    wall_ms: AtomicI64,
    monotonic_ns: AtomicU64,
    is_synchronized: AtomicBool,
}

impl ManualClock {
    /// A clock that shows `wall_ms` milliseconds since the Unix epoch.
    pub fn at(wall_ms: i64) -> Self {
        Self { wall_ms: AtomicI64::new(wall_ms), ..Self::default() }
    }

    /// Advances both the wall-clock and the monotonic time.
    pub fn advance(&self, by: Duration) {
        let ms = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
        self.wall_ms.fetch_add(ms, Ordering::SeqCst);
        self.monotonic_ns.fetch_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX), Ordering::SeqCst);
    }

    /// Sets the wall clock forward by `by_ms` milliseconds, or back if that is negative. No time passes.
    pub fn set_wall_by(&self, by_ms: i64) {
        self.wall_ms.fetch_add(by_ms, Ordering::SeqCst);
    }

    pub fn set_synchronized(&self, is_synchronized: bool) {
        self.is_synchronized.store(is_synchronized, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn wall(&self) -> TimestampMs {
        TimestampMs(self.wall_ms.load(Ordering::SeqCst))
    }

    fn monotonic(&self) -> Duration {
        Duration::from_nanos(self.monotonic_ns.load(Ordering::SeqCst))
    }

    fn is_synchronized(&self) -> bool {
        self.is_synchronized.load(Ordering::SeqCst)
    }
}

/// Asks Linux whether a time server keeps the clock right.
///
/// `shown` is the time that the process sees. A library such as libfaketime makes it differ from the kernel's.
#[cfg(target_os = "linux")]
fn is_kernel_synchronized(shown: TimestampMs) -> bool {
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
fn is_kernel_synchronized(_shown: TimestampMs) -> bool {
    false
}

/// The times for a round of compaction. They differ after a jump of the clock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WallTime {
    /// Decides whether something is old.
    pub earliest: TimestampMs,
    /// The time from which a new deadline counts.
    pub latest: TimestampMs,
}

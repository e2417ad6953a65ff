//! Reads the CPU time and memory of processes from /proc.
//!
//! If a process has ended, reading its values is an error, and never returns zero.

use std::{
    fs, io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

/// The columns of /proc/stat for user, nice, system, interrupts and soft interrupts.
const BUSY: [usize; 5] = [1, 2, 3, 6, 7];
const STOLEN: [usize; 1] = [8];

/// The user and system CPU time of a process. It includes threads that have ended.
pub fn cpu(pid: u32) -> io::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let ticks =
        cpu_ticks(&stat).ok_or_else(|| io::Error::other(format!("/proc/{pid}/stat has no CPU times")))?;
    let per_second = rustix::param::clock_ticks_per_second();
    Ok(Duration::from_secs_f64(ticks as f64 / per_second as f64))
}

/// The CPU time of the current thread.
pub fn own_cpu() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// The time for which any core of the machine was busy. It includes the kernel's threads and interrupts.
pub fn machine_cpu() -> io::Result<Duration> {
    machine_time(&BUSY)
}

/// The time for which the host of a virtual machine ran something else while a core had work, for all cores.
pub fn stolen() -> io::Result<Duration> {
    machine_time(&STOLEN)
}

/// The bytes that a process or a thread has read from disks. `task` is its directory in /proc.
pub fn bytes_read(task: &str) -> io::Result<u64> {
    let counters = fs::read_to_string(format!("/proc/{task}/io"))?;
    let bytes = counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok());
    bytes.ok_or_else(|| io::Error::other(format!("/proc/{task}/io has no read_bytes")))
}

/// The memory of a process in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    /// The current resident memory.
    pub resident: u64,
    /// The anonymous part of it: heap and stacks, without mapped files.
    pub anonymous: u64,
    /// The peak of the resident memory.
    pub peak: u64,
}

/// Reads the memory of a process.
pub fn memory(pid: u32) -> io::Result<Memory> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    memory_of(&status).ok_or_else(|| io::Error::other(format!("/proc/{pid}/status has no memory figures")))
}

/// Measures the anonymous memory of a process 20 times a second, until it is dropped.
///
/// The kernel only records the peak of the resident memory, not that of its anonymous part.
pub struct Sampler {
    stop: Arc<AtomicBool>,
    anonymous_peak: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl Sampler {
    /// Starts measuring.
    pub fn start(pid: u32) -> Sampler {
        let stop = Arc::new(AtomicBool::new(false));
        let anonymous_peak = Arc::new(AtomicU64::new(0));
        let thread = thread::spawn({
            let stop = Arc::clone(&stop);
            let peak = Arc::clone(&anonymous_peak);
            move || {
                while !stop.load(Ordering::Relaxed) {
                    let Ok(now) = memory(pid) else { return };
                    peak.fetch_max(now.anonymous, Ordering::Relaxed);
                    thread::park_timeout(Duration::from_millis(50));
                }
            }
        });
        Sampler { stop, anonymous_peak, thread: Some(thread) }
    }

    /// The peak of the anonymous memory so far, in bytes.
    pub fn anonymous_peak(&self) -> u64 {
        self.anonymous_peak.load(Ordering::Relaxed)
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

fn cpu_ticks(stat: &str) -> Option<u64> {
    // The name of the command is in parentheses and can contain any character, so count the fields after the
    // last parenthesis.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let user: u64 = fields.get(11)?.parse().ok()?;
    let system: u64 = fields.get(12)?.parse().ok()?;
    Some(user + system)
}

fn machine_time(columns: &[usize]) -> io::Result<Duration> {
    let ticks = machine_ticks(&fs::read_to_string("/proc/stat")?, columns)
        .ok_or_else(|| io::Error::other("/proc/stat has no CPU times"))?;
    Ok(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
}

fn machine_ticks(stat: &str, columns: &[usize]) -> Option<u64> {
    let fields: Vec<&str> = stat.lines().next()?.split_ascii_whitespace().collect();
    columns.iter().map(|&at| fields.get(at)?.parse::<u64>().ok()).sum()
}

fn memory_of(status: &str) -> Option<Memory> {
    let bytes = |name: &str| -> Option<u64> {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        let kib: u64 = line.trim().strip_suffix(" kB")?.trim().parse().ok()?;
        Some(kib * 1024)
    };
    Some(Memory { resident: bytes("VmRSS")?, anonymous: bytes("RssAnon")?, peak: bytes("VmHWM")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_is_read_past_a_name_with_spaces_and_parentheses() {
        let stat = "42 (a) (b c) S 1 42 42 0 -1 4194560 900 0 1 0 130 70 0 0 20 0 33 0 1000 4096 25";
        assert_eq!(cpu_ticks(stat), Some(200));
        assert_eq!(cpu_ticks("42 (a) S 1"), None);
    }

    #[test]
    fn idle_waiting_and_stolen_time_are_not_busy() {
        let stat = "cpu  1 2 4 100 200 8 16 400 0 0\ncpu0 1";
        assert_eq!((machine_ticks(stat, &BUSY), machine_ticks(stat, &STOLEN)), (Some(31), Some(400)));
        assert_eq!(machine_ticks("cpu  1 2", &BUSY), None);
    }

    #[test]
    fn memory_is_read_in_bytes() {
        let status = "Name:\tx\nVmHWM:\t  2000 kB\nVmRSS:\t  1000 kB\nRssAnon:\t   10 kB\n";
        let expected = Memory { resident: 1_024_000, anonymous: 10_240, peak: 2_048_000 };
        assert_eq!(memory_of(status), Some(expected));
        assert_eq!(memory_of("Name:\tx\n"), None);
    }

    #[test]
    fn the_values_of_this_process_are_measured() {
        let me = std::process::id();
        let before = own_cpu();
        let mut sum = 0_u64;
        while own_cpu() < before + Duration::from_millis(30) {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        assert!(cpu(me).unwrap() >= Duration::from_millis(20));
        let memory = memory(me).unwrap();
        assert!(memory.peak >= memory.resident && memory.resident > memory.anonymous);
    }
}

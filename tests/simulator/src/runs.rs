//! Runs the current test again in a process of its own, once for each seed.
//!
//! A seed needs a fresh process, because libraries keep counters that an earlier run would have changed.

use std::{
    cell::Cell,
    env,
    ops::Range,
    os::unix::process::CommandExt,
    panic,
    process::{self, Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use ottla_sweep::sample_or_full;

/// The first seed to try. Without `COUNT`, it is the only one.
const FIRST: &str = "OTTLA_SEED";
const COUNT: &str = "OTTLA_SEEDS";
/// Set in the process of a run, to its seed.
const RUN: &str = "OTTLA_OWN_PROCESS";
/// Set in the process of a run, to the number of the call of [`simulate`] that has started it.
const CALL: &str = "OTTLA_SIMULATE_CALL";
/// glibc counts its arenas, and the freed blocks that a thread caches, as memory in use. That cache slowly grows to 240 KB.
const EXACT_HEAP: (&str, &str) = ("GLIBC_TUNABLES", "glibc.malloc.tcache_count=0:glibc.malloc.arena_max=1");
/// A thread that never calls the scheduler would stop a simulation for ever. So its process ends after this much CPU time.
const CPU_SECONDS_MAX: u64 = 600;

thread_local! {
    /// How often the test on this thread has called [`simulate`].
    static CALLS: Cell<u64> = const { Cell::new(0) };
}

/// The result of one run.
#[derive(Debug, Eq, PartialEq)]
pub struct Outcome {
    pub has_passed: bool,
    /// Everything that the run has printed.
    pub output: String,
}

/// The seeds that a test tries: the `usual` number from 0 on, unless the variables `OTTLA_SEEDS` and `OTTLA_SEED` choose others.
pub fn seeds(usual: u64) -> Range<u64> {
    let first = number(FIRST);
    let count = number(COUNT).unwrap_or(if first.is_some() { 1 } else { usual });
    first.unwrap_or(0)..first.unwrap_or(0) + count
}

/// Runs `body` in a simulation, once for each of the [`seeds`]. A full sweep has `full` seeds, and a sample has one.
///
/// A test may call it once for each of its cases. It should do nothing else, because each run repeats the test up to its call.
///
/// # Panics
/// If any thread of a run panics, or if a run hangs. The message names the seed.
pub fn simulate(full: u64, body: impl Fn(u64) + Sync) {
    CALLS.set(CALLS.get() + 1);
    if number(CALL).is_some_and(|call| call != CALLS.get()) {
        return;
    }
    // With one seed, the test is no sweep, and CI need not repeat it.
    let usual = if full > 1 { sample_or_full(1, full) } else { full };
    for seed in seeds(usual) {
        report(seed, &run_seed(seed, &body));
    }
}

/// Checks that each of the [`seeds`] passes, and repeats its run: the same output, and the same threads at the same times.
///
/// # Panics
/// If two runs of a seed differ, or if runs of different seeds do not.
pub fn check_seed_repeats(usual: u64, body: fn(u64)) {
    if !cfg!(all(target_os = "linux", target_env = "gnu")) {
        return simulate(usual, body);
    }
    let mut earlier = None;
    for seed in seeds(usual) {
        let run = run_seed(seed, &body);
        report(seed, &run);
        assert_eq!(run, run_seed(seed, &body), "seed {seed} does not repeat its run");
        assert_ne!(earlier.as_ref(), Some(&run));
        earlier = Some(run);
    }
}

/// Runs `body` in a simulation with this seed. All calls in one test must have the same `body`.
pub fn run_seed(seed: u64, body: &(dyn Fn(u64) + Sync)) -> Outcome {
    let Some(seed) = number(RUN) else { return run_again(seed, &[]) };
    static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
    // The usual message has the system's number for the thread, which differs between runs.
    panic::set_hook(Box::new(|panic| {
        HAS_PANICKED.store(true, Ordering::Relaxed);
        println!("thread {} {panic}", thread::current().name().unwrap_or("without a name"));
    }));
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        crate::scheduler::begin(seed);
        crate::locks::stop_fairness_timers();
    }
    // This thread may have random keys for hash tables already.
    thread::scope(|scope| {
        let thread = thread::Builder::new().name(test_name()).spawn_scoped(scope, || body(seed));
        let _ = thread.expect("a thread starts").join();
    });
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    println!("simulated: {}", crate::scheduler::summary());
    process::exit(HAS_PANICKED.load(Ordering::Relaxed).into())
}

/// Runs `body` without a simulation, but alone in a process, so that it can count threads, files and memory.
///
/// Call it once, as the only statement of a test.
///
/// # Panics
/// If `body` does.
pub fn in_own_process(body: fn()) {
    if number(RUN).is_some() {
        body();
        process::exit(0);
    }
    let Outcome { has_passed, output } = run_again(0, &[EXACT_HEAP]);
    assert!(has_passed, "{output}");
    print!("{output}");
}

/// The bytes that the process has allocated. The number is exact only inside [`in_own_process`].
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub fn heap_bytes() -> usize {
    // SAFETY: the call has no arguments.
    let heap = unsafe { libc::mallinfo2() };
    heap.uordblks + heap.hblkhd
}

fn report(seed: u64, Outcome { has_passed, output }: &Outcome) {
    let sweeps = if ottla_sweep::is_full() { "OTTLA_FULL_SWEEPS=1 " } else { "" };
    assert!(has_passed, "{sweeps}{FIRST}={seed} repeats this failure:\n{output}");
    print!("seed {seed}: {output}");
}

fn run_again(seed: u64, variables: &[(&str, &str)]) -> Outcome {
    let mut command = Command::new(env::current_exe().expect("a test has a program"));
    command.args(["--exact", &test_name(), "--include-ignored", "--nocapture", "--test-threads=2"]);
    command.env(RUN, format!("{seed:020}")).envs(variables.iter().copied()).stdin(Stdio::null());
    command.env(CALL, CALLS.get().to_string());
    // Runs with the same seed draw the same names for temporary files. A collision would draw more random numbers, and change the run.
    let temporary = tempfile::tempdir().expect("a directory");
    command.env("TMPDIR", temporary.path());
    // SAFETY: between fork and exec, the closure only makes a system call.
    unsafe {
        command.pre_exec(|| {
            libc::setrlimit(
                libc::RLIMIT_CPU,
                &libc::rlimit { rlim_cur: CPU_SECONDS_MAX, rlim_max: CPU_SECONDS_MAX },
            );
            Ok(())
        });
    }
    let ended = command.output().expect("the test's program starts");
    let text = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    let (_, output) =
        text.split_once("running 1 test\n").unwrap_or_else(|| panic!("the test did not run: {text}"));
    // The test harness measures real time.
    let lines = output.split_inclusive('\n').filter(|line| !line.contains("has been running for over"));
    Outcome { has_passed: ended.status.success(), output: lines.collect() }
}

fn test_name() -> String {
    thread::current().name().expect("the test harness names its threads").to_owned()
}

fn number(variable: &str) -> Option<u64> {
    env::var(variable).ok().map(|text| text.parse().expect(variable))
}

#[cfg(test)]
mod tests {
    use std::{
        collections::HashSet,
        io::{self, Read, Write},
        net::{TcpListener, TcpStream},
        sync::{Mutex, mpsc},
        time::Duration,
    };

    use super::*;

    /// Two threads add one without holding the lock in between.
    fn lose_an_update(_: u64) {
        let sum = Mutex::new(0);
        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    let read = *sum.lock().unwrap();
                    thread::yield_now();
                    *sum.lock().unwrap() = read + 1;
                });
            }
        });
        assert_eq!(sum.into_inner().unwrap(), 2);
    }

    #[test]
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    fn some_seeds_find_a_race_and_repeat_it() {
        let runs = Vec::from_iter((0..20).map(|seed| run_seed(seed, &lose_an_update)));
        assert!(runs.iter().any(|run| run.has_passed) && runs.iter().any(|run| !run.has_passed));
        assert_eq!(runs, Vec::from_iter((0..20).map(|seed| run_seed(seed, &lose_an_update))));
    }

    #[test]
    #[should_panic(expected = "case 2 has run")]
    fn each_call_runs_its_own_body() {
        for case in 0..3 {
            simulate(1, |_| assert!(case < 2, "case {case} has run"));
        }
    }

    #[test]
    fn ports_hash_tables_and_time_outs_repeat() {
        check_seed_repeats(3, |_| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (mut served, peer) = listener.accept().unwrap();
            client.set_read_timeout(Some(Duration::from_secs(3000))).unwrap();
            let silence = client.read(&mut [0]).unwrap_err().kind();
            // This is more than a socket holds.
            thread::spawn(move || served.write_all(&vec![b'x'; 1 << 20]).unwrap());
            let received = io::read_to_string(&client).unwrap().len();
            assert_eq!(
                (silence, received, peer),
                (io::ErrorKind::WouldBlock, 1 << 20, client.local_addr().unwrap())
            );
            println!("{peer} {:?}", HashSet::<u8>::from_iter(0..20));
        });
    }

    #[test]
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    fn a_deadlock_ends_the_run() {
        let run = run_seed(0, &|_| {
            let (_sender, receiver) = mpsc::channel::<()>();
            receiver.recv().unwrap();
        });
        assert!(!run.has_passed && run.output.contains("all threads wait for ever"), "{run:?}");
    }
}

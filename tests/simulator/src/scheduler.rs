//! Lets one thread run at a time, and keeps the simulated time.
//!
//! A thread runs until it waits or yields. Then it chooses the next thread itself, wakes it, and sleeps until it is chosen again.
//! Only the running thread locks the scheduler, and it unlocks before it wakes another. So nobody ever waits for that lock.

use std::{
    cell::Cell,
    mem, ptr,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicI32, Ordering},
    },
    time::Duration,
};

use libc::{pollfd, pthread_t};

use crate::{calls, sockets};

/// A switch between threads takes up to this long, so that busy threads do not stop the clock.
const SWITCH_NS_MAX: u64 = 50_000;
/// Reading the clock takes this long, so that a loop which waits for a time ends.
const READING: Duration = Duration::from_nanos(100);
/// A run that is longer than this hangs.
const RUN_MAX: Duration = Duration::from_secs(3600);

static SCHEDULER: Mutex<Scheduler> = Mutex::new(Scheduler {
    threads: Vec::new(),
    started: 0,
    now: Duration::ZERO,
    random: 0,
    switches: 0,
    trace: 0,
});

thread_local! {
    /// `None` outside a simulation.
    static OWN: Cell<Option<&'static Signal>> = const { Cell::new(None) };
    static ENDING: Ending = const { Ending };
}

/// The event that a thread waits for.
pub(crate) enum Wait {
    /// The thread can run.
    Nothing,
    /// Only its deadline.
    Time,
    /// A wake-up of the futex at this address.
    Futex(usize),
    /// One of these files becomes ready.
    Files(Vec<pollfd>),
    /// The end of this thread.
    Thread(pthread_t),
}

/// A thread sleeps on this while it is 0. The thread that has chosen it writes 1.
#[derive(Default)]
pub(crate) struct Signal(AtomicI32);

struct SimThread {
    /// Counts the threads in the order of their starts.
    number: u64,
    id: pthread_t,
    signal: &'static Signal,
    wait: Wait,
    deadline: Option<Duration>,
    has_timed_out: bool,
}

struct Scheduler {
    threads: Vec<SimThread>,
    started: u64,
    now: Duration,
    /// The state of SplitMix64.
    random: u64,
    switches: u64,
    /// A hash of all choices and their times.
    trace: u64,
}

/// Makes the current thread the first of a simulation.
pub(crate) fn begin(seed: u64) {
    // On one processor, a switch is quicker, and libraries count the same number of processors on every machine.
    // SAFETY: the set is valid when it is zero, and has the given size.
    unsafe {
        let mut one = mem::zeroed();
        libc::CPU_SET(libc::sched_getcpu().max(0) as usize, &mut one);
        libc::sched_setaffinity(0, size_of_val(&one), &one);
    }
    lock().random = seed;
    let signal = Box::leak(Box::default());
    // SAFETY: the call has no arguments.
    add(unsafe { libc::pthread_self() }, signal);
    OWN.set(Some(signal));
}

/// Two runs with the same summary have made the same choices at the same times.
pub(crate) fn summary() -> String {
    let Scheduler { started, now, switches, trace, .. } = *lock();
    format!("{:.1} s, {started} threads, {switches} switches, trace {trace:016x}", now.as_secs_f64())
}

pub(crate) fn is_simulated() -> bool {
    OWN.get().is_some()
}

/// The time since the simulation began.
pub(crate) fn now() -> Duration {
    let mut scheduler = lock();
    scheduler.now += READING;
    scheduler.now
}

/// Like [`now`], but it takes no time.
pub(crate) fn peek() -> Duration {
    lock().now
}

pub(crate) fn random() -> u64 {
    lock().random()
}

/// Adds a new thread, which must call [`enter`] first.
pub(crate) fn add(id: pthread_t, signal: &'static Signal) {
    let mut scheduler = lock();
    let number = scheduler.started;
    scheduler.started += 1;
    scheduler.threads.push(SimThread {
        number,
        id,
        signal,
        wait: Wait::Nothing,
        deadline: None,
        has_timed_out: false,
    });
}

/// Waits until a new thread is chosen for the first time.
pub(crate) fn enter(signal: &'static Signal) {
    signal.await_choice();
    OWN.set(Some(signal));
    // Destructors of thread-local values run in reverse order, so this one is the last.
    ENDING.with(|_| {});
}

/// Lets other threads run until the event happens. Returns `false` if the deadline comes first.
pub(crate) fn wait(wait: Wait, deadline: Option<Duration>) -> bool {
    let own = OWN.get().expect("the thread is simulated");
    let mut scheduler = lock();
    let thread = scheduler.find(own);
    thread.wait = wait;
    thread.deadline = deadline;
    thread.has_timed_out = false;
    let next = scheduler.choose();
    drop(scheduler);
    if !ptr::eq(next, own) {
        next.give();
        own.await_choice();
    }
    !lock().find(own).has_timed_out
}

/// Wakes up to `most` threads that wait for a futex. Returns their number.
pub(crate) fn wake(futex: usize, most: usize) -> usize {
    let mut scheduler = lock();
    let waiting = scheduler.threads.iter_mut().filter(|it| matches!(it.wait, Wait::Futex(at) if at == futex));
    waiting.take(most).map(|thread| thread.wait = Wait::Nothing).count()
}

pub(crate) fn is_running(id: pthread_t) -> bool {
    lock().threads.iter().any(|thread| thread.id == id)
}

fn lock() -> MutexGuard<'static, Scheduler> {
    SCHEDULER.lock().expect("the scheduler does not panic")
}

impl Scheduler {
    fn random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.random)
    }

    fn find(&mut self, signal: &Signal) -> &mut SimThread {
        self.threads
            .iter_mut()
            .find(|thread| ptr::eq(thread.signal, signal))
            .expect("the thread has not ended")
    }

    /// Chooses one of the threads that can run. If none can, the time advances to the next deadline.
    fn choose(&mut self) -> &'static Signal {
        let switch = Duration::from_nanos(self.random() % SWITCH_NS_MAX);
        self.now += switch;
        self.poll_files();
        let is_ready = |thread: &&SimThread| matches!(thread.wait, Wait::Nothing);
        if !self.threads.iter().any(|thread| is_ready(&thread)) {
            let next = self.threads.iter().filter_map(|thread| thread.deadline).min();
            self.now = next.unwrap_or_else(|| fail("all threads wait for ever")).max(self.now);
        }
        if self.now > RUN_MAX {
            fail("the run has not ended within a simulated hour");
        }
        for thread in &mut self.threads {
            if !is_ready(&&*thread) && thread.deadline.is_some_and(|deadline| deadline <= self.now) {
                thread.wait = Wait::Nothing;
                thread.has_timed_out = true;
            }
        }
        let choice = self.random() as usize % self.threads.iter().filter(is_ready).count();
        let next = self.threads.iter().filter(is_ready).nth(choice).expect("the choice is below the count");
        self.switches += 1;
        self.trace = mix(self.trace ^ next.number ^ (self.now.as_nanos() as u64) << 16);
        next.signal
    }

    /// Asks the kernel which files are ready. Local sockets and event counters change only by calls of the running thread.
    fn poll_files(&mut self) {
        let mut all = Vec::with_capacity(self.threads.len());
        for thread in &self.threads {
            if let Wait::Files(files) = &thread.wait {
                all.extend(files);
            }
        }
        if sockets::poll_now(&mut all) == 0 {
            return;
        }
        let mut polled = all.iter();
        for thread in &mut self.threads {
            if let Wait::Files(files) = &thread.wait
                && polled.by_ref().take(files.len()).filter(|file| file.revents != 0).count() > 0
            {
                thread.wait = Wait::Nothing;
            }
        }
    }
}

impl Signal {
    fn give(&self) {
        self.0.store(1, Ordering::Release);
        calls::real_futex(&self.0, libc::FUTEX_WAKE, 1);
    }

    fn await_choice(&self) {
        while self.0.swap(0, Ordering::Acquire) == 0 {
            calls::real_futex(&self.0, libc::FUTEX_WAIT, 0);
        }
    }
}

/// Removes a thread when it ends.
struct Ending;

impl Drop for Ending {
    fn drop(&mut self) {
        let own = OWN.take().expect("the thread is simulated");
        let mut scheduler = lock();
        let id = scheduler.find(own).id;
        scheduler.threads.retain(|thread| thread.id != id);
        for thread in &mut scheduler.threads {
            if matches!(thread.wait, Wait::Thread(awaited) if awaited == id) {
                thread.wait = Wait::Nothing;
            }
        }
        let next = scheduler.choose();
        drop(scheduler);
        next.give();
    }
}

fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// Ends the process without a lock, because a sleeping thread may hold that of the output.
fn fail(why: &str) -> ! {
    let line = format!("{why}\n");
    // SAFETY: the pointer and the length are those of the line.
    unsafe {
        libc::write(libc::STDOUT_FILENO, line.as_ptr().cast(), line.len());
        libc::_exit(1)
    }
}

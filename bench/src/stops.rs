//! Notices when the machine stops, for example because its host has given the cores to others.
//!
//! A thread only sleeps, and notes when it wakes late. No broker can answer during such a stop.

use std::{
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    failure::{Doing, Result},
    process,
};

/// The length of a sleep. Shorter ones would add noticeable load.
const SLEEP: Duration = Duration::from_millis(2);
/// A shorter delay is no stop.
const STOP_MIN: Duration = Duration::from_millis(1);

/// The sleeping thread. It ends when this is dropped.
pub struct Sleeper {
    /// The sum of all stops.
    stopped: Arc<Mutex<Duration>>,
}

/// The counters of stops at one time.
#[derive(Clone, Copy)]
pub struct Mark {
    at: Instant,
    stopped: Duration,
    stolen: Duration,
}

/// The stops between two marks.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Stops {
    /// The share of the time for which the sleeping thread was late.
    pub stopped_percent: f64,
    /// The time that the host has withheld from all cores together, as a share of one core.
    pub stolen_percent: f64,
}

impl Sleeper {
    /// Starts the thread.
    pub fn start() -> Sleeper {
        let stopped = Arc::new(Mutex::new(Duration::ZERO));
        let shared = Arc::downgrade(&stopped);
        thread::spawn(move || {
            if !run_first() {
                eprintln!("no real-time priority: the stops of the machine include waits for a busy core");
            }
            while let Some(stopped) = shared.upgrade() {
                let due = Instant::now() + SLEEP;
                thread::sleep(SLEEP);
                let late = due.elapsed();
                if late >= STOP_MIN {
                    *stopped.lock().expect("no panic") += late;
                }
            }
        });
        Sleeper { stopped }
    }

    /// Reads the counters.
    pub fn mark(&self) -> Result<Mark> {
        let stolen = process::stolen().doing("read the stolen time")?;
        Ok(Mark { at: Instant::now(), stopped: *self.stopped.lock().expect("no panic"), stolen })
    }

    /// The stops from `earlier` until now.
    pub fn since(&self, earlier: Mark) -> Result<Stops> {
        Ok(self.mark()?.since(earlier))
    }
}

impl Mark {
    /// The stops since `earlier`.
    pub fn since(self, earlier: Mark) -> Stops {
        let percent = |time: Duration| 100.0 * time.div_duration_f64(self.at - earlier.at);
        Stops {
            stopped_percent: percent(self.stopped - earlier.stopped),
            stolen_percent: percent(self.stolen.saturating_sub(earlier.stolen)),
        }
    }
}

/// Lets the current thread run before all normal ones. Returns `false` if that is not permitted.
fn run_first() -> bool {
    // SAFETY: zeros are valid parameters, and the call only reads them.
    unsafe {
        let mut parameters: libc::sched_param = std::mem::zeroed();
        parameters.sched_priority = 1;
        libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_FIFO, &parameters) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stops_are_shares_of_the_time_between_two_marks() {
        let at = Instant::now();
        let ms = Duration::from_millis;
        let later = Mark { at: at + ms(2000), stopped: ms(257), stolen: ms(510) };
        let stops = later.since(Mark { at, stopped: ms(7), stolen: ms(10) });
        assert_eq!(stops, Stops { stopped_percent: 12.5, stolen_percent: 25.0 });
    }
}

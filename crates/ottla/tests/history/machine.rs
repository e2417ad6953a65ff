//! Runs clients against a simulated machine, and cuts its data and their history at the same step.

use std::{sync::Arc, time::Duration};

use ottla_records::TimestampMs;
use ottla_storage::{Clock, ManualClock, SystemClock};
use ottla_storage_local::{Options, Sorting};
use ottla_testing_internal::{Forgets, MachineImage, MachineRecording, Setup, SimMachine};

use super::{
    connection::Target,
    events::{Event, History},
    plan::LARGE,
};

/// The setting `durability`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    Fsync,
    Os,
}

/// A machine without power, and the history up to then.
#[derive(Clone)]
pub struct Machine {
    pub options: Options,
    /// How far the machine's clock is ahead of the real one.
    pub ahead_ms: i64,
    /// How much time passes between the next start and the first client.
    pub idle_ms: i64,
    pub image: MachineImage,
    events: Vec<Event>,
}

impl Machine {
    /// A new machine. Its limits are low, so that a little data causes flushes and checkpoints.
    pub fn new(durability: Durability) -> Self {
        let options = Options {
            arena_bytes: 16 << 20,
            wal_file_bytes: 64 << 10,
            wal_max: Some(2 << 20),
            bypass_bytes: Some(LARGE),
            run_bytes: 16 << 10,
            checkpoint_interval: Duration::ZERO,
            is_buffered: durability == Durability::Os,
            readers: 1,
            ..Options::default()
        };
        Self { options, ahead_ms: 0, idle_ms: 0, image: MachineImage::default(), events: Vec::new() }
    }

    /// The same with another way of sorting than `OTTLA_TEST_SORTING` selects.
    pub fn with_sorting(sorting: Sorting) -> Self {
        let mut machine = Self::new(Durability::Fsync);
        machine.options.sorting = sorting;
        machine
    }

    /// Starts the broker, and records until `clients` returns.
    pub fn run(self, clients: impl FnOnce(Target<'_>, &History)) -> Uptime {
        let Self { options, ahead_ms, idle_ms, image, events } = self;
        let clock = Arc::new(ClockAhead { real: SystemClock::new(), ahead: ManualClock::at(ahead_ms) });
        let machine = SimMachine::start(image, &options, &Setup { clock: clock.clone(), ..Setup::default() });
        clock.ahead.advance(Duration::from_millis(idle_ms.unsigned_abs()));
        let earlier_events = events.len();
        let history = History::on_disk(events, machine.disk());
        clients(Target::new(machine.address()), &history);
        Uptime {
            recording: machine.stop(),
            events: history.into_events(),
            earlier_events,
            options,
            ahead_ms: ahead_ms + idle_ms,
        }
    }
}

/// The recording of a machine from one start on.
pub struct Uptime {
    /// The whole history.
    pub events: Vec<Event>,
    /// The length of the history at the start.
    earlier_events: usize,
    pub recording: MachineRecording,
    options: Options,
    ahead_ms: i64,
}

impl Uptime {
    /// The steps from the moment at which the history had this many events.
    pub fn steps_from(&self, events: usize) -> Vec<usize> {
        let mut steps = self.recording.steps();
        steps.split_off(steps.partition_point(|step| self.events_before(*step) < events))
    }

    pub fn cut(&self, step: usize, seed: u64, forgets: Forgets<'_>) -> Machine {
        let mut events = self.events[..self.events_before(step)].to_vec();
        events.push(Event::Crashed { may_lose: self.options.is_buffered });
        let image = self.recording.cut(step, seed, forgets);
        Machine { options: self.options.clone(), ahead_ms: self.ahead_ms, idle_ms: 0, image, events }
    }

    fn events_before(&self, step: usize) -> usize {
        self.recording.mark_before(step).map_or(self.earlier_events, |mark| mark as usize)
    }
}

/// Fails if a run that is meant for unsorted records had none.
pub fn check_sealing(options: &Options, has_sealed: bool) {
    assert!(has_sealed || options.sorting == Sorting::ByLoad, "the broker has sealed no records");
}

/// The time of the system, plus the time by which a test has advanced `ahead`.
pub struct ClockAhead {
    pub real: SystemClock,
    pub ahead: ManualClock,
}

impl Clock for ClockAhead {
    fn wall(&self) -> TimestampMs {
        TimestampMs(self.real.wall().0 + self.ahead.wall().0)
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic() + self.ahead.monotonic()
    }
}

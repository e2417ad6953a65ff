//! A table of tracks. A track holds the values of one topic, or of one group in one topic, for the last day.
//!
//! All tracks of a table have the same size, and their number is limited. In a full table, a track gives way only to one
//! with a greater [`Need`].

use std::{collections::HashMap, ops::RangeInclusive, time::Duration};

/// The length of a short step.
pub(crate) const STEP_SECONDS: u64 = 5;
/// How many short steps a track keeps. A long step is as long as all of them together.
const SHORT_STEPS: u64 = 120;
const LONG_STEPS: u64 = 144;
/// The last values stand in for this many later steps, because a snapshot of the lag can be 30 s old.
const LATE_STEPS: u64 = 8;
/// The memory of an entry in the hash table, with its spare space, and the overhead of an allocation.
const ENTRY_BYTES: usize = 64;

/// How much something needs a track.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    Idle,
    /// A topic with traffic, or a group with members.
    Active,
    /// Somebody has just asked for its history.
    Watched,
}

/// The meaning of the values in a track.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Measure {
    /// The growth of a counter per second. A long step has the average.
    Rate,
    /// A long step has the greatest value.
    Level,
}

/// The counters and levels of one track at one moment.
pub(crate) struct Reading<const N: usize> {
    pub(crate) key: u64,
    pub(crate) need: Need,
    /// Counters can be compared only while this number stays the same. With 0, they have started from zero.
    pub(crate) basis: u32,
    pub(crate) values: [u64; N],
}

/// The last ten minutes in short steps, or the last day in long ones.
#[derive(Clone, Copy)]
pub enum Span {
    Short,
    Long,
}

impl Span {
    /// How many short steps make one of its steps.
    pub(crate) fn stride(self) -> u64 {
        match self {
            Self::Short => 1,
            Self::Long => SHORT_STEPS,
        }
    }

    /// The numbers of its steps up to the short step `end`. The last long step is unfinished.
    pub(crate) fn steps(self, end: u64) -> RangeInclusive<u64> {
        match self {
            Self::Short => end.saturating_sub(SHORT_STEPS - 1).max(1)..=end,
            Self::Long => (end / SHORT_STEPS).saturating_sub(LONG_STEPS - 1)..=end / SHORT_STEPS,
        }
    }
}

pub(crate) struct Tracks<const N: usize> {
    measures: [Measure; N],
    tracks: HashMap<u64, Box<Track<N>>>,
    /// The time of the last readings.
    last: Duration,
    /// Whether one of them got no track, or lost it.
    is_crowded: bool,
}

struct Track<const N: usize> {
    /// Two rings, indexed by the number of the step.
    short: [[f32; N]; SHORT_STEPS as usize],
    long: [[f32; N]; LONG_STEPS as usize],
    /// Its first short step.
    first: u64,
    /// Whether it may have waited for room in the table, so that earlier values are lost.
    has_waited: bool,
    reading: Reading<N>,
    /// The last steps in which it had a reading, and in which it was not idle.
    read: u64,
    needed: u64,
}

impl<const N: usize> Tracks<N> {
    pub(crate) const TRACK_BYTES: usize = size_of::<Track<N>>() + ENTRY_BYTES;

    pub(crate) fn new(measures: [Measure; N]) -> Self {
        Self { measures, tracks: HashMap::new(), last: Duration::ZERO, is_crowded: false }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.tracks.len() * Self::TRACK_BYTES
    }

    /// The number of the last short step.
    pub(crate) fn end(&self) -> u64 {
        step_at(self.last)
    }

    /// Whether this key may have had a reading that no track has kept.
    pub(crate) fn lacks(&self, key: u64) -> bool {
        self.is_crowded && !self.tracks.contains_key(&key)
    }

    /// A value in a step. It is `None` before the first reading, and NaN if it is unknown.
    pub(crate) fn value(&self, key: u64, at: usize, span: Span, step: u64) -> Option<f32> {
        let Some(track) = self.tracks.get(&key) else { return self.is_crowded.then_some(f32::NAN) };
        if step * span.stride() > self.end() + LATE_STEPS {
            return Some(f32::NAN);
        }
        let step = step.min(self.end() / span.stride());
        if step < track.first / span.stride() || track.first > self.end() {
            return track.has_waited.then_some(f32::NAN);
        }
        Some(match span {
            // The lag can be a step ahead of the topics, and has then overwritten the oldest step.
            Span::Short if step + SHORT_STEPS <= self.end() => f32::NAN,
            Span::Short => track.short[(step % SHORT_STEPS) as usize][at],
            Span::Long => track.long[(step % LONG_STEPS) as usize][at],
        })
    }

    /// Takes the readings of everything that exists, if a step has ended. The table keeps at most `most` tracks.
    pub(crate) fn record(
        &mut self,
        now: Duration,
        most: usize,
        readings: &mut dyn Iterator<Item = Reading<N>>,
    ) {
        let steps = self.steps_until(now);
        let end = step_at(now);
        if steps.is_empty() {
            return;
        }
        let seconds = (now - self.last).as_secs_f32().max(1.0);
        // One list for each need.
        let mut waiting = [Vec::new(), Vec::new(), Vec::new()];
        let mut count = 0;
        for reading in readings {
            count += 1;
            match self.tracks.get_mut(&reading.key) {
                Some(track) => track.take(reading, steps.clone(), seconds, &self.measures),
                None if waiting[reading.need as usize].len() < most => {
                    waiting[reading.need as usize].push(reading);
                }
                None => {}
            }
        }
        self.tracks.retain(|_, track| track.read == end);
        let mut weakest =
            Vec::from_iter(self.tracks.iter().map(|(key, it)| (it.reading.need, it.needed, *key)));
        weakest.sort();
        let mut weakest = weakest.into_iter();
        for reading in waiting.into_iter().rev().flatten() {
            if self.tracks.len() >= most {
                let Some((.., key)) = weakest.next().filter(|(need, ..)| *need < reading.need) else { break };
                self.tracks.remove(&key);
            }
            let track = Track::start(reading, end, seconds, self.is_crowded, &self.measures);
            self.tracks.insert(track.reading.key, track);
        }
        self.last = now;
        self.is_crowded = count > self.tracks.len();
    }

    /// Fills the steps in which nothing has happened.
    pub(crate) fn rest(&mut self, now: Duration) {
        let steps = self.steps_until(now);
        if steps.is_empty() {
            return;
        }
        for track in self.tracks.values_mut() {
            track.take(Reading { ..track.reading }, steps.clone(), 1.0, &self.measures);
        }
        self.last = Duration::from_secs(steps.end() * STEP_SECONDS);
    }

    /// The short steps that have ended since the last readings, but those of a day at most.
    fn steps_until(&self, now: Duration) -> RangeInclusive<u64> {
        self.end().max(step_at(now).saturating_sub(SHORT_STEPS * (LONG_STEPS + 1))) + 1..=step_at(now)
    }
}

impl<const N: usize> Track<N> {
    fn start(
        reading: Reading<N>,
        step: u64,
        seconds: f32,
        has_waited: bool,
        measures: &[Measure; N],
    ) -> Box<Self> {
        let mut track = Box::new(Self {
            short: [[0.0; N]; SHORT_STEPS as usize],
            long: [[0.0; N]; LONG_STEPS as usize],
            // After a wait, it takes a second reading to know a rate.
            first: step + u64::from(has_waited),
            has_waited,
            reading: Reading { basis: 0, values: [0; N], ..reading },
            read: step,
            needed: 0,
        });
        track.take(reading, step..=step, seconds, measures);
        track
    }

    /// Fills steps with the values since the previous reading, which is `seconds` old.
    fn take(
        &mut self,
        reading: Reading<N>,
        steps: RangeInclusive<u64>,
        seconds: f32,
        measures: &[Measure; N],
    ) {
        let point: [f32; N] = std::array::from_fn(|at| match measures[at] {
            Measure::Level => reading.values[at] as f32,
            Measure::Rate if reading.basis != self.reading.basis => 0.0,
            Measure::Rate => reading.values[at].saturating_sub(self.reading.values[at]) as f32 / seconds,
        });
        self.read = *steps.end();
        if reading.need > Need::Idle {
            self.needed = self.read;
        }
        self.reading = reading;
        for step in self.first.max(*steps.start())..=self.read {
            self.short[(step % SHORT_STEPS) as usize] = point;
            let earlier = (step % SHORT_STEPS).min(step - self.first) as f32;
            let long = &mut self.long[(step / SHORT_STEPS % LONG_STEPS) as usize];
            *long = std::array::from_fn(|at| match measures[at] {
                Measure::Level if earlier > 0.0 => long[at].max(point[at]),
                Measure::Level => point[at],
                Measure::Rate => (long[at] * earlier + point[at]) / (earlier + 1.0),
            });
        }
    }
}

fn step_at(time: Duration) -> u64 {
    time.as_secs() / STEP_SECONDS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Tracks<2> {
        Tracks::new([Measure::Rate, Measure::Level])
    }

    /// The table has space for three tracks.
    fn record(
        tracks: &mut Tracks<2>,
        step: u64,
        readings: impl IntoIterator<Item = (u64, Need, u32, [u64; 2])>,
    ) {
        let mut readings =
            readings.into_iter().map(|(key, need, basis, values)| Reading { key, need, basis, values });
        tracks.record(Duration::from_secs(step * STEP_SECONDS), 3, &mut readings);
    }

    fn values(tracks: &Tracks<2>, key: u64, at: usize, span: Span) -> String {
        let values = span.steps(tracks.end()).map(|step| tracks.value(key, at, span, step));
        Vec::from_iter(values.map(|it| it.map_or("-".into(), |it| format!("{it:.0}")))).join(" ")
    }

    #[test]
    fn long_steps_have_averages_and_peaks_and_sleep_is_filled() {
        let mut tracks = table();
        record(&mut tracks, 1, []);
        record(&mut tracks, 2, [(0, Need::Idle, 0, [500, 9])]);
        tracks.rest(Duration::from_secs(22));
        record(&mut tracks, 5, [(0, Need::Idle, 0, [600, 4])]);
        assert_eq!([0, 1].map(|at| values(&tracks, 0, at, Span::Short)), ["- 100 0 0 20", "- 9 9 9 4"]);
        assert_eq!([0, 1].map(|at| values(&tracks, 0, at, Span::Long)), ["30", "9"]);

        tracks.rest(Duration::from_secs(40 * 24 * 3600));
        assert_eq!(values(&tracks, 0, 0, Span::Short), ["0"; 120].join(" "));
        assert_eq!(values(&tracks, 0, 1, Span::Long), ["4"; 144].join(" "));
    }

    #[test]
    fn a_new_partition_or_a_step_back_is_no_rate() {
        let mut tracks = table();
        for (step, (basis, offsets)) in (1..).zip([(1, 1000), (1, 1050), (2, 9000), (2, 0), (2, 5)]) {
            record(&mut tracks, step, [(0, Need::Idle, basis, [offsets, 0])]);
        }
        assert_eq!(values(&tracks, 0, 0, Span::Short), "0 10 0 0 1");
    }

    #[test]
    fn among_100_000_the_watched_and_the_active_get_the_tracks() {
        let mut tracks = table();
        for step in 1..=4 {
            let need = |key| match key {
                99_999 if step > 1 => Need::Watched,
                50_000.. => Need::Active,
                _ => Need::Idle,
            };
            record(&mut tracks, step, (0..100_000).map(|key| (key, need(key), 0, [step * 50, 7])));
            assert_eq!(tracks.bytes(), 3 * Tracks::<2>::TRACK_BYTES);
        }
        assert_eq!(values(&tracks, 99_999, 0, Span::Short), "NaN NaN 10 10");
        assert_eq!(values(&tracks, 50_002, 0, Span::Short), "10 10 10 10");
        assert!(tracks.lacks(0) && !tracks.lacks(99_999));

        record(&mut tracks, 5, []);
        assert!(tracks.bytes() == 0 && !tracks.lacks(0));
    }
}

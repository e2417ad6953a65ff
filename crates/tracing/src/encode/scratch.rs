//! Per-thread buffers in which events are assembled.

use std::{
    cell::Cell,
    fmt::Write,
    time::{Duration, SystemTime},
};

use super::fields::{Fields, LogLocation};

/// Larger buffers are not kept.
const KEPT_MAX: usize = 64 << 10;

thread_local! {
    static KEPT: Cell<Option<Box<Scratch>>> = const { Cell::new(None) };
}

/// The buffers for one event.
#[derive(Default)]
pub(super) struct Scratch {
    pub(super) fields: Fields,
    /// The message in JSON.
    pub(super) message: Vec<u8>,
    pub(super) location: LogLocation,
    pub(super) key: Vec<u8>,
    /// The whole event.
    pub(super) out: Vec<u8>,
    pub(super) clock: Clock,
}

/// Lends the thread's empty buffers to `with`. A nested event, logged by a `Debug` implementation, gets other
/// buffers.
pub(super) fn lend<T>(with: impl FnOnce(&mut Scratch) -> T) -> T {
    // Thread-local storage is not available while the thread ends.
    let kept = KEPT.try_with(Cell::take).ok().flatten();
    let mut scratch = kept.unwrap_or_default();
    scratch.clear();
    let result = with(&mut scratch);
    if scratch.size() <= KEPT_MAX {
        let _ = KEPT.try_with(|kept| kept.set(Some(scratch)));
    }
    result
}

impl Scratch {
    fn clear(&mut self) {
        self.fields.clear();
        self.message.clear();
        self.location.clear();
        self.key.clear();
        self.out.clear();
    }

    fn size(&self) -> usize {
        self.out.capacity() + self.message.capacity() + self.fields.capacity()
    }
}

/// Formats times, and caches the part that only changes once a second.
#[derive(Default)]
pub(super) struct Clock {
    second: Option<u64>,
    /// `2026-01-02T03:04:05`
    text: String,
}

impl Clock {
    /// Writes a time in UTC as RFC 3339 with microseconds. Times before 1970 are written as 1970.
    pub(super) fn write(&mut self, out: &mut Vec<u8>, at: SystemTime) {
        let since = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        if self.second != Some(since.as_secs()) {
            self.text.clear();
            let second = SystemTime::UNIX_EPOCH + Duration::from_secs(since.as_secs());
            // Times after the year 9999 cannot be formatted.
            if write!(self.text, "{}", humantime::format_rfc3339_seconds(second)).is_err() {
                self.text.clear();
                self.text.push_str("9999-12-31T23:59:59Z");
            }
            // The `Z` goes after the fraction.
            self.text.pop();
            self.second = Some(since.as_secs());
        }
        out.extend_from_slice(self.text.as_bytes());
        let mut fraction = *b".000000Z";
        let mut micros = since.subsec_micros();
        for digit in fraction[1..7].iter_mut().rev() {
            *digit = b'0' + (micros % 10) as u8;
            micros /= 10;
        }
        out.extend_from_slice(&fraction);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_match_those_of_humantime() {
        let mut clock = Clock::default();
        let mut micros = 0_u64;
        for step in [0, 1, 999_998, 1, 86_399_000_000, 1_700_000_000_123_456, 7] {
            micros += step;
            let at = SystemTime::UNIX_EPOCH + Duration::from_micros(micros);
            let mut out = Vec::new();
            clock.write(&mut out, at);
            assert_eq!(String::from_utf8(out).unwrap(), humantime::format_rfc3339_micros(at).to_string());
        }
        let mut out = Vec::new();
        clock.write(&mut out, SystemTime::UNIX_EPOCH - Duration::from_secs(1));
        assert_eq!(out, b"1970-01-01T00:00:00.000000Z");
        out.clear();
        clock.write(&mut out, SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 40));
        assert_eq!(out, b"9999-12-31T23:59:59.000000Z");
    }

    #[test]
    fn nested_calls_get_separate_buffers() {
        lend(|outer| {
            outer.out.push(1);
            lend(|inner| assert!(inner.out.is_empty()));
            assert_eq!(outer.out, [1]);
        });
        lend(|large| large.out.reserve(KEPT_MAX + 1));
        lend(|next| assert!(next.out.capacity() <= KEPT_MAX));
    }
}

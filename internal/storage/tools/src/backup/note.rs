//! The note in the state database that tells the next broker how old its data is.

use std::{collections::BTreeMap, path::Path};

use ottla_health::consumers::time_span;
use ottla_records::TimestampMs;
use ottla_storage::{
    Disk, NOTE_SETTING, SettingsOwner, StoredSettings, note_owner, settings_from_text, settings_to_text,
};
use ottla_storage_files::data_dir::{last_change, last_running};
use ottla_storage_local::{STATE_FILE, StateError};
use ottla_storage_state::ReadOnlyStateDb;

/// The name of the note.
pub const RESTORE_NOTE: &str = "restore";
/// A stopped broker can run again without reaching its bucket. So only a restore soon after the stop counts as a move.
const MOVE_MS_MAX: u64 = 3_600_000;

/// Every backup and every restore writes it. `docs/internals/formats/state.md` describes its text.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct RestoreNote {
    /// The time of the restore point, if it is known.
    pub point: Option<TimestampMs>,
    /// Whether that time comes from the times of files.
    pub is_estimate: bool,
    /// The lower limit of such an estimate. It comes from the stored time, so no copy changes it.
    pub earliest: Option<TimestampMs>,
    /// The evidence that newer data existed, as a sentence.
    pub newer: Option<String>,
    /// When the original has stopped, if the restore point had all its changes then.
    pub stopped: Option<TimestampMs>,
    /// Whether the data has every change that the original has acknowledged, because that broker had `durability = "bucket"`.
    pub is_complete: bool,
    /// When the first broker has started on the data. The data is newer than `point` from then on.
    pub started: Option<TimestampMs>,
}

impl RestoreNote {
    /// The note of a data directory.
    pub fn read(dir: &Path) -> Result<Option<Self>, StateError> {
        Ok(Self::in_settings(&ReadOnlyStateDb::open(&dir.join(STATE_FILE))?.settings()?))
    }

    pub fn in_settings(all: &BTreeMap<SettingsOwner, StoredSettings>) -> Option<Self> {
        Some(Self::parse(all.get(&note_owner(RESTORE_NOTE))?.get(NOTE_SETTING)?))
    }

    /// The note for the data of a directory that no broker uses: a backup, a snapshot, or that of a stopped broker.
    pub(super) fn of_idle(disk: &dyn Disk, dir: &Path) -> Result<Self, StateError> {
        let estimate = Self {
            point: last_change(disk, dir),
            is_estimate: true,
            earliest: last_running(disk, dir).map(|it| *it.start()),
            ..Self::default()
        };
        // A broker may have gone on from the original of this copy.
        let unstarted = Self::read(dir)?.filter(|note| note.started.is_none());
        Ok(unstarted.map_or(estimate, |note| Self { is_complete: false, ..note }))
    }

    /// Ignores the lines that it does not know.
    pub fn parse(text: &str) -> Self {
        let mut fields = settings_from_text(text);
        let time = |name: &str| fields.get(name)?.parse().ok().map(TimestampMs);
        Self {
            point: time("point"),
            earliest: time("earliest"),
            stopped: time("stopped"),
            started: time("started"),
            is_estimate: fields.contains_key("estimate"),
            is_complete: fields.contains_key("complete"),
            newer: fields.remove("newer"),
        }
    }

    pub fn to_text(&self) -> String {
        let fields = [
            ("point", self.point.map(|time| time.0.to_string())),
            ("estimate", self.is_estimate.then(|| "true".into())),
            ("complete", self.is_complete.then(|| "true".into())),
            ("earliest", self.earliest.map(|time| time.0.to_string())),
            ("newer", self.newer.as_ref().map(|text| text.replace('\n', " "))),
            ("stopped", self.stopped.map(|time| time.0.to_string())),
            ("started", self.started.map(|time| time.0.to_string())),
        ];
        let present = fields.into_iter().filter_map(|(name, value)| Some((name.into(), value?)));
        settings_to_text(&StoredSettings::from_iter(present))
    }

    /// The time of the original's stop, if a restore at this time is a planned move, which loses nothing.
    pub fn stop_before_move(&self, restored_at: TimestampMs) -> Option<TimestampMs> {
        self.stopped.filter(|stop| self.newer.is_none() && restored_at.0.abs_diff(stop.0) <= MOVE_MS_MAX)
    }

    /// Says how old the data was at a restore at this time.
    pub fn age(&self, restored_at: TimestampMs) -> String {
        let Some(point) = self.point else { return "the backup does not show how old its data is".into() };
        let about = if self.is_estimate { "about " } else { "" };
        let age = match restored_at.0.saturating_sub(point.0) {
            ..-1000 => "which is in the future by this machine's clock".into(),
            ms => format!("so the data was {about}{} old at the restore", time_span(ms)),
        };
        format!("the restore point is {about}{}, {age}", show_time(point))
    }
}

/// The exact time in UTC, as `--at` accepts it.
pub fn show_time(time: TimestampMs) -> String {
    jiff::Timestamp::from_millisecond(time.0).map_or_else(|_| time.0.to_string(), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_survives_as_text_and_never_calls_an_unknown_age_zero() {
        let point = Some(TimestampMs(1_800_000_000_000));
        let newer = Some("a = b".into());
        let note = RestoreNote {
            point,
            is_estimate: true,
            is_complete: true,
            earliest: Some(TimestampMs(3)),
            newer,
            stopped: Some(TimestampMs(5)),
            started: Some(TimestampMs(7)),
        };
        assert_eq!(RestoreNote::parse(&(note.to_text() + "later=1\n")), note);
        assert_eq!(
            note.age(TimestampMs(1_800_000_300_000)),
            "the restore point is about 2027-01-15T08:00:00Z, so the data was about 5 min old at the restore"
        );
        assert!(note.age(TimestampMs(0)).contains("in the future"));
        assert!(RestoreNote::parse("point=x").age(TimestampMs(0)).contains("does not show"));
    }

    #[test]
    fn only_a_restore_soon_after_a_clean_stop_is_a_move() {
        let is_move = |text, ms| RestoreNote::parse(text).stop_before_move(TimestampMs(ms)).is_some();
        assert!(is_move("stopped=1000", 60_000));
        assert!(!is_move("stopped=1000", 4_000_000) && !is_move("stopped=4000000", 1000));
        assert!(!is_move("point=1000", 60_000) && !is_move("stopped=1000\nnewer=a", 60_000));
    }
}

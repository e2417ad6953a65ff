//! Whether a topic is the target of a mirror, and what a restore does to such a topic.
//!
//! A mirror copies lost records to their old offsets again, so its target cannot get the [gap](crate::gaps) of a restore at once.
//! The topic stores the gap's length instead, and gets the gap before the first record of another writer.
//!
//! Invariant: the state decides only when a topic gets its gap, never whether. So an outdated state cannot repeat an offset.

use std::collections::HashMap;

use ottla_records::{Offset, PartitionIndex, TopicId};

use crate::{GroupStore, OffsetKey, StateStoreError, StoredSettings, gaps::RESTORE_GAP_MAX};

/// The name of the state in [`TopicRow::settings`](crate::TopicRow::settings). Clients can neither see nor set it.
pub const MIRROR_STATE: &str = "mirror.state";
/// The group in which `ottla mirror` commits the end of each copy.
const MIRROR_GROUP: &str = "ottla-mirror";
const COMMITS_PER_PAGE: usize = 1000;

/// A topic's relation to a mirror. `docs/internals/formats/state.md` describes its text.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum MirrorState {
    /// The topic has got no copied batch, or only before release 0.8.
    #[default]
    None,
    /// A mirror has written to the topic, and nobody else has since.
    Target,
    /// A target that was restored. Each of its logs has yet to skip this many offsets.
    Restored { gap: i64 },
    /// Another writer has taken the topic over. Further copied batches do not change that.
    Ended,
}

impl MirrorState {
    pub fn of_stored(settings: &StoredSettings) -> Self {
        match settings.get(MIRROR_STATE).map(String::as_str) {
            None => Self::None,
            Some("target") => Self::Target,
            Some("ended") => Self::Ended,
            // An unreadable state must not drop a gap.
            Some(text) => {
                let gap = text.strip_prefix("restored ").and_then(|gap| gap.parse::<i64>().ok());
                Self::Restored { gap: gap.filter(|gap| *gap > 0).unwrap_or(RESTORE_GAP_MAX) }
            }
        }
    }

    pub fn store_in(self, settings: &mut StoredSettings) {
        match self {
            Self::None => settings.remove(MIRROR_STATE),
            Self::Target => settings.insert(MIRROR_STATE.into(), "target".into()),
            Self::Restored { gap } => settings.insert(MIRROR_STATE.into(), format!("restored {gap}")),
            Self::Ended => settings.insert(MIRROR_STATE.into(), "ended".into()),
        };
    }

    /// Whether another writer must end this state before it appends.
    #[inline]
    pub fn is_target(self) -> bool {
        matches!(self, Self::Target | Self::Restored { .. })
    }

    /// The state after a restore whose gap has this length. `None` if the topic gets the gap at once.
    pub fn after_restore(self, gap: i64, has_only_copies: bool) -> Option<Self> {
        match self {
            Self::Restored { gap: earlier } => Some(Self::Restored { gap: earlier.saturating_add(gap) }),
            Self::Target => Some(Self::Restored { gap }),
            Self::None | Self::Ended => has_only_copies.then_some(Self::Restored { gap }),
        }
    }
}

/// How far mirrors have copied each partition. This shows the targets that lack the state: empty ones, and those of earlier releases.
#[derive(Debug)]
pub struct MirrorProgress(HashMap<OffsetKey, Offset>);

impl MirrorProgress {
    pub async fn load(store: &dyn GroupStore) -> Result<Self, StateStoreError> {
        let mut ends = HashMap::new();
        let mut from = None;
        loop {
            let page = store.read_offset_page(MIRROR_GROUP, from, COMMITS_PER_PAGE).await?;
            ends.extend(page.rows.iter().map(|row| (row.key, row.offset)));
            from = page.next;
            if from.is_none() {
                return Ok(Self(ends));
            }
        }
    }

    /// Whether a mirror has saved its progress up to the end of each partition. `ends` has `None` for an unknown end.
    pub fn covers(&self, topic: TopicId, ends: impl Iterator<Item = Option<Offset>>) -> bool {
        ends.enumerate().all(|(index, end)| {
            let copied = self.0.get(&OffsetKey { topic, partition: PartitionIndex(index as i32) });
            copied.zip(end).is_some_and(|(copied, end)| *copied >= end)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_survives_as_text_and_an_unreadable_one_keeps_a_gap() {
        let mut settings = StoredSettings::new();
        for state in
            [MirrorState::Target, MirrorState::Restored { gap: 7 }, MirrorState::Ended, MirrorState::None]
        {
            state.store_in(&mut settings);
            assert_eq!(MirrorState::of_stored(&settings), state);
        }
        assert!(settings.is_empty());
        settings.insert(MIRROR_STATE.into(), "restored x".into());
        assert_eq!(MirrorState::of_stored(&settings), MirrorState::Restored { gap: RESTORE_GAP_MAX });
    }

    #[test]
    fn a_restore_postpones_only_the_gap_of_a_target() {
        let owing = |gap| Some(MirrorState::Restored { gap });
        let states =
            [MirrorState::None, MirrorState::Target, MirrorState::Restored { gap: 2 }, MirrorState::Ended];
        assert_eq!(states.map(|it| it.after_restore(5, false)), [None, owing(5), owing(7), None]);
        assert_eq!(states.map(|it| it.after_restore(5, true)), [owing(5), owing(5), owing(7), owing(5)]);
    }

    #[test]
    fn the_progress_must_reach_the_end_of_each_partition() {
        let topic = TopicId([1; 16]);
        let commit = |index, offset| (OffsetKey { topic, partition: PartitionIndex(index) }, Offset(offset));
        let progress = MirrorProgress(HashMap::from([commit(0, 5), commit(1, 0)]));
        let covers = |ends: &[Option<i64>]| progress.covers(topic, ends.iter().map(|end| end.map(Offset)));
        assert!(covers(&[Some(5), Some(0)]));
        assert!(!covers(&[Some(5), Some(1)]));
        assert!(!covers(&[Some(5), None]));
        assert!(!covers(&[Some(5), Some(0), Some(0)]));
    }
}

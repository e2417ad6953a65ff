//! The offsets that a log skips if it may lack its last records. Otherwise new records would get offsets that consumers have passed.
//!
//! Empty batches cover a gap, as after compaction in Kafka. Its last offset is a marker, because some clients fail on a log that ends
//! with an empty batch, and librdkafka commits no offset behind one. A note lists the gaps of restores, so that counts can leave them out.

use std::{collections::BTreeMap, fmt::Write, iter, ops::Range, sync::PoisonError};

use bytes::Bytes;
pub use ottla_health::gaps::{Gaps, SKIPPED_OFFSETS};
use ottla_records::{
    BatchHeader, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs, TopicId, control::commit_batch,
};

use crate::{
    Log, NOTE_SETTING, SettingStore, SettingsOwner, StateStoreError, StoredSettings, note_owner,
    settings_from_text, settings_to_text,
};

/// The most offsets in one empty batch.
pub const EMPTY_OFFSETS_MAX: i64 = i32::MAX as i64;
/// The gap of a restore grows by this many offsets for each second of the data's age. So it also covers the records that followed an
/// earlier restore of the same backup.
const OFFSETS_PER_SECOND: i64 = 10_000;
/// Such a gap takes 15 segments. JavaScript's numbers stay exact for 300,000 of them.
pub(crate) const RESTORE_GAP_MAX: i64 = 30 * SKIPPED_OFFSETS;
const GAPS_NOTE: &str = "offset.gaps";

/// The length of the gap after a restore. `point` is the time of the data, if that is known.
pub fn restore_gap(point: Option<TimestampMs>, now: TimestampMs) -> i64 {
    let seconds = point.map_or(0, |point| now.0.saturating_sub(point.0).max(0) / 1000);
    seconds.saturating_mul(OFFSETS_PER_SECOND).saturating_add(SKIPPED_OFFSETS).min(RESTORE_GAP_MAX)
}

/// The batches for a gap at the end of a log.
pub fn gap_batches(offsets: Range<Offset>, epoch: LeaderEpoch) -> impl Iterator<Item = Bytes> {
    let last = offsets.end.plus(-1);
    let nobody = (ProducerId::NONE, ProducerEpoch::NONE);
    let marker = (!offsets.is_empty()).then(|| commit_batch(last, epoch, TimestampMs::NONE, nobody, 0));
    empty_batches(offsets.start..last, epoch).chain(marker)
}

/// The batches for offsets without records in the middle of a log.
pub fn empty_batches(offsets: Range<Offset>, epoch: LeaderEpoch) -> impl Iterator<Item = Bytes> {
    let mut next = offsets.start;
    iter::from_fn(move || {
        let count = (offsets.end.0 - next.0).min(EMPTY_OFFSETS_MAX);
        let header = (count > 0).then(|| BatchHeader::empty(next, count as i32, epoch))?;
        next = next.plus(count);
        Some(Bytes::copy_from_slice(&header.to_bytes()))
    })
}

/// The gaps that restores have left in a log. Every broker of a cluster knows them.
pub fn gaps_of(log: &dyn Log) -> Gaps {
    log.traffic().gaps.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// How many offsets a log has in this range, without its gaps.
pub fn records_in(log: &dyn Log, offsets: Range<Offset>) -> i64 {
    gaps_of(log).records(offsets.start.0..offsets.end.0)
}

pub fn set_gaps(log: &dyn Log, gaps: Gaps) {
    *log.traffic().gaps.write().unwrap_or_else(PoisonError::into_inner) = gaps;
}

/// The note with the gaps of all partitions. `docs/internals/formats/state.md` describes its text.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct StoredGaps(BTreeMap<String, BTreeMap<usize, Gaps>>);

impl StoredGaps {
    pub async fn load(store: &dyn SettingStore) -> Result<Self, StateStoreError> {
        Ok(Self::in_settings(&store.load_settings().await?))
    }

    pub fn in_settings(all: &BTreeMap<SettingsOwner, StoredSettings>) -> Self {
        let text = all.get(&note_owner(GAPS_NOTE)).and_then(|it| it.get(NOTE_SETTING));
        text.map(|text| Self::parse(text)).unwrap_or_default()
    }

    /// `seen` and the result are those of [`SettingStore::replace_settings`].
    pub async fn store(&self, store: &dyn SettingStore, seen: u64) -> Result<bool, StateStoreError> {
        let settings = StoredSettings::from([(NOTE_SETTING.into(), self.to_text())]);
        store.replace_settings(note_owner(GAPS_NOTE), settings, seen).await
    }

    pub fn get(&self, topic: TopicId, partition: usize) -> Gaps {
        self.0.get(&topic.to_string()).and_then(|it| it.get(&partition)).cloned().unwrap_or_default()
    }

    /// Lists a partition that has these `offsets`, and then skips `length` more. Takes its other gaps from `earlier`.
    pub fn add(
        &mut self,
        earlier: &Self,
        topic: TopicId,
        partition: usize,
        offsets: Range<Offset>,
        length: i64,
    ) {
        let earlier = earlier.get(topic, partition);
        // A position in a gap that ends at the log start is still valid.
        let kept = earlier.ranges().iter().filter(|gap| gap.end >= offsets.start.0).cloned();
        let gaps = kept.chain(iter::once(offsets.end.0..offsets.end.0.saturating_add(length))).collect();
        self.0.entry(topic.to_string()).or_default().insert(partition, gaps);
    }

    /// Lists further gaps of a partition.
    pub fn extend(&mut self, topic: TopicId, partition: usize, more: &Gaps) {
        let gaps = self.0.entry(topic.to_string()).or_default().entry(partition).or_default();
        *gaps = gaps.ranges().iter().chain(more.ranges()).cloned().collect();
    }

    fn parse(text: &str) -> Self {
        let gap = |text: &str| {
            let (start, length) = text.split_once('+')?;
            let start: i64 = start.parse().ok()?;
            Some(start..start.checked_add(length.parse().ok()?)?)
        };
        let partition = |text: &str| {
            let (index, gaps) = text.split_once(':')?;
            Some((index.parse().ok()?, gaps.split(',').filter_map(gap).collect()))
        };
        let topics = settings_from_text(text).into_iter();
        Self(topics.map(|(id, line)| (id, line.split(' ').filter_map(partition).collect())).collect())
    }

    fn to_text(&self) -> String {
        let line = |partitions: &BTreeMap<usize, Gaps>| {
            let mut line = String::new();
            for (index, gaps) in partitions {
                let gaps = gaps.ranges().iter().map(|it| format!("{}+{}", it.start, it.end - it.start));
                let _ = write!(line, "{index}:{} ", Vec::from_iter(gaps).join(","));
            }
            line.trim_end().into()
        };
        settings_to_text(&self.0.iter().map(|(id, partitions)| (id.clone(), line(partitions))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_gap_gets_several_empty_batches_and_a_marker() {
        let end = 10 + EMPTY_OFFSETS_MAX + 6;
        let describe = |batch: Bytes| {
            let header = BatchHeader::parse(&batch).unwrap();
            assert!(header.crc_matches(&batch) && header.leader_epoch == LeaderEpoch(3));
            (header.base_offset.0, header.next_offset().0, header.is_control())
        };
        let batches =
            |end| Vec::from_iter(gap_batches(Offset(10)..Offset(end), LeaderEpoch(3)).map(describe));
        assert_eq!(batches(end), [(10, end - 6, false), (end - 6, end - 1, false), (end - 1, end, true)]);
        assert_eq!(batches(11), [(10, 11, true)]);
        assert_eq!(batches(10), []);
    }

    #[test]
    fn older_data_gets_a_longer_gap() {
        let gap = |point: Option<i64>| restore_gap(point.map(TimestampMs), TimestampMs(60_000));
        assert_eq!([None, Some(70_000), Some(60_000)].map(gap), [SKIPPED_OFFSETS; 3]);
        assert_eq!([Some(0), Some(i64::MIN)].map(gap), [SKIPPED_OFFSETS + 600_000, RESTORE_GAP_MAX]);
    }

    #[test]
    fn the_note_keeps_the_gaps_that_a_log_still_has() {
        let topic = TopicId([0; 16]);
        let earlier = StoredGaps::parse(&format!("{topic}=0:1+4,10+10,x,9+{} 1:0+5\nlater=?\n", i64::MAX));
        let mut gaps = StoredGaps::default();
        gaps.add(&earlier, topic, 0, Offset(20)..Offset(25), 100);
        gaps.add(&earlier, topic, 1, Offset(0)..Offset(5), 100);
        assert_eq!(gaps.to_text(), "AAAAAAAAAAAAAAAAAAAAAA=0:10+10,25+100 1:0+105\n");
        assert_eq!(StoredGaps::parse(&gaps.to_text()), gaps);
    }
}

//! How far one partition is copied.

use std::{collections::BTreeMap, ops::Range, rc::Rc};

use ottla_cli_shared::{failure::Result, lookup::Partition, position::Gaps};
use ottla_client::admin::Commit;

use crate::{
    commit_text::{self, Outcome},
    mirror::Mirror,
    offset_map::OffsetMap,
    read,
    topic::Topic,
};

/// The conflict after a truncation of the source.
pub const SOURCE_HAS_LOST: &str = "the source has lost records";

/// The progress of each partition of the source.
pub type Progresses = BTreeMap<Partition, Progress>;

/// The committed offsets of a group, or the start offsets of a share group.
pub type Commits = BTreeMap<Partition, Commit>;

/// How far a partition is copied.
#[derive(Clone)]
pub struct Progress {
    pub topic: Rc<Topic>,
    pub map: OffsetMap,
    /// The offsets that the source had when this was found.
    pub source: Range<i64>,
    /// The same for the target.
    pub target: Range<i64>,
    /// The gaps that restores have left in the source.
    pub gaps: Gaps,
    /// How many offsets the source deleted before they were copied.
    pub missed: i64,
    /// Whether a mirror has committed for this partition before.
    pub is_resumed: bool,
    /// The end of the target according to the commit, or 0. A mirror has copied or compared the offsets before it.
    pub saved_end: i64,
    /// Why the target is no copy of the source. The mirror does not write to such a partition.
    pub conflict: Option<String>,
    /// Whether the conflict is a record of another producer. The user can accept that, so the commit keeps the progress.
    pub has_stranger: bool,
}

impl Progress {
    /// The next offset to copy.
    pub fn position(&self) -> i64 {
        self.map.end().source
    }

    /// The number of offsets to copy if the source ends at `end`. It is 0 only if nothing is left to write.
    pub fn lag(&self, end: i64) -> i64 {
        if self.position() >= end {
            0
        } else {
            self.gaps.records(self.position().max(self.source.start)..end).max(1)
        }
    }

    /// Stops at a record that the mirror has not written, in a target that assigns its own offsets.
    pub fn meet_stranger(&mut self, conflict: String) {
        self.conflict = Some(conflict);
        self.has_stranger = true;
    }

    /// The conflict as a message.
    pub fn explain_conflict(&self, partition: &Partition) -> Option<String> {
        let flags = if self.has_stranger { "--accept-other-producers, --exclude" } else { "--exclude" };
        Some(format!(
            "{} is not copied, because {}. If topic {} is in use in the target, use {flags} or --rename. Otherwise delete it there",
            read::name(partition),
            self.conflict.as_ref()?,
            self.topic.target.name
        ))
    }

    /// Whether the copy lacks records for good, and the user has not accepted that.
    pub fn has_loss(&self, mirror: &Mirror) -> bool {
        self.missed > 0 && !mirror.consent.accept_loss
    }

    /// Warns if the copy lacks records for good.
    pub fn warn_of_missed(&self, mirror: &Mirror, partition: &Partition) {
        if self.missed > 0 {
            mirror.notes.warn(format!(
                "{}: the source deleted {} offsets before they were copied",
                read::name(partition),
                self.missed
            ));
        }
    }

    /// Takes the present gaps of the source. Warns if the copy may have records that a restore of the source has lost.
    pub fn follow_gaps(&mut self, mirror: &Mirror, gaps: Gaps) {
        let is_new = |gap: &&Range<i64>| !self.gaps.ranges().contains(gap);
        if gaps.ranges().iter().filter(is_new).any(|gap| gap.start < self.position()) {
            self.warn_of_restore(mirror);
        }
        self.gaps = gaps;
    }

    pub fn warn_of_restore(&self, mirror: &Mirror) {
        mirror.notes.warn(format!(
            "topic {} was restored in the source, so the target may have records that the source has lost",
            self.topic.source.name
        ));
    }

    /// The commit that stores it.
    pub fn to_commit(&self) -> Commit {
        let id = source_id(&self.topic);
        let metadata = match &self.conflict {
            Some(conflict) if !self.has_stranger => commit_text::write(&id, &Outcome::Conflict(conflict)),
            _ => commit_text::write(&id, &Outcome::Copied { missed: self.missed, map: self.map.clone() }),
        };
        Commit { offset: self.map.end().target, metadata }
    }

    /// Takes the progress from a commit. The error is a conflict.
    pub(crate) fn restore<'a>(
        &mut self,
        commit: Option<&'a Commit>,
        keeps_offsets: bool,
    ) -> Result<(), &'a str> {
        // An upgrade to Kafka 2.8 gives a topic its id.
        let is_other = |id| id != "0" && id != source_id(&self.topic);
        match commit.map(|it| commit_text::parse(&it.metadata)) {
            None if keeps_offsets || self.target.is_empty() => {}
            None => return Err("the target has records, but no progress of a mirror"),
            Some(Some((id, _))) if is_other(id) && self.target.end == 0 => {}
            Some(Some((id, _))) if is_other(id) => return Err("the target has the copy of another topic"),
            Some(Some((_, Some(Outcome::Conflict(conflict))))) => return Err(conflict),
            Some(Some((_, Some(Outcome::Copied { missed, map })))) => {
                self.missed = missed;
                self.map = map;
                self.is_resumed = true;
                self.saved_end = self.map.end().target;
            }
            Some(_) => return Err("this version cannot read the mirror's commit in the target"),
        }
        // The records of further partitions would never be compared.
        if !self.is_resumed && self.topic.target.partitions > self.topic.source.partitions {
            return Err("the topic has more partitions in the target");
        }
        if keeps_offsets {
            self.map = OffsetMap::identity(self.target.end);
        }
        match self.map.end() {
            end if end.source > self.source.end => Err("the target has records that the source lacks"),
            end if end.target > self.target.end => Err("the target has lost records"),
            _ => Ok(()),
        }
    }
}

fn source_id(topic: &Topic) -> String {
    format!("{:x}", u128::from_be_bytes(topic.source.id.unwrap_or_default()))
}

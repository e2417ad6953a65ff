//! The input and the output of one pass over all groups.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use ottla_records::{LogId, Offset, TopicId};

use super::cases::Cases;
use crate::consumers::{
    fetch_positions::Skip,
    history::{PairKey, Tracked},
};

/// The facts that a review reads before the first group. They stay the same until its end.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) now: i64,
    /// For each log that has lost records: the start up to which the losses are counted, and the present one.
    pub(super) deleted: HashMap<LogId, (Offset, Offset)>,
    /// The clients of deleted topics that have left out the first records of a new one.
    pub(super) late_starts: HashMap<LogId, Vec<Skip>>,
    /// The topics from which the disk limit will soon take records.
    pub(super) crowding: HashSet<TopicId>,
    /// The queues from which the broker holds jobs back, because too many have failed.
    pub(super) stalled: BTreeMap<Arc<str>, usize>,
    /// Whether no broker has ever counted a loss, as after an upgrade.
    pub(super) is_first_count: bool,
}

/// The results that a review collects, and the work that it has done for them.
#[derive(Default)]
pub(super) struct Results {
    /// The lowest position of any group in each log. Only the disk limit needs it.
    pub(super) read_ends: Option<HashMap<LogId, Offset>>,
    /// The logs in which a group stands before the start.
    pub(super) overtaken: HashSet<LogId>,
    /// The logs in which a group has no valid commit.
    pub(super) exposed: HashSet<LogId>,
    pub(super) logs_of_members: HashSet<LogId>,
    /// The logs that another broker has led at the start or the end of the review.
    pub(super) foreign: HashSet<LogId>,
    pub(super) seen: HashSet<PairKey>,
    pub(super) faults: HashMap<PairKey, Tracked>,
    pub(super) cases: Cases,
    pub(super) has_backlog: bool,
    pub(super) reads: usize,
    pub(super) cost: Duration,
}

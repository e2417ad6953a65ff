//! The limit for the memory of topics and partitions, which comes in addition to the budget.
//!
//! Only growth is refused. So a broker opens more topics than its limit allows, and clients can then delete some.
//! The segments of tiered topics count only for the warning, because the broker could limit them only by losing or refusing records.

use std::sync::atomic::Ordering::Relaxed;

use ottla_budget::RAISE_BUDGET;
use ottla_health::catalogue::TOO_MANY_PARTITIONS;
use ottla_storage::conditions::Case;

use super::{Catalog, CreateError};
use crate::{MQTT_REFUSED_TOPIC, is_internal, settings::TopicSettings, topic_bytes};

/// A topic can always get settings of this size, so that an operator can change its retention.
const FEW_SETTINGS_BYTES: usize = 2 << 10;

impl Catalog {
    pub(crate) fn limit_memory(&self, bytes: usize) {
        let _ = self.host_limit.set(bytes);
        self.report_topic_memory();
    }

    /// Checks that the topics may grow by `more` bytes. The error is a message.
    pub(super) fn check_topic_memory(&self, more: usize) -> Result<(), String> {
        self.check_with_excess(more, 0)
    }

    /// The same for a new topic. The broker's own topics always fit, because a start can need them.
    pub(super) fn check_new_topic_memory(&self, name: &str, more: usize) -> Result<(), CreateError> {
        if is_internal(name) || name == MQTT_REFUSED_TOPIC {
            return Ok(());
        }
        self.check_topic_memory(more).map_err(CreateError::Partitions)
    }

    /// The same for declared topics. A refusal ends the start, so they may also take the memory of the budget.
    pub(super) fn check_declared_memory(&self, more: usize) -> Result<(), CreateError> {
        self.check_with_excess(more, self.env.settings().memory_budget as usize)
            .map_err(CreateError::Partitions)
    }

    /// The same for a topic whose settings change.
    pub(super) fn check_topic_growth(&self, old: &TopicSettings, new: &TopicSettings) -> Result<(), String> {
        self.check_throttled_growth(0, new.throttled_bytes().saturating_sub(old.throttled_bytes()))?;
        let (old, new) = (old.held_bytes(), new.held_bytes());
        if new > old.max(FEW_SETTINGS_BYTES) { self.check_topic_memory(new - old) } else { Ok(()) }
    }

    /// The same for `more` bytes of throttled replicas, after `pending` bytes that are not published yet.
    pub(super) fn check_throttled_growth(&self, pending: usize, more: usize) -> Result<(), String> {
        let before = self.topics().throttled_bytes() + pending;
        self.env.check_growth("lists of throttled replicas", before, before + more)
    }

    /// No disk limits the number of tiered segments.
    pub(crate) fn measure_tiered_memory(&self) {
        let topics = self.topics();
        let tiered = topics.all().filter(|topic| topic.settings.tiering.is_some());
        self.report_tiered_memory(
            tiered.flat_map(|topic| &topic.partitions).map(|log| log.memory().state).sum(),
        );
    }

    pub(crate) fn report_tiered_memory(&self, bytes: usize) {
        self.tiered_bytes.store(bytes, Relaxed);
        self.report_topic_memory();
    }

    pub(super) fn report_topic_memory(&self) {
        let topics = self.topics();
        let (most, remedy) = self.topic_memory_limit();
        let tiered = self.tiered_bytes.load(Relaxed);
        let case = (topics.held_bytes() + tiered > most / 10 * 9).then(|| {
            let segments = match tiered >> 20 {
                0 => String::new(),
                mib => format!(", the segments of tiered topics need {mib} MiB until their retention deletes them"),
            };
            Case::of_broker(&format_args!(
                "{} partitions may need {} MiB{segments}, and the limit is {} MiB; for a higher one, {remedy}",
                topics.partitions(),
                topics.held_bytes() >> 20,
                most >> 20
            ))
        });
        self.env.conditions.set(&TOO_MANY_PARTITIONS, Vec::from_iter(case));
    }

    fn check_with_excess(&self, more: usize, excess: usize) -> Result<(), String> {
        let needed = self.topics().held_bytes() + more;
        let (most, remedy) = self.topic_memory_limit();
        if needed <= most.saturating_add(excess) {
            return Ok(());
        }
        Err(format!(
            "all topics and partitions would need {} MiB of memory, but the limit is {} MiB: delete topics, or {remedy}",
            needed.div_ceil(1 << 20),
            most >> 20
        ))
    }

    /// The limit in bytes, and how to raise it.
    fn topic_memory_limit(&self) -> (usize, &'static str) {
        let share = self.env.settings().memory.topics;
        match self.host_limit.get() {
            Some(&limit) if limit < share => {
                (limit, "let the broker's process have more memory beside memory.budget")
            }
            _ => (share, RAISE_BUDGET),
        }
    }
}

/// The estimate for a new topic with its settings, and with its view if it has one.
pub(super) fn new_topic_bytes(name: &str, partitions: u32, settings: &TopicSettings) -> usize {
    let view = settings.view_name().map_or(0, |view| topic_bytes(view, 1) + settings.held_bytes());
    topic_bytes(name, partitions as usize) + settings.held_bytes() + view
}

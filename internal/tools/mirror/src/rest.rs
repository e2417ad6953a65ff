//! The *rest* of an idle mirror: it skips rounds while they find no change, and watches only what could lose records.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use ottla_cli_shared::failure::Result;

use crate::{
    copier::Copied,
    mirror::{Mirror, OBJECTS_PER_REQUEST},
    read::{self, Edge},
    settings,
    topic::{Topic, Topics},
    topics,
};

/// The least time between two rounds.
pub const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Each round without a change makes the rest this many times as long.
const GROWTH: u32 = 3;
/// Each topic, partition and group adds this time to the longest rest.
const REST_PER_OBJECT: Duration = Duration::from_millis(5);
const REST_MAX: Duration = Duration::from_secs(15);
/// With a shorter retention, the source could delete records of a new partition soon after a rest.
const SAFE_RETENTION_MS: i64 = 10 * REST_MAX.as_millis() as i64;

/// The longest rest for this many topics, partitions and groups.
pub fn longest(objects: usize) -> Duration {
    (REST_PER_OBJECT * u32::try_from(objects).unwrap_or(u32::MAX)).min(REST_MAX)
}

/// Chooses the time between two rounds.
#[derive(Default)]
pub struct Rest {
    /// The hash of what the last round has copied, if it has left nothing to do.
    state: Option<u64>,
    length: Duration,
}

impl Rest {
    /// The time until the next round, which is at least `pause`. `state` is `None` if the round has left work.
    pub fn after(&mut self, state: Option<impl Hash>, objects: usize, pause: Duration) -> Duration {
        let state = state.map(|state| {
            let mut hasher = DefaultHasher::new();
            state.hash(&mut hasher);
            hasher.finish()
        });
        let is_idle = state.is_some() && state == self.state;
        self.state = state;
        self.length = if is_idle { (self.length * GROWTH).min(longest(objects)).max(pause) } else { pause };
        self.length
    }
}

/// The signs that end a rest early.
pub struct Watch<'a> {
    mirror: &'a Mirror,
    copied: &'a Copied,
    /// The copied bytes and the running partitions at the beginning of the rest.
    activity: (u64, usize),
    first: Option<&'a Topic>,
    /// The topics whose copies must not keep old settings: they have records, or a switch replaces their interim settings.
    sensitive: Vec<&'a Topic>,
    /// The topics in which the source soon deletes the records of a new partition.
    short_lived: Vec<&'a Topic>,
}

impl<'a> Watch<'a> {
    pub fn new(mirror: &'a Mirror, copied: &'a Copied, topics: &'a Topics) -> Self {
        let progresses = copied.progresses.borrow();
        let has_records = |topic: &Topic| {
            topic.partitions().any(|it| progresses.get(&it).is_none_or(|it| it.map.end().target > 0))
        };
        let is_short_lived = |topic: &Topic| {
            let limit = |name| topic.settings.value(name)?.parse::<i64>().ok().filter(|it| *it >= 0);
            limit("retention.bytes").is_some()
                || limit("retention.ms").is_some_and(|it| it < SAFE_RETENTION_MS)
        };
        let all = || topics.values().map(|it| &**it);
        Self {
            mirror,
            copied,
            activity: activity(copied),
            first: all().next(),
            sensitive: all().filter(|it| !mirror.keeps_offsets || has_records(it)).collect(),
            short_lived: all().filter(|it| is_short_lived(it)).collect(),
        }
    }

    /// Whether the rest can go on. A failure ends it, and the next round reports the cause.
    pub async fn is_calm(&self) -> bool {
        activity(self.copied) == self.activity
            && !self.mirror.notes.has_problems()
            && self.clusters_are_calm().await.unwrap_or(false)
    }

    async fn clusters_are_calm(&self) -> Result<bool> {
        let Mirror { source, target, .. } = self.mirror;
        // An outage gives an idle copier no error.
        if let Some(topic) = self.first {
            for (kafka, side) in [(source, &topic.source), (target, &topic.target)] {
                read::offsets(kafka, &[(side.name.clone(), 0)], Edge::End).await?.pop().transpose()?;
            }
        }
        for topics in self.sensitive.chunks(OBJECTS_PER_REQUEST) {
            if !settings::have_same_essentials(self.mirror, topics).await? {
                return Ok(false);
            }
        }
        for known in self.short_lived.chunks(OBJECTS_PER_REQUEST) {
            let names = Vec::from_iter(known.iter().map(|it| &*it.source.name));
            for (topic, described) in known.iter().zip(source.admin().describe_topics(names).await?) {
                if topics::side(described)? != topic.source {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

fn activity(copied: &Copied) -> (u64, usize) {
    (copied.bytes.get(), copied.running.borrow().len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_source_without_changes_gets_fewer_rounds() {
        let seconds = |objects, pause, states: &[Option<u8>]| {
            let mut rest = Rest::default();
            let pause = Duration::from_secs(pause);
            Vec::from_iter(states.iter().map(|state| rest.after(*state, objects, pause).as_secs()))
        };
        assert_eq!(seconds(200, 1, &[Some(0); 3]), [1, 1, 1]);
        assert_eq!(seconds(1000, 1, &[Some(0); 4]), [1, 3, 5, 5]);
        assert_eq!(seconds(9000, 1, &[Some(0); 5]), [1, 3, 9, 15, 15]);
        assert_eq!(seconds(9000, 20, &[Some(0); 2]), [20, 20]);
        assert_eq!(seconds(9000, 1, &[Some(0), Some(0), Some(1), Some(1), None, None]), [1, 3, 1, 3, 1, 1]);
    }
}

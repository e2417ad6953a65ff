//! The sources and targets of routes that are not simply the name of a group or a topic. `docs/internals/formats/state.md` describes them.
//!
//! Only routes of scheduled records have such sources, and no topic's name has `#`, `>` or `(`. So no user can forge one.

use std::sync::Arc;

use ottla_records::{BatchHeader, LogId, Offset, TopicId};
use ottla_storage::{Destination, Random, Route, RouteRow};

use crate::Topic;

/// The beginning of the source of jobs that are sent again.
const RETRY: &str = "(retry ";
/// The beginning of the target of letters for a default dead-letter topic.
const LETTERS: &str = "(letters of ";

/// The topic of the jobs whose letters go to their group's default topic. Their route has it in place of a target.
#[derive(Debug, PartialEq)]
pub(crate) struct JobTopic {
    pub(crate) name: String,
    /// Set if the topic's readers need `Read` on other topics too.
    pub(crate) id: Option<TopicId>,
}

impl JobTopic {
    pub(crate) fn of(route: &Route) -> Option<Self> {
        let Destination::DeadLetters { topic, .. } = &route.destination else { return None };
        let text = topic.strip_prefix(LETTERS)?.strip_suffix(')')?;
        Some(match text.split_once(' ') {
            Some((name, id)) => Self { name: name.into(), id: Some(id.parse().ok()?) },
            None => Self { name: text.into(), id: None },
        })
    }

    /// The target of the letters for the jobs of this topic.
    pub(crate) fn target(topic: &Topic) -> Arc<str> {
        match topic.given.origins().next() {
            Some(_) => format!("{LETTERS}{} {})", topic.name, topic.id).into(),
            None => format!("{LETTERS}{})", topic.name).into(),
        }
    }
}

/// Describes a batch that has left its route, and may be in its target already. It has a route of its own.
#[derive(Debug, PartialEq)]
pub(crate) struct Outgoing {
    /// The route from which its records come.
    pub(crate) origin: Route,
    pub(crate) topic: TopicId,
    pub(crate) partition: i32,
    /// The end of that partition before the first attempt to append the batch.
    pub(crate) log_end: Offset,
    pub(crate) records: u64,
}

impl Outgoing {
    pub(crate) fn of(route: &Route) -> Option<Self> {
        let Destination::Scheduled { topic, partition } = &route.destination else { return None };
        let mut fields = route.source.strip_prefix('>')?.splitn(7, ' ').skip(1);
        Some(Self {
            topic: fields.next()?.parse().ok()?,
            partition: *partition,
            log_end: Offset(fields.next()?.parse().ok()?),
            records: fields.next()?.parse::<u32>().ok()?.into(),
            origin: Route::from_row(RouteRow {
                topic: topic.clone(),
                partition: fields.next()?.parse().ok()?,
                has_dead_letters: fields.next()?.parse().ok()?,
                source: fields.next()?.into(),
            }),
        })
    }

    /// The batch's producer and sequence make the route unique.
    pub(crate) fn route(&self, batch: &BatchHeader) -> Route {
        let RouteRow { topic, partition, has_dead_letters, source } = self.origin.to_row();
        let source = format!(
            ">{}.{} {} {} {} {partition} {has_dead_letters} {source}",
            batch.producer_id.0, batch.base_sequence.0, self.topic, self.log_end.0, self.records
        );
        Route {
            source: source.into(),
            destination: Destination::Scheduled { topic, partition: self.partition },
        }
    }
}

/// Whether it is too late to cancel or move the records of a route.
pub(crate) fn is_outgoing(route: &Route) -> bool {
    Outgoing::of(route).is_some()
}

/// The source of the jobs that are sent again for the letters in this log. It has no owner, because the request checks its user.
pub(crate) fn retry_of(letters: LogId) -> Arc<str> {
    format!("{RETRY}{})", letters.0).into()
}

pub(crate) fn is_retry(route: &Route) -> bool {
    !route.has_dead_letters() && route.source.starts_with(RETRY)
}

/// A unique source for scheduled records that no longer follow their topic. They keep their owner.
pub(crate) fn detached(route: &Route, random: &dyn Random) -> Arc<str> {
    format!("#{:x}#{}", random.next_u64(), source_name(route)).into()
}

/// The group or the topic from which the records of an ordinary or [`detached`] route come.
pub(crate) fn source_name(route: &Route) -> &str {
    route.source.rsplit_once('#').filter(|_| !route.has_dead_letters()).map_or(&*route.source, |it| it.1)
}

#[cfg(test)]
mod tests {
    use ottla_records::LeaderEpoch;
    use ottla_storage::SeededRandom;

    use super::*;

    fn letters(group: &str) -> Route {
        Route {
            source: group.into(),
            destination: Destination::DeadLetters { topic: "t".into(), partition: 5 },
        }
    }

    #[test]
    fn an_outgoing_route_keeps_its_stored_form_and_no_group_can_imitate_it() {
        let origin = letters("a #b");
        let outgoing =
            Outgoing { origin, topic: TopicId::ZERO, partition: 1, log_end: Offset(9), records: 3 };
        let route = outgoing.route(&BatchHeader::empty(Offset(0), 3, LeaderEpoch::NONE));
        assert_eq!(&*route.source, ">-1.-1 AAAAAAAAAAAAAAAAAAAAAA 9 3 5 true a #b");
        assert_eq!(Outgoing::of(&route), Some(outgoing));
        assert!(!is_outgoing(&letters(&route.source)));
    }

    #[test]
    fn a_detached_route_keeps_the_name_of_its_source() {
        let mut route = Route { source: "later".into(), destination: Destination::Cancelled };
        route.source = detached(&route, &SeededRandom::new(1));
        assert_eq!((source_name(&route), source_name(&letters("#1#g"))), ("later", "#1#g"));
    }
}

//! The traffic of topics and connections: their rates, and the series of the topics.
//!
//! A series gets only the growth of its topic's counters. So no series goes down when a topic is deleted or leaves `other`.

use std::{cell::RefCell, collections::HashMap, mem, sync::Arc};

use ottla_engine::{Topic, diagnostics::metrics::Connection};
use ottla_records::TopicId;

/// How many topics have series of their own.
const SERIES_MAX: usize = 200;
/// The label of everything without a series of its own.
pub(crate) const OTHER: &str = "other";
/// A rate is the average over this many samples.
const WINDOW: usize = 5;

/// Bytes in, bytes out, and records in.
pub(crate) type Traffic = [u64; 3];

/// The counters of a topic.
pub(crate) fn traffic(topic: &Topic) -> Traffic {
    topic.partitions.iter().map(|log| log.traffic()).fold([0; 3], |sum, log| {
        [sum[0] + log.bytes_in.get(), sum[1] + log.bytes_out.get(), sum[2] + log.records_in.get()]
    })
}

/// The traffic of topics and connections.
#[derive(Default)]
pub struct Rates(RefCell<Tables>);

#[derive(Default)]
struct Tables {
    topics: HashMap<TopicId, TopicEntry>,
    connections: HashMap<u64, Window>,
    other: Traffic,
    total: Traffic,
    /// The seconds between the samples of the windows.
    steps: [f64; WINDOW],
}

#[derive(Default)]
struct TopicEntry {
    seen: Traffic,
    window: Window,
    series: Option<(Arc<str>, Traffic)>,
    exists: bool,
}

/// The latest samples of the bytes in and out, oldest first.
#[derive(Default)]
struct Window([[u64; 2]; WINDOW + 1]);

impl Window {
    /// Returns whether a rate is above zero.
    fn push(&mut self, sample: [u64; 2]) -> bool {
        self.0.copy_within(1.., 0);
        self.0[WINDOW] = sample;
        self.0[0] != sample
    }
}

impl Tables {
    fn rates(&self, window: Option<&Window>) -> (f64, f64) {
        let seconds = self.steps.iter().sum::<f64>().max(1.0);
        let rate = |at: usize| window.map_or(0, |it| it.0[WINDOW][at] - it.0[0][at]) as f64 / seconds;
        (rate(0), rate(1))
    }
}

impl Rates {
    /// The bytes in and out per second.
    pub fn of_topic(&self, id: TopicId) -> (f64, f64) {
        let tables = self.0.borrow();
        tables.rates(tables.topics.get(&id).map(|topic| &topic.window))
    }

    /// The same for a connection.
    pub fn of_connection(&self, id: u64) -> (f64, f64) {
        let tables = self.0.borrow();
        tables.rates(tables.connections.get(&id))
    }

    /// The traffic of all topics, including the deleted ones.
    pub(crate) fn total(&self) -> Traffic {
        self.0.borrow().total
    }

    /// The series by topic name.
    pub(crate) fn series(&self) -> Vec<(Arc<str>, Traffic)> {
        let tables = self.0.borrow();
        tables
            .topics
            .values()
            .filter_map(|topic| topic.series.clone())
            .chain([(OTHER.into(), tables.other)])
            .collect()
    }

    /// Takes the counters of all topics. If there are too many, those without traffic get no series.
    pub(crate) fn count(&self, counted: &[(TopicId, &Arc<str>, Traffic)]) {
        let Tables { topics, other, total, .. } = &mut *self.0.borrow_mut();
        let wanted =
            || counted.iter().filter(|(.., traffic)| counted.len() <= SERIES_MAX || *traffic != [0; 3]);
        wanted().for_each(|(id, ..)| topics.entry(*id).or_default().exists = true);
        topics.retain(|_, topic| mem::take(&mut topic.exists));
        let mut free = SERIES_MAX - topics.values().filter(|topic| topic.series.is_some()).count();
        for &(id, name, traffic) in wanted() {
            let topic = topics.entry(id).or_default();
            if topic.series.is_none() && free > 0 && &**name != OTHER {
                topic.series = Some((name.clone(), [0; 3]));
                free -= 1;
            }
            let series = topic.series.as_mut().map_or(&mut *other, |(_, series)| series);
            for (at, before) in mem::replace(&mut topic.seen, traffic).into_iter().enumerate() {
                series[at] += traffic[at] - before;
                total[at] += traffic[at] - before;
            }
        }
    }

    /// Takes a sample, this long after the previous one. Returns whether any rate is above zero.
    pub(crate) fn advance(&self, seconds: f64, open: &[Arc<Connection>]) -> bool {
        let Tables { topics, connections, steps, .. } = &mut *self.0.borrow_mut();
        steps.copy_within(1.., 0);
        steps[WINDOW - 1] = seconds;
        let mut is_busy = false;
        for topic in topics.values_mut() {
            is_busy |= topic.window.push([topic.seen[0], topic.seen[1]]);
        }
        for Connection { id, usage, .. } in open.iter().map(Arc::as_ref) {
            is_busy |=
                connections.entry(*id).or_default().push([usage.bytes_in.get(), usage.bytes_out.get()]);
        }
        if connections.len() > 2 * open.len() {
            *connections = open.iter().filter_map(|it| connections.remove_entry(&it.id)).collect();
        }
        is_busy
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Reports that each of these topics has had so many bytes, and returns the series.
    fn count(rates: &Rates, topics: Range<u8>, bytes: u64) -> HashMap<Arc<str>, u64> {
        let names = Vec::from_iter(topics.map(|it| (TopicId([it; 16]), Arc::from(it.to_string()))));
        rates.count(&Vec::from_iter(names.iter().map(|(id, name)| (*id, name, [bytes, 0, 0]))));
        rates.series().into_iter().map(|(name, traffic)| (name, traffic[0])).collect()
    }

    #[test]
    fn a_deleted_topic_frees_its_series_and_none_goes_down() {
        let rates = Rates::default();
        let series = count(&rates, 0..203, 10);
        assert_eq!((series.len(), series["0"], series[OTHER]), (201, 10, 30));
        let series = count(&rates, 1..202, 11);
        assert_eq!((series.get("0"), series["1"], series["200"], series[OTHER]), (None, 11, 1, 31));
    }

    #[test]
    fn a_rate_returns_to_zero() {
        let rates = Rates::default();
        count(&rates, 0..1, 60);
        let seen = [(); 6].map(|()| (rates.advance(1.0, &[]), rates.of_topic(TopicId([0; 16])).0));
        assert_eq!((seen[0], seen[4], seen[5]), ((true, 60.0), (true, 12.0), (false, 0.0)));
    }
}

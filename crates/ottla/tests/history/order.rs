//! The rules for the ordered topic and its view. Like the others, they are a pure function of a history.

use std::{collections::BTreeMap, ops::Range};

use super::{
    check::{Anomalies, Rule},
    events::{Batch, Event, Isolation, ORDERED, Partition, RecordId, VIEW},
};

/// The numbered events of a history in which producers write to the view, without learning their offsets. The rules for every
/// log then show that a location in the view never changes, and that its transactions are whole.
pub fn as_one_log(events: &[Event]) -> Vec<(usize, Event)> {
    let translate = |event: &Event| match event {
        Event::Sending(batch) if batch.partition.0 == ORDERED => {
            Some(Event::Sending(Batch { partition: VIEW, ..batch.clone() }))
        }
        Event::Polled(poll) if poll.partition == VIEW => Some(event.clone()),
        Event::Committing(_)
        | Event::Committed(_)
        | Event::Aborted(_)
        | Event::Crashed { .. }
        | Event::BackingUp
        | Event::Restored
        | Event::FinalRead => Some(event.clone()),
        _ => None,
    };
    events.iter().enumerate().filter_map(|(at, event)| Some((at, translate(event)?))).collect()
}

/// The writes, deletions and final reads of the ordered topic and its view.
#[derive(Default)]
struct Facts {
    /// For each record, its partition and the first event that sends it.
    sent: BTreeMap<RecordId, (Partition, usize)>,
    /// For each record, the first event that acknowledges it, and its offset.
    written: BTreeMap<RecordId, (usize, i64)>,
    /// The highest offset of a DeleteRecords request.
    deleted: BTreeMap<Partition, i64>,
    /// The ends of the view since records were last lost, each with the moment of its request.
    ends: Vec<(usize, i64)>,
    /// The offsets of the final read.
    in_partitions: BTreeMap<(Isolation, RecordId), i64>,
    in_view: BTreeMap<(Isolation, RecordId), i64>,
}

/// Compares the final read of the view with that of the partitions, and with the moments of requests and answers.
pub fn check(events: &[Event]) -> Anomalies {
    let facts = Facts::of(events);
    let mut anomalies = Anomalies::new();
    let mut report = |rule, what| anomalies.entry(rule).or_default().push(what);
    facts.check_view_batches(&mut report);
    let all = facts.in_view.iter().filter(|((isolation, record), _)| {
        *isolation == Isolation::Uncommitted && facts.sent.contains_key(record)
    });
    let view = BTreeMap::from_iter(all.map(|((_, record), location)| (*location, *record)));
    facts.check_order(&view, &mut report);
    facts.check_ends(&view, &mut report);
    anomalies
}

impl Facts {
    fn of(events: &[Event]) -> Self {
        let mut facts = Self::default();
        let final_read = events.iter().rposition(|event| matches!(event, Event::FinalRead)).unwrap();
        // A restore or a crash may have undone the writes that the events in `undone` acknowledge.
        let mut backup_at = 0;
        let mut undone = Vec::<Range<usize>>::new();
        for (at, event) in events.iter().enumerate() {
            match event {
                Event::Sending(batch) if batch.partition.0 == ORDERED => {
                    for record in &batch.records {
                        facts.sent.entry(*record).or_insert((batch.partition, at));
                        // A producer that repeats such a write can get a new place for it.
                        if let Some((written_at, _)) = facts.written.get(record)
                            && undone.iter().any(|range| range.contains(written_at))
                        {
                            facts.written.remove(record);
                        }
                    }
                }
                Event::Written { batch, offset } => {
                    for (record, offset) in batch.records.iter().zip(*offset..) {
                        facts.written.entry(*record).or_insert((at, offset));
                    }
                }
                Event::Deleting { partition, before } => {
                    let deleted = facts.deleted.entry(*partition).or_default();
                    *deleted = (*deleted).max(*before);
                }
                Event::ViewEnds { at, asked_at } => facts.ends.push((*asked_at, *at)),
                Event::BackingUp => backup_at = at,
                Event::Crashed { may_lose: true } | Event::Restored => {
                    undone.push(if matches!(event, Event::Restored) { backup_at..at } else { 0..at });
                    facts.ends.clear();
                }
                Event::Polled(poll) if at > final_read && [VIEW.0, ORDERED].contains(&poll.partition.0) => {
                    let read =
                        if poll.partition == VIEW { &mut facts.in_view } else { &mut facts.in_partitions };
                    read.extend(
                        poll.records.iter().map(|(offset, record)| ((poll.isolation, *record), *offset)),
                    );
                }
                _ => {}
            }
        }
        facts
    }

    /// A record is in both its partition and the view, or in neither. DeleteRecords spares the view.
    fn check_view_batches(&self, report: &mut impl FnMut(Rule, String)) {
        for key in self.in_partitions.keys().filter(|key| !self.in_view.contains_key(key)) {
            report(Rule::MissingViewBatch, format!("only its partition has {key:?}"));
        }
        for key @ (_, record) in self.in_view.keys().filter(|key| !self.in_partitions.contains_key(key)) {
            let before = self.sent.get(record).and_then(|(partition, _)| self.deleted.get(partition));
            // The erasure of deleted records also removes the aborted ones of their segment.
            let is_committed = self.in_view.contains_key(&(Isolation::Committed, *record));
            if before.is_none_or(|before| {
                is_committed && self.written.get(record).is_some_and(|(_, offset)| offset >= before)
            }) {
                report(Rule::MissingViewBatch, format!("only the view has {key:?}"));
            }
        }
    }

    /// The view keeps the order of each partition, and a record follows all that were acknowledged before it was sent.
    fn check_order(&self, view: &BTreeMap<i64, RecordId>, report: &mut impl FnMut(Rule, String)) {
        let mut last_offsets = BTreeMap::new();
        let mut last_sent = None;
        for (location, record) in view {
            let (partition, sent_at) = self.sent[record];
            if let Some(offset) = self.in_partitions.get(&(Isolation::Uncommitted, *record))
                && let Some(earlier) =
                    last_offsets.insert(partition, offset).filter(|earlier| *earlier > offset)
            {
                report(
                    Rule::ReorderedPartition,
                    format!("at {location}, offset {offset} of {partition:?} follows {earlier}"),
                );
            }
            if let Some((later_at, later)) = last_sent
                && self.written.get(record).is_some_and(|(written_at, _)| *written_at < later_at)
            {
                report(
                    Rule::OvertakenWrite,
                    format!("{record:?} at {location} was acknowledged before {later:?} was sent"),
                );
            }
            last_sent = last_sent.max(Some((sent_at, record)));
        }
    }

    /// An acknowledged record is already in the view.
    fn check_ends(&self, view: &BTreeMap<i64, RecordId>, report: &mut impl FnMut(Rule, String)) {
        for (asked_at, end) in &self.ends {
            let is_due =
                |record| self.written.get(record).is_some_and(|(written_at, _)| written_at < asked_at);
            if let Some((location, record)) = view.range(end..).find(|(_, record)| is_due(*record)) {
                report(
                    Rule::LateViewBatch,
                    format!("the view ended at {end} after {record:?} at {location} was acknowledged"),
                );
            }
        }
    }
}

//! The events that the clients of a queue record, and the rules that these must follow.

use std::collections::{BTreeMap, BTreeSet};

/// A record in a partition of the queue. The producer sends each id once.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Job {
    pub id: u64,
    pub partition: i32,
    pub offset: i64,
}

/// The acknowledgements of the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Answer {
    Accept = 1,
    Release = 2,
    Reject = 3,
}

#[derive(Clone, Debug)]
pub enum Event {
    /// The broker has acknowledged the record with this id.
    Written(u64),
    /// A member got a record from a fetch that it sent when the history had `asked_at` events.
    Delivered {
        job: Job,
        asked_at: usize,
    },
    /// A member is about to send an answer.
    Answering(Job, Answer),
    Confirmed(Job, Answer),
    /// The topic of dead letters has the record with this id.
    Dead(u64),
}

#[derive(Debug, Eq, PartialEq)]
pub enum Anomaly {
    /// A member got the record after an accept or a reject was confirmed.
    Returned(Job),
    /// No member has accepted the record, and it is no dead letter.
    Vanished(u64),
    /// A reject was confirmed, and there is no dead letter.
    LostLetter(u64),
    /// The queue has this id at two offsets.
    RepeatedJob(u64),
    RepeatedLetter(u64),
}

pub fn check(events: &[Event]) -> Vec<Anomaly> {
    let mut finished_at = BTreeMap::new();
    let mut anomalies = Vec::new();
    let mut unsettled = BTreeSet::new();
    let mut rejected = BTreeSet::new();
    for (at, event) in events.iter().enumerate() {
        match *event {
            Event::Written(id) => _ = unsettled.insert(id),
            Event::Confirmed(job, answer) if answer != Answer::Release => {
                finished_at.entry(job).or_insert(at);
                rejected.extend((answer == Answer::Reject).then_some(job.id));
            }
            Event::Delivered { job, asked_at } if finished_at.get(&job).is_some_and(|it| *it < asked_at) => {
                anomalies.push(Anomaly::Returned(job));
            }
            _ => {}
        }
    }
    let mut jobs = BTreeMap::new();
    let mut letters = BTreeSet::new();
    // A member may be faster than the answer to the producer.
    for event in events {
        match *event {
            Event::Answering(job, Answer::Accept) => _ = unsettled.remove(&job.id),
            Event::Delivered { job, .. } if *jobs.entry(job.id).or_insert(job) != job => {
                anomalies.push(Anomaly::RepeatedJob(job.id));
            }
            Event::Dead(id) if !letters.insert(id) => anomalies.push(Anomaly::RepeatedLetter(id)),
            Event::Dead(id) => _ = (unsettled.remove(&id), rejected.remove(&id)),
            _ => {}
        }
    }
    anomalies.extend(unsettled.into_iter().map(Anomaly::Vanished));
    anomalies.extend(rejected.into_iter().map(Anomaly::LostLetter));
    anomalies
}

#[test]
fn each_rule_finds_its_anomaly() {
    use Event::{Answering, Confirmed, Dead, Delivered, Written};
    let job = Job { id: 7, partition: 0, offset: 3 };
    let after = |answer, last| check(&[Written(7), Answering(job, answer), Confirmed(job, answer), last]);
    assert_eq!(after(Answer::Accept, Delivered { job, asked_at: 2 }), []);
    assert_eq!(after(Answer::Accept, Delivered { job, asked_at: 3 }), [Anomaly::Returned(job)]);
    assert_eq!(after(Answer::Release, Delivered { job, asked_at: 3 }), [Anomaly::Vanished(7)]);
    assert_eq!(after(Answer::Reject, Dead(7)), []);
    assert_eq!(after(Answer::Reject, Dead(8)), [Anomaly::Vanished(7), Anomaly::LostLetter(7)]);
    assert_eq!(check(&[Dead(7), Dead(8), Dead(7)]), [Anomaly::RepeatedLetter(7)]);
    let at = |offset| Delivered { job: Job { offset, ..job }, asked_at: 0 };
    assert_eq!(check(&[at(3), at(3), at(4)]), [Anomaly::RepeatedJob(7)]);
}

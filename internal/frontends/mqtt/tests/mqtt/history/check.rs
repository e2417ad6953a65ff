//! The history of a run, and its rules.

use std::collections::{BTreeMap, BTreeSet};

use crate::device::{Device, TOPICS};

/// The topic of a message, and its number.
pub type Numbered = (String, u32);

#[derive(Clone, Default)]
pub struct History {
    pub devices: Vec<Device>,
    /// The broken promises that the devices have noticed themselves.
    pub complaints: Vec<String>,
    /// The messages that the visitor and the sleeper have got.
    pub visited: Vec<Numbered>,
    pub slept: Vec<Numbered>,
    /// The topics of the retained messages that were acknowledged just before a fault.
    pub marks: Vec<String>,
    /// For each message on an old connection, sent after another broker had acknowledged one: whether it was acknowledged.
    pub probes: Vec<bool>,
    /// The records at the end, partition by partition.
    pub stored: Vec<Numbered>,
    /// The retained messages at the end.
    pub retained: BTreeMap<String, u32>,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Anomaly {
    Lost,
    Doubled,
    Reordered,
    WrongRetained,
    BrokenSession,
    TwoActive,
}

impl History {
    /// The first case of each anomaly.
    pub fn anomalies(&self) -> BTreeMap<Anomaly, String> {
        let mut found = BTreeMap::new();
        let mut report = |anomaly, detail| _ = found.entry(anomaly).or_insert(detail);
        let readers =
            [("the log", &self.stored), ("the visitor", &self.visited), ("the sleeper", &self.slept)];
        for device in &self.devices {
            let all = readers.map(|(reader, messages)| {
                let own = messages.iter().filter(|(topic, _)| topic.starts_with(device.name));
                (reader, Vec::from_iter(own.map(|(_, number)| *number)))
            });
            for (reader, numbers) in all.into_iter().chain([("the device", device.received.clone())]) {
                // The visitor subscribes with QoS 1, and leaves messages unacknowledged.
                for (anomaly, number) in
                    check_numbers(device, &numbers, device.qos == 1 || reader == "the visitor")
                {
                    report(anomaly, format!("{number} of {} for {reader}: {numbers:?}", device.name));
                }
            }
        }
        for (reader, messages) in readers {
            for mark in self.marks.iter().filter(|mark| messages.iter().all(|(topic, _)| topic != *mark)) {
                report(Anomaly::Lost, format!("{mark} for {reader}"));
            }
        }
        let mut last = BTreeMap::new();
        last.extend(self.stored.iter().filter(|(topic, _)| topic != "probe").cloned());
        if self.retained != last {
            report(Anomaly::WrongRetained, format!("{:?} instead of {last:?}", self.retained));
        }
        self.complaints.iter().for_each(|why| report(Anomaly::BrokenSession, why.clone()));
        if self.probes.contains(&true) {
            report(Anomaly::TwoActive, format!("{:?}", self.probes));
        }
        found
    }
}

/// Spoils a correct history in several ways, and expects exactly the matching anomaly each time.
pub fn notices_planted_anomalies(correct: &History) {
    let check = |anomaly, plant: fn(&mut History)| {
        let mut history = correct.clone();
        plant(&mut history);
        assert_eq!(Vec::from_iter(history.anomalies().into_keys()), [anomaly]);
    };
    check(Anomaly::Lost, |it| _ = it.stored.remove(0));
    check(Anomaly::Lost, |it| it.slept.clear());
    check(Anomaly::Doubled, |it| it.stored.insert(0, it.stored[0].clone()));
    check(Anomaly::Doubled, |it| it.devices[0].received.push(0));
    check(Anomaly::Reordered, |it| it.stored.swap(0, 1));
    check(Anomaly::WrongRetained, |it| _ = it.retained.insert("n/0".into(), 0));
    check(Anomaly::TwoActive, |it| it.probes.push(true));
}

/// Each anomaly among the numbers of a device, with its number.
fn check_numbers(device: &Device, numbers: &[u32], may_repeat: bool) -> Vec<(Anomaly, u32)> {
    // Messages with the same key keep their order. The route of machines gives each device one key.
    let keys = if device.name.starts_with("plants/") { 1 } else { TOPICS };
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut last = BTreeMap::new();
    for &number in numbers {
        if !seen.insert(number) {
            found.extend((!may_repeat).then_some((Anomaly::Doubled, number)));
        } else if last.insert(number % keys, number) > Some(number) {
            found.push((Anomaly::Reordered, number));
        }
    }
    found.extend((0..device.published).find(|it| !seen.contains(it)).map(|it| (Anomaly::Lost, it)));
    found
}

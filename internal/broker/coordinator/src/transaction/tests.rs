use ottla_records::{PartitionIndex, TopicId};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);
const NOW: Now = at(0);
const PARTITION: TopicPartition = TopicPartition::new(TopicId([1; 16]), PartitionIndex(0));

const fn at(seconds: u64) -> Now {
    Now { wall: TimestampMs(seconds as i64 * 1000), monotonic: Duration::from_secs(seconds) }
}

/// Makes a request, and describes its effect in the words of the tables.
fn request(it: &mut Transaction, sender: ProducerInstance, what: &str) -> String {
    let before = it.record.producer;
    let next = it.record.next_producer().unwrap_or(ProducerInstance::new(before.id.0 + 1, 0));
    let change = match what {
        "init" => it.init(Some(sender), TIMEOUT, next, NOW),
        "another instance" => it.init(None, TIMEOUT, next, NOW),
        "add" => it.add(sender, vec![PARTITION], Adding::InAdvance, NOW),
        "time-out" => it.abort(next, NOW),
        "commit" | "commit+" => it.end(sender, Outcome::Commit, what.ends_with('+').then_some(next), NOW),
        "abort" | "abort+" => it.end(sender, Outcome::Abort, what.ends_with('+').then_some(next), NOW),
        _ => panic!("{what}"),
    };
    match change {
        Ok(Some(change)) => {
            it.apply(change, NOW);
            format!("{}{}", it.state().name(), if it.record.producer == before { "" } else { "+" })
        }
        Ok(None) => "same".into(),
        Err(Refusal::Fenced) => "fenced".into(),
        Err(Refusal::InvalidState) => "invalid".into(),
        Err(Refusal::Ending) => "wait".into(),
        Err(other) => format!("{other:?}"),
    }
}

fn after(producer: ProducerInstance, requests: &[&str]) -> Transaction {
    let mut it = Transaction::restore(Record::new(producer, TIMEOUT, NOW.wall), Vec::new(), NOW);
    for what in requests {
        if *what == "markers" { it.markers_left(Vec::new()) } else { drop(request(&mut it, producer, what)) }
    }
    it
}

/// A usual producer, and one whose epochs are used up.
fn producers() -> [ProducerInstance; 2] {
    [ProducerInstance::new(7, 3), ProducerInstance::new(7, i16::MAX - 1)]
}

fn check_table(title: &str, rows: usize, history: impl Fn(&'static str) -> Vec<&'static str>) {
    let lines = include_str!("mod.rs").lines().skip_while(|line| !line.contains(title));
    let lines = lines.map_while(|line| line.strip_prefix("//! |")?.strip_suffix('|'));
    let table = Vec::from_iter(lines.map(|line| Vec::from_iter(line.split('|').map(str::trim))));
    assert_eq!(table.len(), rows + 2);
    for producer in producers() {
        for row in &table[2..] {
            let found = table[0][1..]
                .iter()
                .map(|what| request(&mut after(producer, &history(row[0])), producer, what));
            assert_eq!(Vec::from_iter(found), row[1..], "{}", row[0]);
        }
    }
}

#[test]
fn the_table_of_states_is_true() {
    check_table("| current producer", State::ALL.len(), |state| {
        let histories = [
            vec![],
            vec!["add"],
            vec!["add", "commit"],
            vec!["add", "abort"],
            vec!["add", "commit", "markers"],
            vec!["add", "abort", "markers"],
        ];
        histories.into_iter().find(|it| after(producers()[0], it).state().name() == state).unwrap()
    });
}

#[test]
fn the_table_of_fencing_is_true() {
    check_table("| previous producer", 5, |what| match what {
        "init" => vec!["add", "init", "markers", "init"],
        _ => vec!["add", what, "markers"],
    });
}

#[test]
fn a_start_finishes_a_decision_and_never_applies_it_to_the_next_transaction() {
    for (producer, end) in producers()
        .into_iter()
        .flat_map(|it| ["commit", "abort", "commit+", "abort+", "time-out"].map(|end| (it, end)))
    {
        let mut decided = after(producer, &["add", end]);
        let mut restored = Transaction::restore(decided.record, Vec::new(), NOW);
        restored.adopt([(PARTITION, producer)], NOW);
        assert_eq!((restored.markers(), restored.state()), (decided.markers(), decided.state()));
        assert_eq!(restored.markers()[0].1.producer.id, producer.id);

        decided.markers_left(Vec::new());
        let next = decided.record.producer;
        let change = decided.add(next, vec![PARTITION], Adding::WithRecords, NOW).unwrap().unwrap();
        assert_eq!(change.must_store, next == producer);
        let mut restored = Transaction::restore(
            if change.must_store { change.record } else { decided.record },
            Vec::new(),
            NOW,
        );
        restored.adopt([(PARTITION, next)], NOW);
        assert_eq!(
            (restored.state(), restored.record().producer, restored.has(PARTITION)),
            (State::Ongoing, next, true)
        );
    }
}

#[test]
fn records_of_a_forgotten_epoch_are_aborted() {
    let mut it = after(producers()[0], &["add", "commit+", "markers"]);
    let old = ProducerInstance::new(7, 1);
    it.adopt([(PARTITION, old)], NOW);
    assert_eq!(it.markers(), [(PARTITION, Marker { producer: old, outcome: Outcome::Abort })]);
}

#[test]
fn the_time_out_survives_a_start_and_ignores_jumps_of_the_clock() {
    let open = after(producers()[0], &["add"]);
    assert!(!open.is_timed_out(Now { wall: at(999).wall, ..at(59) }) && open.is_timed_out(at(60)));
    for (age, left) in [(40, 20), (999, 10)] {
        let restored =
            Transaction::restore(open.record, vec![PARTITION], Now { wall: at(age).wall, ..at(0) });
        assert!(!restored.is_timed_out(at(left - 1)) && restored.is_timed_out(at(left)));
    }
}

#[test]
fn a_long_transaction_is_stored_once() {
    let mut it = after(producers()[0], &[]);
    it.adopt([(PARTITION, producers()[0])], NOW);
    assert_eq!(it.overdue_store(NOW), None);
    it.apply(it.overdue_store(at(1)).unwrap(), at(1));
    assert_eq!((it.overdue_store(at(9)), it.record.started_at()), (None, Some(NOW.wall)));
}

//! Reads the JSON that 0.6.0 stores, and sends to other brokers. `crates/ottla/tests/serve/released/make_json.py` wrote it.

use ottla_health::Finding;
use ottla_monitor::{Report, SentAlerts};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::calls::Question;

const NOTE: &str = include_str!("alerts-0.6.0.json");
const QUESTION: &str = include_str!("question-alerts-0.6.0.json");
const ANSWER: &str = include_str!("answer-alerts-0.6.0.json");

fn parse<T: DeserializeOwned>(text: &str) -> T {
    serde_json::from_str(text).unwrap()
}

/// The new value may have further fields, because 0.6.0 ignores them.
#[track_caller]
fn check_has_fields(new: &Value, old: &Value) {
    match (new, old) {
        (Value::Object(_), Value::Object(old)) => {
            for (name, value) in old {
                check_has_fields(new.get(name).unwrap_or_else(|| panic!("{new} lacks {name}")), value);
            }
        }
        (Value::Array(new), Value::Array(old)) => {
            assert_eq!(new.len(), old.len());
            new.iter().zip(old).for_each(|(new, old)| check_has_fields(new, old));
        }
        _ => assert_eq!(new, old),
    }
}

/// While the stored cases last, nothing is due. Without the stored state, `count` alerts would be.
#[track_caller]
fn check_repeats_no_alert(sent: SentAlerts, stored: &Value, count: usize) {
    let entries = stored["entries"].as_array().unwrap();
    let findings = Vec::from_iter(entries.iter().map(|it| parse::<Finding>(&it["finding"].to_string())));
    let report = Report { findings, ..Report::default() };
    let now = entries[0]["seen_at"].as_i64().unwrap() + 10_000;
    let due = |mut sent: SentAlerts| {
        sent.observe(&report, now);
        sent.due_at_once(now).len()
    };
    assert_eq!([due(sent), due(SentAlerts::default())], [0, count]);
}

/// The file `alerts` has the same text.
#[test]
fn the_note_on_alerts_keeps_them_from_being_repeated() {
    check_repeats_no_alert(parse(NOTE), &parse(NOTE), 7);
}

#[test]
fn the_question_for_alerts_keeps_its_form() {
    let question = parse::<Question>(QUESTION);
    let old = parse::<Value>(QUESTION);
    check_has_fields(&serde_json::to_value(&question).unwrap(), &old);
    let Question::Alerts(1, sent) = question else { panic!("another question") };
    check_repeats_no_alert(sent, &old["Alerts"][1], 3);
}

#[test]
fn the_answer_with_alerts_keeps_its_form() {
    let answer = parse::<(Report, SentAlerts)>(ANSWER);
    let old = parse::<Value>(ANSWER);
    check_has_fields(&serde_json::to_value(&answer).unwrap(), &old);
    let (report, sent) = answer;
    let cases =
        Vec::from_iter(report.findings.iter().map(|it| (&*it.code, &*it.subject, it.broker, it.size)));
    assert_eq!(cases, [("records-lost", "billing", Some(2), 3), ("topic-deleted", "tracker", Some(2), 3)]);
    check_repeats_no_alert(sent, &old[1], 3);
}

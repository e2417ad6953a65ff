use super::{Change::*, cases::CASES_MAX, *};

fn case(code: &str, subject: &str) -> Finding {
    Finding {
        code: code.into(),
        subject: subject.into(),
        severity: if code == "disk-full" { Severity::Problem } else { Severity::Warning },
        broker: Some(2),
        run: 1,
        ..Finding::default()
    }
}

fn report(findings: impl IntoIterator<Item = Finding>) -> Report {
    Report { findings: findings.into_iter().collect(), runs: vec![(Some(2), 1)], ..Report::default() }
}

/// Runs a round every 10 s with a receiver that works. Returns the second of each message, its first change, and its cases.
fn run(
    sent: &mut SentAlerts,
    seconds: std::ops::Range<i64>,
    at: impl Fn(i64) -> Report,
) -> Vec<(i64, Change, String, usize)> {
    let round = |second: i64| {
        sent.observe(&at(second), second * 1000);
        let changes = sent.due(second * 1000);
        let (change, first) = changes.first()?;
        sent.confirm(second * 1000);
        Some((second, *change, first.code.clone(), changes.iter().map(|it| it.1.folded.max(1)).sum()))
    };
    seconds.step_by(10).filter_map(round).collect()
}

#[test]
fn a_thousand_cases_make_one_message_and_one_more_at_their_end() {
    let stuck =
        |second| report((0..1000).filter(|_| second < 600).map(|it| case("group-stuck", &format!("g{it}"))));
    let messages = run(&mut SentAlerts::default(), 0..9000, stuck);
    assert_eq!(messages, [(10, Begun, "group-stuck".into(), 1000), (650, Ended, "group-stuck".into(), 1000)]);
}

#[test]
fn the_stages_of_a_fault_are_told_only_when_they_get_worse() {
    let disk = |second| match second {
        ..100 | 300..400 => report([case("disk-almost-full", "/data")]),
        100..300 => report([case("refused-storage", "orders"), case("disk-full", "")]),
        _ => report([]),
    };
    let messages = run(&mut SentAlerts::default(), 0..1000, disk);
    let expected = [(10, Begun, "disk-almost-full"), (110, Begun, "disk-full"), (450, Ended, "disk-full")];
    assert_eq!(messages, expected.map(|(second, change, code)| (second, change, code.into(), 1)));
}

#[test]
fn a_flapping_condition_and_ever_new_cases_cause_few_messages() {
    for period in [20, 100, 300, 1000, 3000] {
        let flapping = |second| report((second % period == 0).then(|| case("disk-full", "")));
        let count = run(&mut SentAlerts::default(), 0..86_400, flapping).len();
        assert!(count <= 13, "{count} messages at a period of {period} s");
    }
    let mut sent = SentAlerts::default();
    let messages = run(&mut sent, 0..86_400, |second| report([case("refused-topic", &format!("t{second}"))]));
    assert!(messages.len() <= 10 + 144, "{}", messages.len());
    assert!(sent.entries.len() <= 2 * CASES_MAX + 1);
    let mut sent = SentAlerts::default();
    let crowd = |second| table((0..500).map(|it| lost(&format!("{second}-{it}"), 1)));
    assert!(run(&mut sent, 0..3000, crowd).len() <= 10 + 5);
    assert!(sent.entries.len() <= 2 * CASES_MAX + 1);
    assert!(sent.entries.iter().all(|it| it.fold.len() <= 500 + fold::ABSENT_MAX));
}

fn lost(group: &str, size: u64) -> Finding {
    Finding { size, ..case("records-lost", group) }
}

fn small_losses(numbers: std::ops::Range<i64>) -> impl Iterator<Item = Finding> {
    numbers.map(|it| lost(&format!("ci-{it}"), 1))
}

/// The report of a broker that lists the first 100 cases, and has the fingerprints of the next 1,000.
fn table(cases: impl IntoIterator<Item = Finding>) -> Report {
    let mut listed = Vec::from_iter(cases);
    let rest = listed.split_off(listed.len().min(100));
    let fingerprints = rest.iter().take(1000).map(|it| (fingerprint(&it.subject), it.size)).collect();
    listed.extend((!rest.is_empty()).then(|| Finding { folded: rest.len(), fingerprints, ..lost("", 0) }));
    Report {
        unknown_codes: Vec::from_iter((rest.len() > 1000).then(|| "records-lost".into())),
        ..report(listed)
    }
}

#[test]
fn a_new_case_is_named_however_many_are_open() {
    for (open, size) in [(22, 3000), (22, 1), (500, 3000), (500, 0), (1500, 1)] {
        let mut sent = SentAlerts::default();
        let first = run(&mut sent, 0..100, |_| table(small_losses(0..open)));
        assert_eq!(first, [(10, Begun, "records-lost".into(), open as usize)]);
        // One case ends in the same round, so their number stays the same.
        let later = |_| table([lost("payments", size)].into_iter().chain(small_losses(0..open - 1)));
        let mut heard = heard(&mut sent, 100..400, later);
        heard.retain(|it| it.starts_with("Begun"));
        assert_eq!(heard, ["Begun records-lost payments"], "{open} {size}");
    }
}

#[test]
fn a_folded_case_is_news_only_when_it_is_new_or_has_grown() {
    let mut sent = SentAlerts::default();
    run(&mut sent, 0..100, |_| table(small_losses(0..500)));
    // After a restart, the broker lists other cases.
    let mut sent: SentAlerts = serde_json::from_value(serde_json::json!(sent)).unwrap();
    assert_eq!(run(&mut sent, 100..400, |_| table(small_losses(250..500).chain(small_losses(0..250)))), []);
    assert_eq!(
        run(&mut sent, 400..500, |_| table(small_losses(0..502))),
        [(410, Begun, "records-lost".into(), 2)]
    );
    let grown = |_| table([lost("ci-501", 10)].into_iter().chain(small_losses(0..501)));
    assert_eq!(heard(&mut sent, 500..600, grown), ["Begun records-lost ci-501"]);
}

#[test]
fn cases_that_end_one_after_the_other_make_no_older_one_news() {
    let mut sent = SentAlerts::default();
    run(&mut sent, 0..100, |_| table(small_losses(0..2000)));
    let messages = run(&mut sent, 100..3000, |second| table(small_losses(second - 100..2000)));
    assert!(messages.iter().all(|it| it.1 == Ended) && !messages.is_empty(), "{messages:?}");
}

#[test]
fn small_cases_neither_end_a_large_one_nor_hide_its_end() {
    for small in [500, 1500] {
        let mut sent = SentAlerts::default();
        heard(&mut sent, 0..100, |_| report([lost("payments", 3000)]));
        let crowded = |_| table(small_losses(0..small).chain([lost("payments", 3000)]));
        let lines = heard(&mut sent, 100..1000, crowded);
        assert!(lines.iter().all(|it| it.starts_with("Begun") && !it.contains("payments")), "{lines:?}");
        let lines = heard(&mut sent, 1000..1200, |_| table(small_losses(0..500)));
        assert!(lines.contains(&"Resolved records-lost payments".into()), "{lines:?}");
    }
}

#[test]
fn the_largest_new_case_comes_first_in_a_message_that_had_to_wait() {
    let mut sent = SentAlerts::default();
    for round in 0..50 {
        let large = (round >= 25).then(|| lost("payments", 3000));
        sent.observe(&report(small_losses(0..2 * round).chain(large)), round * 10_000);
    }
    assert_eq!(sent.due(500_000)[0].1.subject, "payments");
}

#[test]
fn the_sent_alerts_of_another_broker_do_not_bring_back_a_folded_case() {
    let mut sent = SentAlerts::default();
    run(&mut sent, 0..100, |_| table(small_losses(0..20)));
    let older = sent.clone();
    run(&mut sent, 100..200, |_| table(small_losses(0..60)));
    assert_eq!(sent.merge(older).entries.len(), CASES_MAX + 1);
}

#[test]
fn missing_information_ends_nothing_and_a_lasting_case_is_repeated() {
    let at = |second| match second {
        ..20 => report([case("group-stuck", "mail")]),
        20..1000 => Report { unknown_codes: vec!["group-stuck".into()], ..Report::default() },
        1000..200_000 => Report { silent_brokers: vec![2], ..Report::default() },
        _ => report([]),
    };
    let messages =
        Vec::from_iter(run(&mut SentAlerts::default(), 0..201_000, at).into_iter().map(|it| (it.0, it.1)));
    assert_eq!(messages, [(10, Begun), (172_810, Lasts), (200_050, Ended)]);
}

#[test]
fn a_receiver_that_was_down_hears_what_it_has_missed_and_a_restart_repeats_nothing() {
    let mut sent = SentAlerts::default();
    sent.observe(&report([case("backup-fails", ""), case("group-stuck", "mail")]), 0);
    let lasting = |_| report([case("backup-fails", "")]);
    sent.hold(600_000);
    sent.observe(&lasting(0), 600_000);
    assert_eq!(Vec::from_iter(sent.due(600_000).into_iter().map(|it| it.0)), [Begun, Passed]);
    sent.confirm(600_000);
    let mut restarted = serde_json::from_value(serde_json::json!(sent)).unwrap();
    assert_eq!(run(&mut restarted, 610..9000, lasting), []);
}

#[test]
fn a_new_receiver_hears_of_the_faults_that_last() {
    let mut sent = SentAlerts::default();
    let heard =
        [("https://a", 0..100), ("https://a", 100..200), ("https://b", 200..300)].map(|(url, seconds)| {
            sent.address_to(url);
            run(&mut sent, seconds, |_| report([case("disk-full", "")])).len()
        });
    assert_eq!(heard, [1, 0, 1]);
}

/// The label, the code and the subject of every change in the messages.
fn heard(sent: &mut SentAlerts, seconds: std::ops::Range<i64>, at: impl Fn(i64) -> Report) -> Vec<String> {
    let mut lines = Vec::new();
    for second in seconds.step_by(10) {
        sent.observe(&at(second), second * 1000);
        let changes = sent.due(second * 1000);
        if !changes.is_empty() {
            sent.confirm(second * 1000);
        }
        lines.extend(changes.iter().map(|(change, it)| {
            let label = match (change, it.expires) {
                (Ended, false) => "Resolved".into(),
                _ => format!("{change:?}"),
            };
            format!("{label} {} {}", it.code, it.subject).trim().to_owned()
        }));
    }
    lines
}

/// Returns the messages that the operator gets if each report lasts three days.
fn story(reports: &[&dyn Fn() -> Report]) -> Vec<String> {
    const SECONDS: i64 = 3 * 86_400;
    let at = |second| reports[(second / SECONDS) as usize]();
    heard(&mut SentAlerts::default(), 0..SECONDS * reports.len() as i64, at)
}

fn unsent(code: &str, subject: &str) -> Report {
    Report { unsent: vec![case(code, subject)], ..report([]) }
}

/// Begins a fault, and returns the messages that the operator gets when this report follows it.
fn after(fault: &Finding, next: impl Fn() -> Report) -> Vec<String> {
    let at = |second| if second < 100 { report([fault.clone()]) } else { next() };
    heard(&mut SentAlerts::default(), 0..1000, at).split_off(1)
}

#[test]
fn a_fault_that_becomes_a_note_is_quiet_until_it_returns_or_ends() {
    for (code, note) in [("group-stuck", "group-stopped"), ("queue-dead-letters", "queue-old-letters")] {
        let warning = || report([case(code, "a")]);
        let note = || unsent(note, "a");
        let expected = ["Begun", "Lasts", "Begun", "Lasts", "Resolved"].map(|it| format!("{it} {code} a"));
        assert_eq!(story(&[&warning, &note, &warning, &note, &|| report([])]), expected);
    }
    let stuck = case("group-stuck", "a");
    assert_eq!(after(&stuck, || unsent("group-stopped", "b")), ["Resolved group-stuck a"]);
}

#[test]
fn only_an_undelete_resolves_the_deletion_of_a_topic() {
    let deleted = Finding { expires: true, ..case("topic-deleted", "a") };
    assert_eq!(after(&deleted, || unsent("topic-restored", "a")), ["Resolved topic-deleted a"]);
    assert_eq!(after(&deleted, || unsent("topic-restored", "b")), ["Ended topic-deleted a"]);
    assert_eq!(after(&deleted, || report([])), ["Ended topic-deleted a"]);
}

#[test]
fn a_fault_that_is_replaced_or_ignored_has_no_end() {
    for (code, next) in [
        ("group-stuck", "offsets-expired"),
        ("group-stuck", "group-falls-behind"),
        ("group-falls-behind", "topic-deleted"),
        ("records-at-risk", "records-lost"),
        ("certificate-expires", "certificate-expired"),
    ] {
        let fault = case(code, "a");
        assert_eq!(after(&fault, || report([case(next, "a")])), [format!("Begun {next} a")]);
        assert_eq!(after(&fault, || unsent(next, "a")), [""; 0]);
        assert_eq!(after(&fault, || unsent(code, "a")), [""; 0]);
    }
    assert_eq!(after(&case("inodes-low", "/data"), || report([case("disk-full", "")])), ["Begun disk-full"]);
}

#[test]
fn the_offsets_of_a_stopped_group_expire_without_an_end_of_its_alert() {
    let stuck = || report([case("group-stuck", "a")]);
    let stopped = || unsent("group-stopped", "a");
    let heard = story(&[&stuck, &stopped, &|| unsent("offsets-expired", "a"), &|| report([])]);
    assert_eq!(heard, ["Begun group-stuck a", "Lasts group-stuck a"]);
}

#[test]
fn the_sent_alerts_of_another_broker_do_not_bring_back_a_replaced_fault() {
    let mut sent = SentAlerts::default();
    heard(&mut sent, 0..100, |_| report([case("group-stuck", "a")]));
    let older = sent.clone();
    heard(&mut sent, 100..200, |_| unsent("topic-deleted", "a"));
    assert_eq!(heard(&mut sent.merge(older), 200..1000, |_| report([])), [""; 0]);
}

#[test]
fn a_lost_observation_resolves_nothing() {
    let restarted = || Report { runs: vec![(Some(2), 5)], ..Report::default() };
    let without_broker = || Report { runs: vec![(Some(1), 1)], ..Report::default() };
    let failed = case("task-failed", "a");
    let stuck = case("group-stuck", "a");
    assert_eq!(after(&failed, || report([])), ["Resolved task-failed a"]);
    assert_eq!(after(&failed, restarted), ["Ended task-failed a"]);
    assert_eq!(after(&stuck, restarted), ["Resolved group-stuck a"]);
    assert_eq!(after(&stuck, without_broker), ["Ended group-stuck a"]);
    let too_many_notes = || Report { unknown_codes: vec!["group-stopped".into()], ..report([]) };
    assert_eq!(after(&stuck, too_many_notes), ["Ended group-stuck a"]);
    let folded = Finding { folded: 5, ..case("group-stuck", "") };
    assert_eq!(after(&folded, || unsent("group-stopped", "b")), ["Ended group-stuck"]);
}

#[test]
fn stopped_groups_leave_room_for_the_name_of_a_stuck_one() {
    let groups = |code| (0..CASES_MAX).map(move |it| case(code, &it.to_string()));
    let at = |second| match second {
        ..100 => report(groups("group-stuck")),
        _ => Report {
            unsent: groups("group-stopped").collect(),
            ..report((second >= 200).then(|| case("group-stuck", "new")))
        },
    };
    assert_eq!(heard(&mut SentAlerts::default(), 0..1000, at)[CASES_MAX..], ["Begun group-stuck new"]);
}

#[test]
fn a_fault_that_is_ten_times_larger_is_reported_again() {
    let sizes = [2, 19, 20, 199, 1, 199, 200];
    let letters =
        |second: i64| Finding { size: sizes[second as usize / 100], ..case("queue-dead-letters", "a") };
    let groups = |second| Finding { folded: letters(second).size as usize, ..case("group-stuck", "") };
    for fault in [&letters as &dyn Fn(i64) -> Finding, &groups] {
        let messages = run(&mut SentAlerts::default(), 0..700, |second| report([fault(second)]));
        assert_eq!(
            Vec::from_iter(messages.iter().map(|it| (it.0, it.1))),
            [10, 210, 610].map(|it| (it, Begun))
        );
    }
}

#[test]
fn a_message_is_undelivered_until_it_arrives_or_has_become_needless() {
    let failed = || {
        let mut sent = SentAlerts::default();
        sent.observe(&report([case("group-stuck", "a")]), 0);
        sent.fail();
        sent.observe(&report([]), 600_000);
        assert!(sent.is_undelivered());
        sent
    };
    let mut arrived = failed();
    let mut needless = failed();
    arrived.confirm(600_000);
    needless.observe(&unsent("group-stuck", "a"), 610_000);
    assert!(!arrived.is_undelivered() && !needless.is_undelivered());
}

#[test]
fn the_sent_alerts_and_the_report_of_version_0_5_are_understood() {
    let finding = serde_json::json!({ "code": "queue-dead-letters", "subject": "a", "broker": 2 });
    let entry = serde_json::json!({ "finding": finding, "seen_at": 0, "calm": 60_000, "told": { "Lasts": [0, finding] } });
    let mut sent: SentAlerts = serde_json::from_value(serde_json::json!({ "entries": [entry] })).unwrap();
    let old = |_| {
        let mut all = Report::default();
        all.add(2, serde_json::from_value(serde_json::json!({ "findings": [finding] })).unwrap());
        all
    };
    assert_eq!(heard(&mut sent, 0..100, old), [""; 0]);
    let letters = |size| move |_| report([Finding { size, ..case("queue-dead-letters", "a") }]);
    assert_eq!(heard(&mut sent, 100..200, letters(30)), [""; 0]);
    assert_eq!(heard(&mut sent, 200..300, letters(300)), ["Begun queue-dead-letters a"]);
}

#[test]
fn each_restore_repeats_the_faults_that_remain_and_ends_the_others() {
    for code in ["data-restored", "took-over"] {
        let mut sent = SentAlerts::default();
        let remains = case("retention-paused", "");
        let first = case(code, "first");
        run(&mut sent, 0..100, |_| report([remains.clone(), first.clone(), case("group-stuck", "mail")]));
        let messages = run(&mut sent, 100..1000, |_| report([remains.clone(), case(code, "second")]));
        let counts = Vec::from_iter(messages.into_iter().map(|(at, change, _, count)| (at, change, count)));
        assert_eq!(counts, [(110, Begun, 2), (150, Ended, 2)], "{code}");
    }
}

#[test]
fn a_stop_ends_one_minute_after_the_next_start() {
    let mut sent = SentAlerts::default();
    run(&mut sent, 0..20, |_| report([case("broker-stopped", "bucket"), case("disk-full", "")]));
    sent.hold(1_000_000);
    let mut ends = Vec::new();
    for second in (1010..1200).step_by(10) {
        if second < 1060 {
            sent.hold_undetected(second * 1000);
        }
        ends.extend(run(&mut sent, second..second + 1, |_| report([])));
    }
    assert_eq!(ends, [(1060, Ended, "broker-stopped".into(), 1), (1110, Ended, "disk-full".into(), 1)]);
}

#[test]
fn an_upgrade_never_resolves_the_alert_of_a_former_code() {
    let upgraded = |subject: &str| Report {
        runs: vec![(Some(2), 2)],
        ..report([Finding { run: 2, ..case("memory-short", subject) }])
    };
    for (subject, expected) in [
        ("groups", &["Begun memory-short groups"][..]),
        ("queues", &["Begun memory-short queues", "Ended group-memory"]),
    ] {
        let mut sent = SentAlerts::default();
        assert_eq!(heard(&mut sent, 0..100, |_| report([case("group-memory", "")])), ["Begun group-memory"]);
        assert_eq!(heard(&mut sent, 100..1000, |_| upgraded(subject)), expected);
    }
}

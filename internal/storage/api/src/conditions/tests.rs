use std::time::Duration;

use super::{
    row::{CASES_MAX, FINGERPRINTS_MAX, log_line},
    *,
};
use crate::ManualClock;

static LASTING: Cause = Cause {
    code: "lasting",
    severity: Severity::Problem,
    what: "Work fails.",
    why: "It is needed.",
    fix: "Look at the disk:",
    command: Command::on_data_dir("df"),
    ends_after: None,
    ..catalogue::TASK_FAILED
};
static PASSING: Cause = Cause {
    code: "passing",
    severity: Severity::Warning,
    what: "Requests are refused.",
    why: "They are needed.",
    fix: "Send others.",
    command: None,
    ends_after: AFTER_REFUSAL,
    ..catalogue::TASK_FAILED
};

fn table() -> (Arc<ManualClock>, Conditions) {
    let clock = Arc::new(ManualClock::at(0));
    (clock.clone(), Conditions::new(clock))
}

fn details(table: &Conditions, code: &str) -> Vec<String> {
    table.cases(code).into_iter().map(|case| case.detail).collect()
}

#[test]
fn a_case_ends_when_it_is_cleared_forgotten_or_no_longer_raised() {
    let (clock, table) = table();
    for (log, detail) in [("a-b-0", "old"), ("c-0", "other"), ("a-b-0", "new")] {
        table.raise(&LASTING, Case::of_log(log, &detail));
        table.raise(&PASSING, Case::of_log(log, &detail));
        clock.advance(Duration::from_secs(300));
    }
    assert_eq!(details(&table, "passing"), ["new"]);
    assert_eq!(details(&table, "lasting"), ["new", "other"]);
    table.forget(&Named::Topic("a-b".into()));
    assert_eq!(details(&table, "lasting"), ["other"]);
    table.clear(&LASTING, "c-0");
    assert!(table.all().iter().all(|it| it.cases.is_empty()));
}

#[test]
fn a_failed_measurement_ends_nothing() {
    let ((_, table), (_, earlier)) = (table(), table());
    table.include(earlier.clone());
    earlier.set(&LASTING, vec![Case::of_broker(&"full")]);
    earlier.set_unknown(&LASTING, &"no answer");
    assert_eq!((table.all()[0].cases.len(), table.all()[0].unknown.as_deref()), (1, Some("no answer")));
    earlier.set(&LASTING, Vec::new());
    assert_eq!((table.all()[0].cases.len(), table.all()[0].unknown.as_deref()), (0, None));
}

#[test]
fn clients_cannot_make_the_table_large() {
    for (name_len, kept) in [(1, CASES_MAX), (32_000, 2)] {
        let (clock, table) = table();
        for number in 0..2000 {
            let case = Case::new(&number.to_string(), &"");
            table.raise(&PASSING, case.naming(Named::Group("g".repeat(name_len))));
        }
        assert_eq!((table.all()[0].cases.len(), table.all()[0].left_out), (kept, FINGERPRINTS_MAX + 1));
        clock.advance(Duration::from_secs(600));
        assert_eq!((table.all()[0].cases.len(), table.all()[0].left_out), (0, 0));
    }
}

#[test]
fn a_full_list_takes_a_new_case_and_keeps_a_large_one() {
    for is_measured in [false, true] {
        let (clock, table) = table();
        let mut all = Vec::new();
        let mut begin = |subject: &str, size| {
            clock.advance(Duration::from_millis(1));
            all.push(Case::new(subject, &"").with_size(size));
            match is_measured {
                true => table.set(&PASSING, all.clone()),
                false => table.raise(&PASSING, all[all.len() - 1].clone()),
            }
            assert!(table.cases("passing").iter().any(|it| it.subject == subject), "{subject}");
        };
        (0..200).for_each(|it| begin(&format!("early-{it}"), 1));
        begin("payments", 3000);
        (0..200).for_each(|it| begin(&format!("late-{it}"), 1));
        let Condition { cases, left_out, fingerprints, .. } = table.all().remove(0);
        assert!(cases.iter().any(|it| it.case.subject == "payments"));
        assert_eq!((cases.len(), left_out, fingerprints.len()), (CASES_MAX, 301, 301));

        // A case that was left out is not new when it is raised again, but it returns when it has grown.
        assert!(fingerprints.contains(&(fingerprint("late-0"), 1)));
        for (size, is_listed) in [(1, false), (50, true)] {
            clock.advance(Duration::from_secs(1));
            table.raise(&PASSING, Case::new("late-0", &"").with_size(size));
            assert_eq!(table.cases("passing").iter().any(|it| it.subject == "late-0"), is_listed);
            assert_eq!(table.all()[0].left_out, 301);
        }
    }
}

#[test]
fn a_case_that_only_its_work_can_end_keeps_its_place() {
    let (clock, table) = table();
    for number in 0..CASES_MAX + 2 {
        clock.advance(Duration::from_secs(1));
        table.raise(&LASTING, Case::new(&number.to_string(), &""));
    }
    table.clear(&LASTING, "100");
    assert_eq!(table.all()[0].fingerprints, [(fingerprint("101"), 0)]);
}

#[test]
fn a_log_line_has_the_advice_and_no_line_break() {
    let line = log_line(&LASTING, &Case::new("group a\nb", &"it is full"));
    assert_eq!(line, "Work fails: group a b: it is full. Look at the disk: `df DIR`");
}

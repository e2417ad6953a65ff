use super::{
    timeline::{DAY, HOUR, MINUTE},
    *,
};
use crate::{ManualClock, Random, SeededRandom};

const BEGIN: i64 = 1_800_000_000_000;
const WEEK: i64 = 7 * DAY;
const DECADE: i64 = 3650 * DAY;

/// One run of a broker.
struct Run {
    clock: Arc<ManualClock>,
    judge: Arc<TimeJudge>,
}

impl Run {
    fn at(time: i64) -> Self {
        let clock = Arc::new(ManualClock::at(time));
        Self { judge: TimeJudge::new(clock.clone(), Conditions::new(clock.clone())), clock }
    }

    fn restart(&self, step: i64) -> Self {
        let next = Self::at(self.clock.wall().0 + step);
        assert!(next.judge.resume(&self.judge.to_stored()));
        next
    }

    fn set(&self, step: i64) {
        self.clock.set_wall_by(step);
        self.judge.check();
    }

    /// Returns whether the state is stored then.
    fn pass(&self, time: i64) -> bool {
        self.clock.advance(Duration::from_millis(time as u64));
        self.judge.check()
    }

    fn deletes(&self, timestamp: i64, retention: i64) -> bool {
        timestamp < self.judge.now_for_age(Duration::from_millis(retention as u64)).0 - retention
    }

    /// The open cases, each as `CODE` or `CODE:SUBJECT`.
    fn codes(&self) -> String {
        let mut codes = Vec::new();
        for condition in self.judge.conditions.all() {
            let named =
                |subject| format!("{}:{subject}", condition.cause.code).trim_end_matches(':').to_owned();
            codes.extend(condition.cases.iter().map(|open| named(&open.case.subject)));
        }
        codes.join(" ")
    }
}

#[test]
fn a_boot_far_ahead_ages_nothing_until_the_clock_is_back() {
    let run = Run::at(BEGIN).restart(DECADE).restart(0);
    run.pass(DAY);
    let judge = &run.judge;
    let right = TimestampMs(BEGIN + DAY);
    assert_eq!(
        (run.deletes(BEGIN, WEEK), &*run.codes(), judge.is_confirmed()),
        (false, "clock-wrong:ahead", false)
    );
    assert_eq!([judge.now_for_numbers(), judge.now_for_all_deadlines()], [right; 2]);
    assert_eq!(judge.now_for_deadline(judge.wall()), judge.wall());
    assert_eq!([BEGIN, BEGIN + DECADE].map(|it| judge.millis_since(TimestampMs(it))), [DAY; 2]);
    let corrected = run.restart(HOUR - DECADE);
    run.set(-DECADE);
    for run in [run, corrected] {
        assert_eq!((run.deletes(BEGIN, WEEK), &*run.codes(), run.judge.is_confirmed()), (false, "", true));
        assert_eq!(run.judge.now_for_age(Duration::MAX), run.clock.wall());
    }
}

#[test]
fn producers_with_the_right_time_keep_their_records() {
    for jump in [3 * HOUR, 30 * DAY, DECADE] {
        let run = Run::at(BEGIN);
        run.set(jump);
        run.judge.note_remote(run.clock.wall());
        for day in 1..20 {
            run.pass(DAY - HOUR);
            let right = BEGIN + day * DAY - HOUR;
            run.judge.note_appended(TimestampMs(right));
            assert_eq!(run.codes(), "clock-wrong:ahead");
            run.pass(HOUR);
            assert!(!run.deletes(right, HOUR) && run.deletes(right - 1, HOUR));
        }
    }
}

#[test]
fn a_producer_shows_that_a_usual_downtime_was_a_wrong_clock() {
    for (downtime, ahead) in [(0, 3 * DAY), (2 * DAY, 9 * HOUR)] {
        let run = Run::at(BEGIN).restart(downtime + ahead).restart(0);
        for expected in ["", "clock-wrong:ahead"] {
            let right = run.clock.wall().0 - ahead;
            run.judge.note_appended(TimestampMs(right));
            assert_eq!(run.codes(), expected);
            run.set(-2 * MINUTE);
            run.pass(5 * HOUR);
            assert!(!run.deletes(right, 6 * HOUR));
        }
    }
}

#[test]
fn a_start_with_a_clock_that_is_days_ahead_deletes_nothing_early() {
    for ahead in [HOUR, DAY, 4 * DAY] {
        for starts in [1, 3] {
            let run = (0..starts).fold(Run::at(BEGIN), |run, _| run.restart(ahead));
            run.pass(DAY - MINUTE);
            assert_eq!((run.deletes(BEGIN, DAY), &*run.codes()), (false, ""));
            run.pass(2 * MINUTE);
            assert!(run.deletes(BEGIN, DAY));
        }
    }
}

#[test]
fn downtime_needs_no_operator() {
    let weekend = Run::at(BEGIN).restart(3 * DAY);
    for is_synchronized in [false, true] {
        weekend.clock.set_synchronized(is_synchronized);
        weekend.pass(2 * HOUR);
        assert_eq!((weekend.deletes(BEGIN, DAY), &*weekend.codes()), (is_synchronized, ""));
    }
    let short_runs = (0..24).fold(Run::at(BEGIN), |run, _| run.restart(DAY));
    assert!(short_runs.deletes(BEGIN, WEEK));
    let month = Run::at(BEGIN).restart(30 * DAY);
    assert_eq!((month.deletes(BEGIN, WEEK), &*month.codes()), (false, "clock-jumped"));
    month.pass(HOUR);
    assert_eq!((month.deletes(BEGIN + 30 * DAY, MINUTE), &*month.codes()), (true, ""));
    month.pass(WEEK);
    assert!(month.deletes(BEGIN + 30 * DAY, WEEK));
}

#[test]
fn only_the_kernel_and_the_operator_make_a_long_downtime_count() {
    let run = Run::at(BEGIN).restart(DECADE);
    run.judge.note_operator(TimestampMs(BEGIN));
    assert_eq!(run.codes(), "clock-wrong:ahead");
    run.judge.note_remote(run.clock.wall());
    assert_eq!((run.deletes(BEGIN, WEEK), &*run.codes()), (false, ""));
    run.judge.note_operator(run.clock.wall());
    assert!(run.deletes(BEGIN, WEEK));

    let run = Run::at(BEGIN).restart(DECADE);
    run.clock.set_synchronized(true);
    run.pass(MINUTE);
    assert_eq!((run.deletes(BEGIN, WEEK), &*run.codes()), (true, ""));
}

#[test]
fn timestamps_of_a_clock_that_was_behind_survive_its_correction() {
    let set_back = Run::at(BEGIN);
    set_back.set(-30 * DAY);
    assert_eq!(set_back.codes(), "clock-wrong:behind");
    let booted = Run::at(BEGIN - 30 * DAY).restart(30 * DAY - BEGIN).restart(0);
    assert_eq!((booted.judge.wall().0, &*booted.codes()), (BEGIN - 30 * DAY, "clock-wrong:behind"));
    for run in [Run::at(0), set_back, booted] {
        let stamp = run.judge.wall().0;
        let step = BEGIN - run.clock.wall().0;
        let restarted = run.restart(step);
        run.set(step);
        for run in [run, restarted] {
            assert_eq!((run.judge.wall().0, &*run.codes()), (BEGIN, ""));
            run.judge.note_operator(TimestampMs(BEGIN));
            let run = run.restart(DAY);
            run.pass(2 * HOUR);
            assert!(!run.deletes(stamp, WEEK) && run.deletes(BEGIN, HOUR));
            run.pass(WEEK);
            assert!(run.deletes(BEGIN, WEEK));
        }
    }
}

#[test]
fn records_of_a_producer_with_the_ignored_clock_survive_its_correction() {
    for step in [30 * DAY, BEGIN] {
        let run = Run::at(BEGIN).restart(-step);
        run.judge.note_appended(run.clock.wall());
        run.pass(2 * WEEK);
        let stamp = run.clock.wall();
        run.judge.note_appended(stamp);
        let restarted = run.restart(step);
        run.set(step);
        for run in [run, restarted] {
            run.pass(WEEK - HOUR);
            assert_eq!((run.deletes(stamp.0, WEEK), &*run.codes()), (false, ""));
            run.pass(2 * HOUR);
            assert!(run.deletes(stamp.0 + step, WEEK));
        }
    }
}

#[test]
fn old_records_after_a_downtime_cause_a_warning_only_if_they_keep_coming() {
    let run = Run::at(BEGIN).restart(5 * DAY);
    for expected in ["clock-jumped", "clock-wrong:ahead"] {
        run.judge.note_appended(TimestampMs(BEGIN + 3 * DAY));
        assert_eq!(run.codes(), expected);
        run.pass(2 * HOUR);
    }
}

#[test]
fn evidence_overrules_a_stored_time_that_was_wrong() {
    let run = Run::at(BEGIN + DECADE).restart(-DECADE);
    assert!(!run.deletes(BEGIN, WEEK));
    run.judge.note_remote(TimestampMs(BEGIN));
    assert_eq!((run.judge.wall().0, &*run.codes()), (BEGIN, ""));
}

/// A virtual machine sees a jump whenever its laptop has slept.
#[test]
fn daily_jumps_neither_stop_retention_nor_raise_a_condition() {
    let run = Run::at(BEGIN);
    for _ in 0..1000 {
        run.set(16 * HOUR);
        run.pass(8 * HOUR);
        assert_eq!((run.deletes(run.clock.wall().0 - 3 * WEEK, WEEK), &*run.codes()), (true, ""));
    }
}

#[test]
fn small_corrections_never_add_up_and_cause_no_writes() {
    let run = Run::at(BEGIN);
    let writes = (0..24 * 60).filter(|_| {
        run.clock.set_wall_by(180);
        run.pass(HOUR)
    });
    assert_eq!(writes.count(), 4 * 60);
    assert_eq!(run.judge.now_for_age(Duration::MAX), run.clock.wall());
}

#[test]
fn a_cluster_deletes_by_the_earlier_clock() {
    for (broker, database) in [(BEGIN + DECADE, BEGIN), (BEGIN, BEGIN + DECADE)] {
        let run = Run::at(broker);
        assert!(!run.judge.note_database(TimestampMs(database)));
        assert_eq!((run.deletes(BEGIN, WEEK), &*run.codes()), (false, "clock-differs"));
        assert_eq!(run.judge.now_for_numbers().0, BEGIN);
        assert!(run.judge.note_database(TimestampMs(broker + MINUTE)));
        assert_eq!(run.codes(), "");
    }
}

#[test]
fn damage_to_the_state_is_noticed() {
    let run = Run::at(BEGIN).restart(DECADE);
    for at in 0..STORED_TIME_BYTES {
        let mut bytes = run.judge.to_stored();
        bytes[at] ^= 1;
        assert!(!run.judge.resume(&bytes) && !run.judge.resume(&bytes[..at]));
    }
}

#[test]
fn any_state_with_a_valid_crc_is_refused_or_usable() {
    let random = SeededRandom::new(1);
    let original = Run::at(BEGIN).restart(DECADE).restart(WEEK).judge.to_stored();
    let number = || random.next_u64().cast_signed() >> (random.next_u64() % 64);
    for _ in 0..5000 {
        let mut bytes = original[..STORED_TIME_BYTES - 4].to_vec();
        bytes[12 + random.next_u64() as usize % 60..][..8].copy_from_slice(&number().to_le_bytes());
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        let Run { judge, .. } = Run::at(number() >> 8);
        judge.resume(&bytes);
        judge.note_appended(TimestampMs(number()));
        assert!(
            judge.now_for_age(Duration::MAX) <= judge.wall()
                && judge.millis_since(TimestampMs(number())) >= 0
        );
    }
}

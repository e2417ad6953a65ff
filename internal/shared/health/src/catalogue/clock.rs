//! The broker's clock.

use super::*;

const CORRECT_CLOCK: &str = "Correct a wrong clock. Confirm only a right one, with `ottla config set --all-brokers \
                             clock.confirmed.at=$(date +%s)`, because the broker then deletes all data that is too old \
                             by it. This shows the time on the broker's machine:";

rows! {
    CLOCK_JUMPED {
        code: "clock-jumped",
        severity: Note,
        meaning: "[the clock](../run/clock.md) is more than four days after the last known time. It lasts up to an \
                  hour",
        what: "The broker was off for days, or its clock has jumped.",
        why: "The skipped time does not count as age, so old data stays for up to one more retention period.",
        fix: "If the clock is right, you need not act. To delete the data that has expired meanwhile, confirm it with \
              `ottla config set --all-brokers clock.confirmed.at=$(date +%s)`. This shows the time on the broker's \
              machine:",
        found_after_start: false,
        command: Command::local("date -u"),
    }
    CLOCK_AHEAD {
        code: "clock-ahead",
        severity: Warning,
        meaning: "the clock has jumped by more than 400 days, or by more than an hour while producers send the earlier \
                  time",
        what: "The broker's clock seems to be ahead.",
        why: "The jump deletes nothing. But records with timestamps of this clock stay too long, scheduled records \
              come early, and tokens seem expired.",
        fix: CORRECT_CLOCK,
        found_after_start: false,
        command: Command::local("date -u"),
        // The broker comes to accept a clock that has jumped, even if it is wrong.
        may_end_unfixed: true,
    }
    CLOCK_BEHIND {
        code: "clock-behind",
        severity: Warning,
        meaning: "the clock is more than an hour before the last known time. It lasts up to an hour, unless the clock \
                  was over a day behind at the start",
        what: "The broker's clock seems to be behind.",
        why: "The broker may refuse records and tokens because their times are in its future. Scheduled records come \
              late. If the stored time is the wrong one, the broker gives new records timestamps in the future.",
        fix: CORRECT_CLOCK,
        found_after_start: false,
        command: Command::local("date -u"),
        // The broker comes to accept a clock that has jumped, even if it is wrong.
        may_end_unfixed: true,
    }
    CLOCK_DIFFERS {
        code: "clock-differs",
        severity: Warning,
        meaning: "the clocks of a broker and its database differ by more than five minutes",
        what: "The clocks of the broker and the database differ.",
        why: "Data expires by the earlier of the two, so it may stay too long.",
        fix: "Give both machines a time server.",
        found_after_start: false,
    }
}

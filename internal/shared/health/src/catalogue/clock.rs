//! The broker's clock.

use super::*;

// The subjects of `CLOCK_WRONG`.
pub const SUBJECT_AHEAD: &str = "ahead";
pub const SUBJECT_BEHIND: &str = "behind";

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
    CLOCK_WRONG {
        code: "clock-wrong",
        severity: Warning,
        meaning: "the subject `ahead`: the clock has jumped by more than 400 days, or by more than an hour while \
                  producers send the earlier time. The subject `behind`: the clock is more than an hour before the \
                  last known time. That lasts up to an hour, unless the clock was over a day behind at the start",
        what: "The broker's clock seems to be wrong.",
        why: "The jump deletes nothing. But the broker may refuse records and tokens, scheduled records come early or \
              late, and records with a timestamp in the future stay too long.",
        fix: "Correct a wrong clock. Confirm only a right one, with `ottla config set --all-brokers \
              clock.confirmed.at=$(date +%s)`, because the broker then deletes all data that is too old by it. This \
              shows the time on the broker's machine:",
        found_after_start: false,
        command: Command::local("date -u"),
        // The broker comes to accept a clock that has jumped, even if it is wrong.
        may_end_unfixed: true,
        former_codes: &[
            FormerCode { code: "clock-ahead", subject_prefix: SUBJECT_AHEAD },
            FormerCode { code: "clock-behind", subject_prefix: SUBJECT_BEHIND },
        ],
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

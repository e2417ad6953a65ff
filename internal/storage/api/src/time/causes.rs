//! The conditions of the clock.

use ottla_health::consumers::time_span;

use super::timeline::Doubts;
use crate::conditions::{Case, Cause, Command, Conditions, Severity};

const FIX: &str = "Correct a wrong clock. Confirm only a right one, with \
                   `ottla config set --all-brokers clock.confirmed.at=$(date +%s)`, because the broker then deletes all data \
                   that is too old by it. This shows the time on the broker's machine:";

static JUMPED: Cause = Cause {
    code: "clock-jumped",
    severity: Severity::Note,
    what: "The broker was off for days, or its clock has jumped.",
    why: "The skipped time does not count as age, so old data stays for up to one more retention period.",
    fix: "If the clock is right, you need not act. To delete the data that has expired meanwhile, confirm it with \
          `ottla config set --all-brokers clock.confirmed.at=$(date +%s)`. This shows the time on the broker's machine:",
    command: Command::local("date -u"),
    ends_after: None,
};

static AHEAD: Cause = Cause {
    code: "clock-ahead",
    severity: Severity::Warning,
    what: "The broker's clock seems to be ahead.",
    why: "The jump deletes nothing. But records with timestamps of this clock stay too long, scheduled records come early, and \
          tokens seem expired.",
    fix: FIX,
    command: Command::local("date -u"),
    ends_after: None,
};

static BEHIND: Cause = Cause {
    code: "clock-behind",
    severity: Severity::Warning,
    what: "The broker's clock seems to be behind.",
    why: "The broker may refuse records and tokens because their times are in its future. Scheduled records come late. If \
          the stored time is the wrong one, the broker gives new records timestamps in the future.",
    fix: FIX,
    command: Command::local("date -u"),
    ends_after: None,
};

static DIFFERS: Cause = Cause {
    code: "clock-differs",
    severity: Severity::Warning,
    what: "The clocks of the broker and the database differ.",
    why: "Data expires by the earlier of the two, so it may stay too long.",
    fix: "Give both machines a time server.",
    command: None,
    ends_after: None,
};

pub(super) fn report(conditions: &Conditions, doubts: &Doubts) {
    let side = if doubts.ahead_of_database > 0 { "ahead" } else { "behind" };
    for (cause, size, before, after) in [
        (&JUMPED, doubts.jumped, "the clock is", "after the last known time"),
        (&AHEAD, doubts.ahead, "it has jumped", "forward"),
        (&BEHIND, doubts.behind, "it is", "before the last known time"),
        (&DIFFERS, doubts.ahead_of_database.abs(), "the broker is", side),
    ] {
        let detail = format!("{before} {} {after}", time_span(size));
        conditions.set(cause, Vec::from_iter((size > 0).then(|| Case::of_broker(&detail))));
    }
}

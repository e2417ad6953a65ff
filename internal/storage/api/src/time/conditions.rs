//! Raises the conditions of the clock.

use ottla_health::{
    catalogue::{CLOCK_AHEAD, CLOCK_BEHIND, CLOCK_DIFFERS, CLOCK_JUMPED},
    consumers::time_span,
};

use super::timeline::Doubts;
use crate::conditions::{Case, Conditions};

pub(super) fn report(conditions: &Conditions, doubts: &Doubts) {
    let side = if doubts.ahead_of_database > 0 { "ahead" } else { "behind" };
    for (cause, size, before, after) in [
        (&CLOCK_JUMPED, doubts.jumped, "the clock is", "after the last known time"),
        (&CLOCK_AHEAD, doubts.ahead, "it has jumped", "forward"),
        (&CLOCK_BEHIND, doubts.behind, "it is", "before the last known time"),
        (&CLOCK_DIFFERS, doubts.ahead_of_database.abs(), "the broker is", side),
    ] {
        let detail = format!("{before} {} {after}", time_span(size));
        conditions.set(cause, Vec::from_iter((size > 0).then(|| Case::of_broker(&detail))));
    }
}

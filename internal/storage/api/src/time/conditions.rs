//! Raises the conditions of the clock.

use ottla_health::{
    catalogue::{CLOCK_DIFFERS, CLOCK_JUMPED, CLOCK_WRONG, SUBJECT_AHEAD, SUBJECT_BEHIND},
    consumers::time_span,
};

use super::timeline::Doubts;
use crate::conditions::{Case, Conditions};

pub(super) fn report(conditions: &Conditions, doubts: &Doubts) {
    let side = if doubts.ahead_of_database > 0 { "ahead" } else { "behind" };
    let case = |subject: &str, size: i64, before: &str, after: &str| {
        (size > 0).then(|| Case::new(subject, &format_args!("{before} {} {after}", time_span(size))))
    };
    let jumped = case("", doubts.jumped, "the clock is", "after the last known time");
    conditions.set(&CLOCK_JUMPED, Vec::from_iter(jumped));
    let ahead = case(SUBJECT_AHEAD, doubts.ahead, "it has jumped", "forward");
    let behind = case(SUBJECT_BEHIND, doubts.behind, "it is", "before the last known time");
    conditions.set(&CLOCK_WRONG, ahead.into_iter().chain(behind).collect());
    let differs = case("", doubts.ahead_of_database.abs(), "the broker is", side);
    conditions.set(&CLOCK_DIFFERS, Vec::from_iter(differs));
}

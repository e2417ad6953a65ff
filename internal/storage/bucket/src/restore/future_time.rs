//! Warns of a time in the future. It selects the newest restore point, which usually has the mistake that the restore should undo.

use ottla_health::consumers::time_span;
use ottla_records::TimestampMs;

use super::RestoreOptions;
use crate::cuts::{Target, show_time};

/// `used` is the time of the restore point that the target has selected.
pub(super) fn warn(options: &RestoreOptions, now: TimestampMs, used: TimestampMs) {
    let Target::At(wanted) = options.target else { return };
    if wanted <= now {
        return;
    }
    let warning = format!(
        "the time of --at, {}, is {} in the future. Check its time zone: without Z or an offset, it is this machine's local \
         time. Using the restore point of {}",
        show_time(wanted),
        time_span(wanted.0.saturating_sub(now.0)),
        show_time(used)
    );
    options.warn(&warning);
}

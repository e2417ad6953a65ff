//! The thread that keeps moments while changes wait for their cut. The cutter cannot do that, because it waits for its uploads.

use std::time::Duration;

use super::shared::Shared;

/// How often the thread measures the backlog.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn run(shared: &Shared) {
    let Shared { capture, options, .. } = shared;
    while shared.wait(POLL_INTERVAL, &|_| false).is_some() {
        let has_chain = shared.state.lock().chain.is_some();
        capture.hold_backlog(has_chain);
        if options.is_awaited {
            // Producers wait, so no backlog grows. But nobody waits for a marker that the broker has written by itself.
            if capture.waiting_bytes() > 0 {
                drop(shared.add_waiter(false));
            }
            continue;
        }
        if !has_chain {
            continue;
        }
        // Under heavy load, the changes of one interval could otherwise count as far behind.
        if capture.uncopied_bytes() > options.backlog_bytes / 4 && !shared.waits_for_base() {
            shared.change(|state| state.is_cut_due = !state.do_cuts_fail());
        }
        if let Err(error) = capture.keep_moment(options.part_bytes_min()) {
            // The next cut is only longer, and reports the error if it meets it too.
            tracing::debug!("cannot keep a moment: {error}");
        }
    }
}

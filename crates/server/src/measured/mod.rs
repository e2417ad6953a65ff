//! Measures the conditions that the engine cannot: those of certificates and of the process.

use std::path::Path;

use ottla_engine::diagnostics::metrics::{ListenerCertificate, Metrics};
use ottla_health::{
    catalogue::{CERTIFICATE_EXPIRED, CERTIFICATE_EXPIRES, OPEN_FILES},
    certificate::judge,
};
use ottla_monitor::{files_max, open_files};
use ottla_outbound::{Expiry, UnixTime};
use ottla_storage::conditions::{Case, Conditions};

pub(crate) fn measure(conditions: &Conditions, metrics: &Metrics) {
    certificates(conditions, metrics);
    files(conditions);
}

fn certificates(conditions: &Conditions, metrics: &Metrics) {
    // TLS judges certificates by the clock of the system, not by the broker's `Clock`.
    let now = UnixTime::now().as_secs().cast_signed();
    let all = metrics.listener_certificates();
    for cause in [&CERTIFICATE_EXPIRED, &CERTIFICATE_EXPIRES] {
        let found =
            all.iter().filter(|it| judge(it.expiry_seconds, now).is_some_and(|it| it.code == cause.code));
        let cases = found.map(|ListenerCertificate { listener, subject, expiry_seconds }| {
            let detail = format!("the certificate {subject} {}", Expiry(*expiry_seconds).describe(now));
            Case::new(&format!("listener {listener}"), &detail)
        });
        conditions.set(cause, cases.collect());
    }
}

fn files(conditions: &Conditions) {
    if let Some(open) = open_files() {
        let limit = files_max().filter(|limit| open > limit / 10 * 9);
        let case = limit.map(|limit| Case::of_broker(&format_args!("{open} of {limit} are open")));
        conditions.set(&OPEN_FILES, Vec::from_iter(case));
    } else if Path::new("/proc/self/fd").exists() {
        // Before Linux 6.2, counting needs a free descriptor.
        conditions.set_unknown(&OPEN_FILES, &"cannot count the open files, perhaps because none is left");
    }
}

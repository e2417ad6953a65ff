//! Measures the conditions that the engine cannot: those of certificates and of the process.

mod causes;

use std::path::Path;

use ottla_engine::metrics::{ListenerCertificate, Metrics};
use ottla_http::{files_max, open_files};
use ottla_outbound::{Expiry, UnixTime};
use ottla_storage::conditions::{Case, Conditions};

use self::causes::{CERTIFICATE_EXPIRED, CERTIFICATE_EXPIRES, OPEN_FILES};

pub(crate) fn measure(conditions: &Conditions, metrics: &Metrics) {
    certificates(conditions, metrics);
    files(conditions);
}

fn certificates(conditions: &Conditions, metrics: &Metrics) {
    // TLS judges certificates by the clock of the system, not by the broker's `Clock`.
    let now = UnixTime::now().as_secs().cast_signed();
    let (mut expired, mut expiring) = (Vec::new(), Vec::new());
    for ListenerCertificate { listener, subject, expiry_seconds } in metrics.listener_certificates() {
        let expiry = Expiry(expiry_seconds);
        if expiry.is_near(now) {
            let detail = format!("the certificate {subject} {}", expiry.describe(now));
            let cases = if expiry.has_passed(now) { &mut expired } else { &mut expiring };
            cases.push(Case::new(&format!("listener {listener}"), &detail));
        }
    }
    conditions.set(&CERTIFICATE_EXPIRED, expired);
    conditions.set(&CERTIFICATE_EXPIRES, expiring);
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

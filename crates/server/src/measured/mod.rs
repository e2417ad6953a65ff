//! Measures the conditions that the engine cannot: those of certificates and of the process.

mod causes;

use std::path::Path;

use ottla_engine::{Broker, metrics::ListenerCertificate};
use ottla_http::{files_max, open_files};
use ottla_outbound::{Expiry, UnixTime};
use ottla_storage::conditions::Case;

use self::causes::{CERTIFICATE_EXPIRED, CERTIFICATE_EXPIRES, OPEN_FILES};

pub(crate) fn measure(broker: &Broker) {
    certificates(broker);
    files(broker);
}

fn certificates(broker: &Broker) {
    // TLS judges certificates by the clock of the system, not by the broker's `Clock`.
    let now = UnixTime::now().as_secs().cast_signed();
    let (mut expired, mut expiring) = (Vec::new(), Vec::new());
    for ListenerCertificate { listener, subject, expiry_seconds } in broker.metrics().listener_certificates()
    {
        let expiry = Expiry(expiry_seconds);
        if expiry.is_near(now) {
            let detail = format!("the certificate {subject} {}", expiry.describe(now));
            let cases = if expiry.has_passed(now) { &mut expired } else { &mut expiring };
            cases.push(Case::new(&format!("listener {listener}"), &detail));
        }
    }
    broker.conditions().set(&CERTIFICATE_EXPIRED, expired);
    broker.conditions().set(&CERTIFICATE_EXPIRES, expiring);
}

fn files(broker: &Broker) {
    if let Some(open) = open_files() {
        let limit = files_max().filter(|limit| open > limit / 10 * 9);
        let case = limit.map(|limit| Case::of_broker(&format_args!("{open} of {limit} are open")));
        broker.conditions().set(&OPEN_FILES, Vec::from_iter(case));
    } else if Path::new("/proc/self/fd").exists() {
        // Before Linux 6.2, counting needs a free descriptor.
        broker
            .conditions()
            .set_unknown(&OPEN_FILES, &"cannot count the open files, perhaps because none is left");
    }
}

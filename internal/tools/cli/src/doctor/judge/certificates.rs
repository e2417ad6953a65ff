//! Certificates of brokers that have expired, will soon, or were not renewed in time.

use ottla_client::admin::ConfigResource;
use ottla_outbound::{Expiry, RENEWED_NAME};

use super::Commands;
use crate::doctor::{
    facts::Facts,
    report::{Check, Fault, Status},
};

const EXPIRED: Fault = Fault {
    code: "certificate-expired",
    severity: Status::Problem,
    what: "The certificate of a broker has expired.",
    why: "Clients refuse to connect to this listener.",
    fix: "Replace the file of ssl.keystore.location. Ottla needs no restart. Then check again:",
};
const EXPIRES: Fault = Fault {
    code: "certificate-expires",
    severity: Status::Warning,
    what: "The certificate of a broker expires soon.",
    why: "Clients will then refuse to connect to this listener.",
    fix: EXPIRED.fix,
};
const NOT_RENEWED: Fault = Fault {
    code: "certificate-not-renewed",
    severity: Status::Warning,
    what: "A broker has failed to renew the certificate of `ottla init`.",
    why: "Clients will refuse to connect once it has expired.",
    fix: "Search the broker's log for \"cannot renew\", which names the cause. The broker needs ca.crt, ca.key and a \
          valid names.txt beside broker.pem, and must be able to write there. It tries again each minute. Then \
          check again:",
};
const EXPIRED_UNRENEWED: Fault =
    Fault { what: "The certificate of `ottla init` has expired.", fix: NOT_RENEWED.fix, ..EXPIRED };

/// Checks the expiry of each certificate. `None` if no certificate is known.
pub fn expiry(facts: &Facts, ottla: Commands<'_>) -> Option<Check> {
    let mut all = of_listeners(facts);
    let reported = Vec::from_iter(all.iter().map(|(_, _, expiry)| *expiry));
    for (address, (expiry, subject)) in &facts.certificates.presented {
        // An Ottla broker has already reported this certificate as that of a listener.
        if !reported.contains(expiry) {
            all.push((address.clone(), subject.clone(), *expiry));
        }
    }
    let (first, now) = (all.iter().map(|(_, _, expiry)| *expiry).min()?, facts.certificates.now);
    let mut check = Check::new("certificate", format!("the earliest {}", first.describe(now)));
    let own_subject = format!("CN={RENEWED_NAME}");
    // The broker's condition names the reason.
    let is_reported = facts.cluster.iter().any(|it| !it.conditions.cases(NOT_RENEWED.code).is_empty());
    for (place, name, expiry) in all {
        let is_own = facts.certificates.presented.values().any(|it| it.0 == expiry && it.1 == own_subject);
        let fault = match (is_own, expiry.has_passed(now)) {
            (true, true) => &EXPIRED_UNRENEWED,
            (false, true) => &EXPIRED,
            (true, false) if expiry.is_renewal_late(now) && !is_reported => &NOT_RENEWED,
            (false, false) if expiry.is_near(now) => &EXPIRES,
            _ => continue,
        };
        check.find(fault, &place, format!("{name} {}", expiry.describe(now)), ottla.run("doctor"));
    }
    Some(check.with_early_warnings())
}

/// The broker, the name and the expiry of each listener's certificate. Only Ottla reports them.
fn of_listeners(facts: &Facts) -> Vec<(String, String, Expiry)> {
    let mut all = Vec::new();
    for (resource, settings) in facts.cluster.iter().flat_map(|it| &it.settings.known) {
        let ConfigResource::Broker(id) = resource else { continue };
        let list =
            settings.get("ssl.certificate.expiries").and_then(|it| it.value.as_deref()).unwrap_or_default();
        all.extend(list.split(',').filter_map(|entry| {
            let (listener, seconds) = entry.rsplit_once(':')?;
            let name = format!("the certificate of listener {listener}");
            Some((format!("broker {id}"), name, Expiry(seconds.parse().ok()?)))
        }));
    }
    all
}

//! Certificates of brokers that have expired, or will soon.

use ottla_client::admin::ConfigResource;
use ottla_outbound::Expiry;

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
    for (place, name, expiry) in all.into_iter().filter(|(_, _, expiry)| expiry.is_near(now)) {
        let fault = if expiry.has_passed(now) { &EXPIRED } else { &EXPIRES };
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

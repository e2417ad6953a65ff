//! Certificates of brokers that have expired, will soon, or were not renewed in time.

use ottla_client::admin::ConfigResource;
use ottla_health::{catalogue::CERTIFICATE_NOT_RENEWED, certificate::judge};
use ottla_outbound::{Expiry, RENEWED_NAME};

use super::Commands;
use crate::doctor::{
    facts::Facts,
    report::{Check, Fault},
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
    let first = all.iter().map(|(_, _, expiry)| *expiry).min()?;
    let now = facts.certificates.now;
    let mut check = Check::new("certificate", format!("the earliest {}", first.describe(now)));
    let own_subject = format!("CN={RENEWED_NAME}");
    // The broker's condition names the reason.
    let is_reported =
        facts.cluster.iter().any(|it| !it.conditions.cases(CERTIFICATE_NOT_RENEWED.code).is_empty());
    for (place, name, expiry) in all {
        let is_own = facts.certificates.presented.values().any(|it| it.0 == expiry && it.1 == own_subject);
        let fault = match judge(expiry.0, now).map(Fault::of) {
            Some(fault) if !is_own => fault,
            // The broker renews this one itself, so the operator need not replace it.
            Some(fault) if expiry.has_passed(now) => Fault {
                what: "The certificate of `ottla init` has expired.",
                fix: CERTIFICATE_NOT_RENEWED.fix,
                ..fault
            },
            _ if is_own && expiry.is_renewal_late(now) && !is_reported => Fault::of(&CERTIFICATE_NOT_RENEWED),
            _ => continue,
        };
        check.find(&fault, &place, format!("{name} {}", expiry.describe(now)), ottla.run("doctor"));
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

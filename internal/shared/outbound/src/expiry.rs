//! When the certificates of a server expire.

use ottla_tls::certificate::{Certificate, date};
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::chain::best_chain;

/// The CN of the certificates that a broker renews by itself, after `ottla init`.
pub const RENEWED_NAME: &str = "Ottla broker";
/// The broker renews such a certificate this many days before it expires, long before it would warn of the expiry.
pub const RENEWAL_DAYS: u32 = 90;

const DAY_SECONDS: i64 = 24 * 60 * 60;

/// The end of a certificate's validity. All times are in seconds since 1970.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Expiry(pub i64);

impl Expiry {
    /// The earliest expiry of the first certificate and its best issuers, with the subject of the certificate that has it.
    ///
    /// A root that has expired at `now` does not count. Clients use their own copy of it, which may have been renewed.
    pub fn of(chain: &[CertificateDer<'_>], now: UnixTime) -> Option<(Self, String)> {
        let chain = best_chain(Certificate::parse(chain.first()?)?, chain.iter().map(|it| &**it), now);
        let is_old_root = |it: &Certificate<'_>| {
            it.is_self_issued() && it.validity().is_some_and(|(_, end)| end < now.as_secs())
        };
        let counted = chain.iter().take(1).chain(chain.iter().skip(1).filter(|it| !is_old_root(it)));
        let ends = counted.filter_map(|it| Some((i64::try_from(it.validity()?.1).ok()?, it)));
        ends.min_by_key(|(end, _)| *end).map(|(end, it)| (Self(end), it.shown_subject()))
    }

    /// The earliest expiry of an authority among trusted certificates, with its subject. Of several certificates with the same
    /// subject and key, the one that lasts longest counts.
    pub fn of_authorities(trusted: &[CertificateDer<'_>]) -> Option<(Self, String)> {
        let all = trusted.iter().filter_map(|it| Certificate::parse(it)).filter(Certificate::is_authority);
        let all = Vec::from_iter(all.filter_map(|it| Some((i64::try_from(it.validity()?.1).ok()?, it))));
        let is_renewed = |(end, old): &(i64, Certificate<'_>)| {
            all.iter().any(|(later, new)| {
                later > end && new.subject() == old.subject() && new.public_key() == old.public_key()
            })
        };
        let (end, first) = all.iter().filter(|it| !is_renewed(it)).min_by_key(|(end, _)| *end)?;
        Some((Self(*end), first.shown_subject()))
    }

    pub fn has_passed(self, now: i64) -> bool {
        now > self.0
    }

    /// Whether a certificate with [`RENEWED_NAME`] should have been replaced at least a day ago.
    pub fn is_renewal_late(self, now: i64) -> bool {
        self.0.saturating_sub(now) < i64::from(RENEWAL_DAYS - 1) * DAY_SECONDS
    }

    /// Continues a sentence about the certificate, such as "expires in 3 days, on 2030-01-31 12:00 UTC".
    pub fn describe(self, now: i64) -> String {
        let date = date(self.0.try_into().unwrap_or(0));
        match self.0.saturating_sub(now) / DAY_SECONDS {
            _ if self.has_passed(now) => format!("expired on {date}"),
            0 => format!("expires within a day, on {date}"),
            1 => format!("expires in 1 day, on {date}"),
            days => format!("expires in {days} days, on {date}"),
        }
    }
}

//! Picks the certificates to present. After a renewal, a file often has both the old and the new ones.
//!
//! Nothing here decides whether a certificate is trusted.

use std::cmp::Reverse;

use ottla_tls::certificate::{CHAIN_MAX, Certificate, has_signed};
use rustls::pki_types::UnixTime;

/// The most issuers of one name that are compared. Each costs the check of a signature.
const NAMESAKES_MAX: usize = 16;

/// Whether a certificate is valid at some time, from worst to best.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Standing {
    Expired,
    NotYetValid,
    Valid,
}

/// The better of two certificates has the greater rank. The fields are compared in this order.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Rank {
    pub(crate) standing: Standing,
    /// A self-signed certificate is often left over from the creation of the key.
    pub(crate) has_issuer: bool,
    end_seconds: u64,
}

impl Rank {
    pub(crate) fn of(certificate: &Certificate<'_>, now: UnixTime) -> Self {
        let (start_seconds, end_seconds) = certificate.validity().unwrap_or_default();
        let standing = match now.as_secs() {
            now if now > end_seconds => Standing::Expired,
            now if now < start_seconds => Standing::NotYetValid,
            _ => Standing::Valid,
        };
        Self { standing, has_issuer: !certificate.is_self_issued(), end_seconds }
    }
}

/// The best certificate of a public key. The first one wins a tie.
pub(crate) fn best_of_key<'a>(
    public_key: &[u8],
    all: impl IntoIterator<Item = &'a [u8]>,
    now: UnixTime,
) -> Option<Certificate<'a>> {
    let own = all.into_iter().filter_map(Certificate::parse).filter(|it| it.public_key() == public_key);
    own.min_by_key(|it| Reverse(Rank::of(it, now)))
}

/// A certificate, followed by its best issuer among `others`, the best issuer of that one, and so on.
pub(crate) fn best_chain<'a>(
    first: Certificate<'a>,
    others: impl IntoIterator<Item = &'a [u8]>,
    now: UnixTime,
) -> Vec<Certificate<'a>> {
    let mut others = Vec::from_iter(others.into_iter().filter_map(Certificate::parse));
    let mut chain = vec![first];
    while let Some(last) = chain.last().filter(|it| !it.is_self_issued() && chain.len() < CHAIN_MAX) {
        others.retain(|it| it.der != last.der);
        let namesakes = others.iter().enumerate().filter(|(_, it)| it.subject() == last.issuer());
        // An authority can keep its name when it changes its key.
        let best = namesakes
            .take(NAMESAKES_MAX)
            .min_by_key(|(_, it)| Reverse((has_signed(it, last), Rank::of(it, now))));
        let Some((index, _)) = best else { break };
        chain.push(others.remove(index));
    }
    chain
}

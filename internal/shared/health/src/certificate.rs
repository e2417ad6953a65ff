//! The certificates of listeners.

use crate::{
    Cause,
    catalogue::{CERTIFICATE_EXPIRED, CERTIFICATE_EXPIRES},
};

const WARNING_SECONDS: i64 = 30 * 24 * 3600;

/// Judges a certificate by the end of its validity. Both times are in seconds since 1970.
pub fn judge(expiry: i64, now: i64) -> Option<&'static Cause> {
    match expiry.saturating_sub(now) {
        ..0 => Some(&CERTIFICATE_EXPIRED),
        0..WARNING_SECONDS => Some(&CERTIFICATE_EXPIRES),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_warning_begins_30_days_ahead() {
        let codes = [30 * 86_400, 30 * 86_400 - 1, 0, -1].map(|left| super::judge(left, 0).map(|it| it.code));
        let warning = Some("certificate-expires");
        assert_eq!(codes, [None, warning, warning, Some("certificate-expired")]);
    }
}

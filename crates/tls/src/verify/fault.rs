//! Why a peer's certificate was refused, as a type.

use std::{error::Error, io, iter, sync::Arc};

use rustls::{CertificateError, OtherError};

/// The reason why this side has refused a peer's certificate.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CertificateFault {
    UnknownIssuer,
    /// Usually, a trusted authority has the issuer's name, but another key.
    BadSignature,
    WrongName,
    Expired,
    /// It has X.509 version 1, which only the verifiers of this crate accept.
    OldVersion,
    Other,
}

impl CertificateFault {
    /// Finds the fault among an error and its sources. It may come from the verifiers of this crate or of rustls.
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        iter::successors(Some(error), |&it| it.source()).find_map(|it| {
            if let Some(rustls::Error::InvalidCertificate(error)) = it.downcast_ref::<rustls::Error>() {
                Some(Self::of_rustls(error))
            } else if let Some(refusal) = it.downcast_ref::<Refusal>() {
                Some(refusal.fault)
            } else if let Some(error) = it.downcast_ref::<webpki::Error>() {
                let is_old = matches!(error, webpki::Error::UnsupportedCertVersion);
                Some(if is_old { Self::OldVersion } else { Self::Other })
            } else {
                // The `source` of an `io::Error` skips the error that it wraps.
                let wrapped = it.downcast_ref::<io::Error>()?.get_ref()?;
                Self::of(wrapped)
            }
        })
    }

    fn of_rustls(error: &CertificateError) -> Self {
        match error {
            CertificateError::UnknownIssuer => Self::UnknownIssuer,
            CertificateError::BadSignature => Self::BadSignature,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                Self::WrongName
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => Self::Expired,
            CertificateError::Other(why) => Self::of(why).unwrap_or(Self::Other),
            _ => Self::Other,
        }
    }
}

/// A fault with its explanation.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(super) struct Refusal {
    pub(super) text: String,
    pub(super) fault: CertificateFault,
}

impl From<Refusal> for rustls::Error {
    fn from(refusal: Refusal) -> Self {
        CertificateError::Other(OtherError(Arc::new(refusal))).into()
    }
}

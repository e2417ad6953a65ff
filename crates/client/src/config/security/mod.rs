//! The settings of TLS and SASL, and the dialer. They are only data: `net` reads the files and calls the
//! callbacks.

pub(crate) mod dialer;
#[doc(hidden)]
pub mod jaas;
pub(super) mod properties;
pub(crate) mod sasl;
pub(crate) mod tls;
#[cfg(feature = "tls")]
pub mod tls_extension;

use std::fmt;

pub use dialer::Dialer;
pub use sasl::{CallbackError, PasswordMechanism, Sasl, Token, Unavailable};
pub use tls::Tls;

/// The security settings as they were given. [`SecurityConfig::resolve`] combines them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SecurityConfig {
    pub(crate) tls: Option<Tls>,
    #[cfg(feature = "tls")]
    pub(crate) tls_extension: Option<std::sync::Arc<dyn tls_extension::TlsExtension>>,
    pub(crate) sasl: Option<Sasl>,
    pub(crate) dialer: Option<Dialer>,
    pub(super) properties: properties::SecurityProperties,
}

/// A value that `Debug` does not show.
#[derive(Clone, Eq, PartialEq)]
pub(crate) struct Hidden<T>(pub(crate) T);

impl<T> fmt::Debug for Hidden<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

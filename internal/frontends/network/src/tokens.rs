//! The check of signed tokens, as the protocols see it.

use std::{fmt, time::Duration};

/// A user whose token was valid.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TokenUser {
    pub name: String,
    /// How long the token is valid.
    pub expires_in: Duration,
}

/// Checks tokens of identity providers.
pub trait TokenCheck: fmt::Debug + Send + Sync {
    /// The user of a valid token. `None` if the token is invalid.
    fn check(&self, token: &str) -> Option<TokenUser>;

    /// Whether it has keys of the identity provider. Without them, it refuses valid tokens too.
    fn has_keys(&self) -> bool {
        true
    }

    /// Why a token is invalid. The text contains nothing of the token.
    fn refusal(&self, _token: &str) -> Option<String> {
        None
    }
}

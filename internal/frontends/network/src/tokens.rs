//! The check of signed tokens, as the protocols see it.

use std::fmt;

pub use ottla_engine::rules::token::TokenUser;

/// Checks tokens of identity providers.
pub trait TokenCheck: fmt::Debug + Send + Sync {
    /// The user of a valid token. [`Passwords::check_token`](crate::Passwords::check_token) decides whether it may log in.
    ///
    /// # Errors
    /// Why the token is invalid. The text contains nothing of the token.
    fn check(&self, token: &str) -> Result<TokenUser, String>;

    /// Whether the operator has said that a token and a password with the same name belong to the same user.
    fn shares_names(&self) -> bool;

    /// Whether each name begins with a fixed text that marks it as that of a token.
    fn has_prefix(&self) -> bool {
        false
    }

    /// Whether it has keys of the identity provider. Without them, it refuses valid tokens too.
    fn has_keys(&self) -> bool {
        true
    }
}

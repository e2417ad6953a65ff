//! [`Sasl`]: a mechanism, and where its credentials come from.

use std::{collections::BTreeMap, error, fmt, future::ready, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};

use super::Hidden;

/// The error of a callback for credentials. Its text appears in errors and logs, so keep secrets out of it.
pub type CallbackError = Box<dyn error::Error + Send + Sync>;

/// A [`CallbackError`] that may pass, such as an outage of the identity provider. The client retries, as it does for a broker
/// that it cannot reach.
#[derive(Debug)]
pub struct Unavailable(pub CallbackError);

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl error::Error for Unavailable {}

pub(crate) type Callback<T> =
    Hidden<Arc<dyn Fn() -> BoxFuture<'static, Result<T, CallbackError>> + Send + Sync>>;

/// How the client authenticates, for [`KafkaBuilder::sasl`](crate::KafkaBuilder::sasl).
///
/// Callbacks run on the client's tokio runtime and must not block. `connect_timeout` limits them. Their errors
/// reach the caller as `Auth`, except for [`Unavailable`].
#[derive(Clone, Debug)]
#[must_use = "it does nothing until a builder gets it"]
pub struct Sasl(pub(crate) Login);

// The client catches the panics of callbacks. Builders that hold this stay usable in `catch_unwind`.
impl std::panic::UnwindSafe for Sasl {}
impl std::panic::RefUnwindSafe for Sasl {}

#[derive(Clone, Debug)]
pub(crate) enum Login {
    Password(PasswordMechanism, Callback<(String, String)>),
    Token(Callback<Token>),
}

/// A SASL mechanism with a user and a password.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum PasswordMechanism {
    /// PLAIN. It sends the password itself, so use it with TLS.
    Plain,
    /// SCRAM-SHA-256. It needs the feature `scram`.
    ScramSha256,
    /// SCRAM-SHA-512. It needs the feature `scram`.
    ScramSha512,
}

impl PasswordMechanism {
    /// From the weakest to the strongest.
    pub(crate) const ALL: [Self; 3] = [Self::Plain, Self::ScramSha256, Self::ScramSha512];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

impl Sasl {
    /// PLAIN. It sends the password itself, so use it with TLS.
    pub fn plain(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self::fixed(PasswordMechanism::Plain, user.into(), password.into())
    }

    /// SCRAM-SHA-256. It needs the feature `scram`.
    pub fn scram_sha_256(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self::fixed(PasswordMechanism::ScramSha256, user.into(), password.into())
    }

    /// SCRAM-SHA-512. It needs the feature `scram`.
    pub fn scram_sha_512(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self::fixed(PasswordMechanism::ScramSha512, user.into(), password.into())
    }

    /// Asks `callback` for the user and the password, for each new connection and each renewal of a session.
    pub fn password_callback<F>(
        mechanism: PasswordMechanism,
        callback: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(String, String), CallbackError>> + Send + 'static,
    {
        Self(Login::Password(mechanism, Hidden(Arc::new(move || callback().boxed()))))
    }

    /// OAUTHBEARER. Asks `callback` for a token, for each new connection and each renewal of a session, unless
    /// the last one is still fresh: see [`Token::expires_in`].
    pub fn oauth_bearer<F>(callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Token, CallbackError>> + Send + 'static,
    {
        Self(Login::Token(Hidden(Arc::new(move || callback().boxed()))))
    }

    pub(super) fn fixed(mechanism: PasswordMechanism, user: String, password: String) -> Self {
        Self::password_callback(mechanism, move || ready(Ok((user.clone(), password.clone()))))
    }

    /// The name of the mechanism.
    pub(crate) fn mechanism(&self) -> &'static str {
        match &self.0 {
            Login::Password(mechanism, _) => mechanism.name(),
            Login::Token(_) => "OAUTHBEARER",
        }
    }
}

/// A token for OAUTHBEARER.
#[derive(Clone, Debug)]
#[must_use]
pub struct Token {
    pub(crate) value: Hidden<String>,
    pub(crate) expires_in: Duration,
    pub(crate) extensions: BTreeMap<String, Hidden<String>>,
}

impl Token {
    /// A token as the identity provider issued it. White space around it is ignored.
    pub fn new(value: impl AsRef<str>) -> Self {
        let value = Hidden(value.as_ref().trim().to_owned());
        Self { value, expires_in: Duration::ZERO, extensions: BTreeMap::new() }
    }

    /// How long the token is still valid. All connections share it for half of this time, or until a broker
    /// refuses it. Default: the token is used once.
    pub fn expires_in(mut self, time: Duration) -> Self {
        self.expires_in = time;
        self
    }

    /// Adds an extension (KIP-342), such as `logicalCluster`. Its name consists of letters, and is not `auth`.
    pub fn extension(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.extensions.insert(name.into(), Hidden(value.into()));
        self
    }
}

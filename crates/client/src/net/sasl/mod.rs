//! SASL: gets the credentials, and exchanges the messages of a mechanism with a broker.

#[cfg(feature = "scram")]
#[doc(hidden)]
pub mod challenge;
mod oauth;
#[cfg(feature = "scram")]
mod scram;
pub(super) mod session;

use std::{panic::AssertUnwindSafe, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use ottla_protocol::{
    ErrorCode,
    messages::{
        sasl_authenticate::SaslAuthenticateRequest,
        sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse},
    },
};
use tokio::time::Instant;

use super::{connector::missing_feature, versions::Versions, wire::Wire};
use crate::{
    config::{
        PasswordMechanism, Sasl, Token, Unavailable,
        security::sasl::{Callback, Login},
    },
    error::{Error, ErrorKind, Reason},
};

/// The first version of SaslHandshake after which messages travel in SaslAuthenticate (Kafka 1.0).
const FRAMED_FROM: i16 = 1;
/// Errors quote at most this many characters of a broker's text.
const QUOTED_CHARS_MAX: usize = 300;
/// A longer session counts as this long, so that no time overflows.
const SESSION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Authenticates the connections of a client.
#[derive(Debug)]
pub(super) struct Authenticator {
    settings: Sasl,
    tokens: oauth::Tokens,
    #[cfg(feature = "scram")]
    scram: scram::Scram,
}

/// The credentials for one authentication.
pub(super) enum Credentials {
    Password { mechanism: PasswordMechanism, user: String, password: String },
    Token(Token),
}

impl Authenticator {
    pub(super) fn new(settings: Sasl) -> Result<Self, Error> {
        if settings.mechanism().starts_with("SCRAM") && !cfg!(feature = "scram") {
            return Err(missing_feature(settings.mechanism(), "scram"));
        }
        Ok(Self {
            settings,
            tokens: oauth::Tokens::default(),
            #[cfg(feature = "scram")]
            scram: scram::Scram::default(),
        })
    }

    /// The current credentials.
    pub(super) async fn credentials(&self) -> Result<Credentials, Error> {
        match &self.settings.0 {
            Login::Token(callback) => self.tokens.get(callback).await.map(Credentials::Token),
            Login::Password(mechanism, callback) => {
                let (user, password) = call(callback).await?;
                if [&user, &password].iter().any(|text| text.is_empty() || text.contains('\0')) {
                    return Err(refused("the user or the password is empty, or contains a zero byte"));
                }
                Ok(Credentials::Password { mechanism: *mechanism, user, password })
            }
        }
    }

    /// Authenticates on a connection without pending requests. Returns the end of the session, if it has one.
    ///
    /// # Errors
    /// `Auth` if one side refuses the other, or an error of the connection.
    pub(super) async fn authenticate(
        &self,
        wire: &mut Wire,
        versions: &Versions,
        credentials: Credentials,
    ) -> Result<Option<Instant>, Error> {
        const NO_SASL: &str =
            "the broker does not use SASL on this port: check the port and security.protocol";
        let no_sasl = || refused(NO_SASL).with_reason(Reason::SaslNotOffered);
        let name = self.settings.mechanism();
        let version = versions.newest::<SaslAuthenticateRequest>().map_err(|_| no_sasl())?;
        let answer = propose(wire, versions, name).await?;
        match answer.error_code {
            ErrorCode::NONE => {}
            ErrorCode::ILLEGAL_SASL_STATE => return Err(no_sasl()),
            _ => return Err(refused(format!("the broker does not offer {name}, only {}", offered(&answer)))),
        }
        let mut dialogue = Dialogue { wire, version, mechanism: name, ends_at: None };
        match credentials {
            Credentials::Token(token) => self.tokens.present(&mut dialogue, &token).await?,
            Credentials::Password { mechanism: PasswordMechanism::Plain, user, password } => {
                dialogue.say(format!("\0{user}\0{password}")).await?;
            }
            #[cfg(feature = "scram")]
            Credentials::Password { mechanism, user, password } => {
                self.scram.prove(&mut dialogue, mechanism, &user, password).await?;
            }
            #[cfg(not(feature = "scram"))]
            Credentials::Password { .. } => return Err(missing_feature(name, "scram")),
        }
        Ok(dialogue.ends_at)
    }
}

/// The messages of one authentication.
struct Dialogue<'a> {
    wire: &'a mut Wire,
    version: i16,
    mechanism: &'static str,
    /// The end of the session according to the last response.
    ends_at: Option<Instant>,
}

impl Dialogue<'_> {
    /// Sends a message and returns the broker's.
    async fn say(&mut self, message: String) -> Result<Bytes, Error> {
        // The broker starts the session after this time, so the computed end is never too late.
        let asked_at = Instant::now();
        let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
        let answer = self.wire.call(self.version, &request).await?;
        let code = answer.error_code;
        if !code.is_none() {
            let why = answer.error_message.filter(|it| !it.is_empty());
            let why = why.map_or_else(|| code.to_string(), |it| quote(&it));
            let kind = if code.is_retriable() { ErrorKind::Retriable } else { ErrorKind::Auth };
            let what = format!("the broker refused the credentials for {}: {why}", self.mechanism);
            return Err(Error::new(kind, what).with_code(code));
        }
        let lasts = u64::try_from(answer.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        self.ends_at = lasts.map(|ms| asked_at + Duration::from_millis(ms).min(SESSION_MAX));
        Ok(answer.auth_bytes)
    }
}

/// Proposes a mechanism.
pub(super) async fn propose(
    wire: &mut Wire,
    versions: &Versions,
    mechanism: &str,
) -> Result<SaslHandshakeResponse, Error> {
    let request = SaslHandshakeRequest { mechanism: mechanism.into(), ..Default::default() };
    wire.call(versions.from::<SaslHandshakeRequest>(FRAMED_FROM)?, &request).await
}

/// The broker's mechanisms, for an error.
pub(super) fn offered(answer: &SaslHandshakeResponse) -> String {
    quote(&answer.mechanisms.iter().map(|name| &**name).collect::<Vec<&str>>().join(", "))
}

/// The strongest of the offered mechanisms that takes a password.
pub(super) fn strongest_for_passwords(answer: &SaslHandshakeResponse) -> Option<&'static str> {
    let names = PasswordMechanism::ALL.map(PasswordMechanism::name);
    names.into_iter().rfind(|name| answer.mechanisms.iter().any(|it| **it == **name))
}

fn quote(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).take(QUOTED_CHARS_MAX).collect()
}

fn refused(what: impl Into<Box<str>>) -> Error {
    Error::new(ErrorKind::Auth, what)
}

async fn call<T>(callback: &Callback<T>) -> Result<T, Error> {
    let called = AssertUnwindSafe(async { callback.0().await }).catch_unwind().await;
    called.unwrap_or_else(|_| Err("it panicked".into())).map_err(|error| {
        let kind = if error.is::<Unavailable>() { ErrorKind::Retriable } else { ErrorKind::Auth };
        Error::because(kind, "the callback for credentials failed", error)
    })
}

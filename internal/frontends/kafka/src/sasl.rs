//! SASL: the messages that a client and the broker exchange until the broker knows the user.

use std::{fmt, sync::Arc, time::Duration};

use ottla_engine::{
    Broker,
    diagnostics::metrics::Connection,
    rules::{ClientFirst, Exchange, Mechanism, PlainMessage, ScramError},
};
use ottla_network::{Attempt, TokenCheck, TokenUser};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SaslMechanism {
    /// A password in clear text. Use it with TLS only.
    Plain,
    /// SCRAM, in which the password does not leave the client.
    Scram(Mechanism),
    /// A signed token of an identity provider.
    OAuthBearer,
}

impl SaslMechanism {
    pub const ALL: [Self; 4] =
        [Self::Plain, Self::Scram(Mechanism::Sha256), Self::Scram(Mechanism::Sha512), Self::OAuthBearer];

    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// The mechanism with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

/// An exchange of messages in one mechanism.
pub(crate) enum Dialogue {
    /// The client begins.
    Begun(SaslMechanism),
    /// The client must prove that it knows the password.
    Scram(Box<Exchange>),
}

/// The outcome of a client's message.
pub(crate) enum Step {
    /// The broker answers and waits for the next message.
    Next(Dialogue, Vec<u8>),
    /// The user is known.
    Done {
        user: String,
        /// The broker's last message.
        answer: Vec<u8>,
        /// How long this is valid, if not forever.
        expires_in: Option<Duration>,
    },
    /// The client is not who it claims to be, or does not follow the mechanism.
    Refused,
}

impl fmt::Debug for Dialogue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialogue")
    }
}

impl Dialogue {
    /// Handles the next message of the client.
    pub(crate) async fn step(
        self,
        message: &[u8],
        broker: &Arc<Broker>,
        connection: &Connection,
        attempt: &Attempt<'_>,
        listener: &str,
        tokens: Option<&dyn TokenCheck>,
    ) -> Step {
        match self {
            Self::Begun(SaslMechanism::Plain) => plain(message, connection, attempt, listener).await,
            Self::Begun(SaslMechanism::Scram(mechanism)) => match ClientFirst::parse(message) {
                Ok(first) => {
                    connection.claim(&first.user);
                    let credential = attempt.scram_credential(listener, &first.user, mechanism);
                    let (exchange, answer) = Exchange::begin(first, credential, &broker.random().next_16());
                    Step::Next(Self::Scram(Box::new(exchange)), answer)
                }
                Err(_) => Step::Refused,
            },
            Self::Scram(exchange) => {
                attempt.take_turn(exchange.user()).await;
                match exchange.finish(message) {
                    Ok((user, answer)) => Step::Done { user, answer, expires_in: None },
                    Err(ScramError::Invalid | ScramError::Extension | ScramError::Refused) => Step::Refused,
                }
            }
            Self::Begun(SaslMechanism::OAuthBearer) => {
                let token = bearer_token(message)
                    .and_then(|(token, claimed)| attempt.check_token(tokens?, token, claimed));
                match token {
                    Some(TokenUser { name, expires_in }) => {
                        Step::Done { user: name, answer: Vec::new(), expires_in: Some(expires_in) }
                    }
                    // Kafka first sends the error challenge of RFC 7628, which KafkaJS takes for a success.
                    None => Step::Refused,
                }
            }
        }
    }
}

async fn plain(message: &[u8], connection: &Connection, attempt: &Attempt<'_>, listener: &str) -> Step {
    let Ok(PlainMessage { user, password }) = PlainMessage::parse(message) else { return Step::Refused };
    connection.claim(user);
    match attempt.check_at(listener, user, password.as_bytes()).await {
        true => Step::Done { user: user.into(), answer: Vec::new(), expires_in: None },
        false => Step::Refused,
    }
}

/// The token in the first message of OAUTHBEARER (RFC 7628), and the user that the client claims to be. The message has a
/// header, then pairs of names and values between bytes 1.
pub(crate) fn bearer_token(message: &[u8]) -> Option<(&str, Option<&str>)> {
    let text = str::from_utf8(message).ok()?;
    let mut parts = text.split('\x01');
    let header = parts.next()?.strip_prefix("n,")?.strip_suffix(',')?;
    let claimed = header.strip_prefix("a=").filter(|name| !name.is_empty());
    let authorization = parts.find_map(|part| part.strip_prefix("auth="))?;
    let (scheme, token) = authorization.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| (token.trim(), claimed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_found() {
        for (message, token) in [
            ("n,,\x01auth=Bearer abc\x01\x01", Some(("abc", None))),
            ("n,a=me,\x01host=x\x01auth=bearer a.b\x01\x01", Some(("a.b", Some("me")))),
            ("n,,\x01auth=Basic abc\x01\x01", None),
            ("auth=Bearer abc", None),
            ("", None),
        ] {
            assert_eq!(bearer_token(message.as_bytes()), token, "{message:?}");
        }
    }
}

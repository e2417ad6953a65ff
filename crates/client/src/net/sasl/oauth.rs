//! OAUTHBEARER (RFC 7628), with extensions (KIP-342).

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Dialogue, call, quote, refused};
use crate::{
    config::{Token, security::sasl::Callback},
    error::{Error, ErrorKind},
};

/// The token that the connections of a client share.
#[derive(Debug, Default)]
pub(super) struct Tokens {
    /// The last token, and when it was requested.
    last: Mutex<Option<(Token, Instant)>>,
    /// Held during the callback, so that connections that open together cause one call.
    turn: tokio::sync::Mutex<()>,
}

impl Tokens {
    pub(super) async fn get(&self, callback: &Callback<Token>) -> Result<Token, Error> {
        let turn = self.turn.lock().await;
        let last = self.last.lock().clone();
        match last {
            Some((token, at)) if at.elapsed() < token.expires_in / 2 => return Ok(token),
            // These tokens are not shared, so the others gain nothing by waiting.
            Some((token, _)) if token.expires_in.is_zero() => drop(turn),
            _ => {}
        }
        let at = Instant::now();
        let token = match call(callback).await {
            Ok(token) => token,
            Err(error) => {
                let valid = self.last.lock().clone().filter(|(token, at)| at.elapsed() < token.expires_in);
                return valid.map(|(token, _)| token).ok_or(error);
            }
        };
        *self.last.lock() = Some((token.clone(), at));
        Ok(token)
    }

    /// Sends the token, and forgets it if it is refused.
    pub(super) async fn present(&self, dialogue: &mut Dialogue<'_>, token: &Token) -> Result<(), Error> {
        let presenting = async {
            let objection = dialogue.say(message(token)?).await?;
            if objection.is_empty() {
                return Ok(());
            }
            // The broker waits for this acknowledgement, and answers it with an error.
            let _ = dialogue.say("\x01".into()).await;
            Err(refused(format!(
                "the broker refused the token: {}",
                quote(&String::from_utf8_lossy(&objection))
            )))
        };
        presenting.await.inspect_err(|error| {
            if error.kind() == ErrorKind::Auth {
                self.last.lock().take_if(|(last, _)| last.value == token.value);
            }
        })
    }
}

fn message(token: &Token) -> Result<String, Error> {
    let consists_of =
        |text: &str, allowed: fn(&u8) -> bool| !text.is_empty() && text.as_bytes().iter().all(allowed);
    if !consists_of(&token.value.0, u8::is_ascii_graphic) {
        return Err(refused("the token must consist of printable ASCII characters, without spaces"));
    }
    let mut message = format!("n,,\x01auth=Bearer {}\x01", token.value.0);
    for (name, value) in &token.extensions {
        let is_name = name != "auth" && consists_of(name, u8::is_ascii_alphabetic);
        if !is_name || !consists_of(&value.0, |byte| byte.is_ascii_graphic() || b" \t\r\n".contains(byte)) {
            return Err(refused(format!(
                "the extension {name:?} needs a name of letters other than auth, and a value of printable ASCII"
            )));
        }
        message += &format!("{name}={}\x01", value.0);
    }
    Ok(message + "\x01")
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use super::*;
    use crate::config::security::Hidden;

    #[tokio::test(start_paused = true)]
    async fn a_valid_token_serves_while_the_callback_fails() {
        let failing: Callback<Token> = Hidden(Arc::new(|| Box::pin(async { Err("unavailable".into()) })));
        let tokens = Tokens::default();
        *tokens.last.lock() = Some((Token::new("old").expires_in(Duration::from_secs(60)), Instant::now()));
        for is_valid in [true, false] {
            tokio::time::advance(Duration::from_secs(40)).await;
            assert_eq!(tokens.get(&failing).await.is_ok(), is_valid);
        }
    }

    #[test]
    fn extensions_follow_the_token_and_cannot_add_fields() {
        let with = |name, value| message(&Token::new("a.b\n").extension(name, value));
        assert_eq!(with("pool", "x y").unwrap(), "n,,\x01auth=Bearer a.b\x01pool=x y\x01\x01");
        for (name, value) in [("auth", "x"), ("a=b", "x"), ("", "x"), ("pool", "x\x01y=z")] {
            assert!(with(name, value).is_err(), "{name}");
        }
        assert!(message(&Token::new("a\x01b=c")).is_err());
    }
}

//! HTTP Basic authentication, with the users of the broker.

use std::cell::Cell;

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::StatusCode;
use ottla_engine::metrics::Connection;
use ottla_network::{Login, PasswordHash};

use crate::{reply::Error, services::Services};

/// The user in an `Authorization` header, if its password is correct.
///
/// `proven` has the password that has already succeeded on this connection. It needs no turn, so the failures of other clients behind
/// the same proxy do not delay it.
pub(crate) async fn user(
    services: &Services,
    header: Option<&str>,
    connection: &Connection,
    proven: &Cell<Option<PasswordHash>>,
) -> Result<String, Error> {
    let (broker, peer) = (services.broker(), connection.peer);
    let refused = |why| Error::new(StatusCode::UNAUTHORIZED, why);
    let (user, password) = header
        .and_then(parse)
        .ok_or_else(|| refused("this needs the name and password of a user of the broker"))?;
    connection.claim(&user);
    let hash = Some(services.passwords.hash(&user, password.as_bytes()));
    if proven.get() == hash {
        return Ok(user);
    }
    let delay = broker.settings().failed_authentication_delay;
    let attempt = services.passwords.attempt(peer, Login::Request, delay).await;
    let is_correct = attempt.check(&user, password.as_bytes()).await;
    proven.set(hash.filter(|_| is_correct));
    if !is_correct {
        broker.notices().failed("authentication over HTTP", &format_args!("the client is {peer}"));
    }
    attempt.end(is_correct).await;
    if is_correct { Ok(user) } else { Err(refused("the user or the password is wrong")) }
}

fn parse(header: &str) -> Option<(String, String)> {
    let (_, encoded) = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    decoded.split_once(':').map(|(user, password)| (user.into(), password.into()))
}

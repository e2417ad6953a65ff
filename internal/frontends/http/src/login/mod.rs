//! Authenticates the users of the broker. Programs send a password with each request (HTTP Basic). The console signs in once,
//! and then sends the cookie of its session.

mod cookie;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;

use std::{
    net::SocketAddr,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::{
    StatusCode,
    header::{HeaderValue, SET_COOKIE, WWW_AUTHENTICATE},
    http::request::Parts,
};
use ottla_engine::{Broker, metrics::Listed};
use ottla_network::Login;
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;

use crate::{
    guard::header,
    peer::Peer,
    reply::{Answer, Error, Reply},
    request::parse_json,
    services::Services,
    sessions::Session,
};

/// POST signs in, and DELETE signs out.
pub(crate) const SESSION_PATH: &str = "/api/v1/session";
/// The console sends this header with each request.
const CONSOLE_HEADER: &str = "ottla-console";
/// How often a stream checks that its session goes on.
const SESSION_CHECK_PAUSE: Duration = Duration::from_millis(500);

/// The authenticated user of a request.
pub(crate) struct User {
    pub(crate) name: String,
    broker: Arc<Broker>,
    /// Lets the broker end the request when it removes or disconnects the user.
    listed: Listed,
    session: Option<Weak<Session>>,
}

impl User {
    pub(crate) fn has_session(&self) -> bool {
        self.session.is_some()
    }

    /// Whether the user was removed or disconnected since the request began, or its session has ended.
    pub(crate) fn is_revoked(&self) -> bool {
        let has_ended =
            |session: &Weak<Session>| !session.upgrade().is_some_and(|it| is_valid(&self.broker, &it));
        self.listed.is_revoked() || self.session.as_ref().is_some_and(has_ended)
    }

    /// Completes when the request [is revoked](Self::is_revoked).
    pub(crate) async fn revoked(self) {
        while !self.is_revoked() {
            tokio::select! {
                () = self.listed.close.notified() => {}
                () = sleep(SESSION_CHECK_PAUSE), if self.has_session() => {}
            }
        }
    }
}

/// The user of the request's session, or else the one in its `Authorization` header.
pub(crate) async fn user(services: &Services, head: &Parts, peer: &Peer) -> Result<User, Error> {
    let broker = services.broker().clone();
    let listed = list(&broker, peer);
    for session in cookie::tokens(head).filter_map(|token| services.sessions.get(token)) {
        listed.claim(&session.user);
        if is_valid(&broker, &session) {
            return Ok(User {
                name: session.user.clone(),
                broker,
                listed,
                session: Some(Rc::downgrade(&session)),
            });
        }
    }
    let (name, password) = header(&head.headers, "authorization")
        .and_then(parse_basic)
        .ok_or_else(|| refused("this needs the name and password of a user of the broker"))?;
    listed.claim(&name);
    check_password(services, &name, &password, peer).await?;
    Ok(User { name, broker, listed, session: None })
}

/// Starts a session, which replaces the browser's earlier one.
pub(crate) async fn sign_in(services: &Services, head: &Parts, body: &[u8], peer: &Peer) -> Answer {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        user: String,
        password: String,
    }
    let (Body { user, password }, broker) = (parse_json(body)?, services.broker());
    let listed = list(broker, peer);
    listed.claim(&user);
    // The key is read first, so that a change of the password during the check ends the session.
    let key = broker.security().password_credential(&user).stored_key;
    check_password(services, &user, &password, peer).await?;
    peer.is_admitted.set(true);
    cookie::tokens(head).for_each(|token| services.sessions.end(token));
    let reply = Reply::json(&json!({ "user": user }));
    let token =
        services.sessions.start(Session { user, key, listed, started: broker.clock().monotonic() })?;
    Ok(reply.with_header(SET_COOKIE, cookie::set(head, peer.has_tls.get(), Some(&token))?))
}

/// Ends the request's session, if it has one.
pub(crate) fn sign_out(services: &Services, head: &Parts, peer: &Peer) -> Answer {
    cookie::tokens(head).for_each(|token| services.sessions.end(token));
    Ok(Reply::json(&json!({})).with_header(SET_COOKIE, cookie::set(head, peer.has_tls.get(), None)?))
}

/// Makes status 401 ask for a password. The console and its downloads get no challenge: the browser would open its own dialog.
pub(crate) fn challenge(head: &Parts, refusal: Reply) -> Reply {
    let is_console = head.headers.contains_key(CONSOLE_HEADER)
        || head.uri.path() == SESSION_PATH
        || cookie::tokens(head).next().is_some();
    if refusal.status != StatusCode::UNAUTHORIZED || is_console {
        return refusal;
    }
    let basic = HeaderValue::from_static(r#"Basic realm="Ottla", charset="UTF-8""#);
    refusal.with_header(WWW_AUTHENTICATE, basic)
}

fn list(broker: &Broker, peer: &Peer) -> Listed {
    broker.metrics().http_requests.add(peer.address, "HTTP", "", broker.clock().wall())
}

fn is_valid(broker: &Broker, session: &Session) -> bool {
    session.lasts(broker.clock().monotonic())
        && broker.security().password_credential(&session.user).stored_key == session.key
}

/// A password that has already succeeded on this connection needs no turn, so the failures of other clients behind the same
/// proxy do not delay it.
async fn check_password(services: &Services, user: &str, password: &str, peer: &Peer) -> Result<(), Error> {
    let broker = services.broker();
    let hash = Some(services.passwords.hash(user, password.as_bytes()));
    if peer.proven.get() == hash {
        return Ok(());
    }
    let address = SocketAddr::new(peer.address.ip().to_canonical(), peer.address.port());
    let delay = broker.settings().failed_authentication_delay;
    let attempt = services.passwords.attempt(address, Login::Request, delay).await;
    let is_correct = attempt.check(user, password.as_bytes()).await;
    peer.proven.set(hash.filter(|_| is_correct));
    if !is_correct {
        // No condition: the end of the attempt raises it. This line names the protocol.
        broker.notices().failed("authentication over HTTP", &format_args!("the client is {address}"));
    }
    attempt.end(is_correct).await;
    if is_correct { Ok(()) } else { Err(refused("the user or the password is wrong")) }
}

fn refused(why: &str) -> Error {
    Error::new(StatusCode::UNAUTHORIZED, why)
}

fn parse_basic(header: &str) -> Option<(String, String)> {
    let (_, encoded) = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    decoded.split_once(':').map(|(user, password)| (user.into(), password.into()))
}

//! Authenticates the users of the broker. Programs send a password (Basic) or a signed token (Bearer) with each request. The
//! console signs in once, and then sends the cookie of its session.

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
use ottla_engine::{Broker, diagnostics::metrics::Listed};
use ottla_network::{Attempt, Login, TokenCheck, TokenUser};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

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
/// The longest time that a request with a token lasts. A token may name an expiry that no timer can hold.
const TOKEN_REQUEST_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The checks of the Kafka listeners with OAUTHBEARER, for each kind of connection. The first that accepts a token names its user.
#[derive(Default)]
pub struct TokenChecks {
    pub http: Vec<Arc<dyn TokenCheck>>,
    pub https: Vec<Arc<dyn TokenCheck>>,
}

impl TokenChecks {
    pub(crate) fn of(&self, peer: &Peer) -> &[Arc<dyn TokenCheck>] {
        if peer.has_tls.get() { &self.https } else { &self.http }
    }
}

/// The authenticated user of a request.
pub(crate) struct User {
    pub(crate) name: String,
    broker: Arc<Broker>,
    /// Lets the broker end the request when it removes or disconnects the user.
    listed: Listed,
    session: Option<Weak<Session>>,
    token_expiry: Option<Instant>,
}

impl User {
    pub(crate) fn has_session(&self) -> bool {
        self.session.is_some()
    }

    /// Whether the user was removed or disconnected since the request began, or its session or token has ended.
    pub(crate) fn is_revoked(&self) -> bool {
        let has_ended =
            |session: &Weak<Session>| !session.upgrade().is_some_and(|it| is_valid(&self.broker, &it));
        self.listed.is_revoked()
            || self.session.as_ref().is_some_and(has_ended)
            || self.token_expiry.is_some_and(|it| it <= Instant::now())
    }

    /// Completes when the request [is revoked](Self::is_revoked).
    pub(crate) async fn revoked(self) {
        while !self.is_revoked() {
            let next_check = self.token_expiry.unwrap_or_else(|| Instant::now() + SESSION_CHECK_PAUSE);
            tokio::select! {
                () = self.listed.close.notified() => {}
                () = sleep_until(next_check), if self.has_session() || self.token_expiry.is_some() => {}
            }
        }
    }
}

/// The user of the request's session, or else the one in its `Authorization` header.
pub(crate) async fn user(
    services: &Services,
    checks: &[Arc<dyn TokenCheck>],
    head: &Parts,
    peer: &Peer,
) -> Result<User, Error> {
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
                token_expiry: None,
            });
        }
    }
    if let Some(token) = bearer_token(checks, head) {
        let TokenUser { name, expires_in } = check_token(services, checks, token, peer).await?;
        listed.claim(&name);
        let token_expiry = Some(Instant::now() + expires_in.min(TOKEN_REQUEST_MAX));
        return Ok(User { name, broker, listed, session: None, token_expiry });
    }
    let or_token = match (checks.is_empty(), bearer_header(head)) {
        (false, None) => ", or a bearer token",
        (true, Some(_)) => {
            ". A token needs a listener with OAUTHBEARER, and any client certificate that this listener requires"
        }
        _ => "",
    };
    let anonymous = || match cookie::tokens(head).next() {
        Some(token) => refused(&format!("your session has ended, {}", why_ended(services, token))),
        None => refused(&format!("this needs the name and password of a user of the broker{or_token}")),
    };
    let (name, password) =
        header(&head.headers, "authorization").and_then(parse_basic).ok_or_else(anonymous)?;
    listed.claim(&name);
    check_password(services, &name, &password, peer).await?;
    Ok(User { name, broker, listed, session: None, token_expiry: None })
}

/// Starts a session, which replaces the browser's earlier one.
pub(crate) async fn sign_in(services: &Services, head: &Parts, body: &[u8], peer: &Peer) -> Answer {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        user: String,
        password: String,
    }
    let Body { user, password } = parse_json(body)?;
    let broker = services.broker();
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

/// Makes status 401 ask for a password, or for another token. The console and its downloads get no challenge:
/// the browser would open its own dialog.
pub(crate) fn challenge(checks: &[Arc<dyn TokenCheck>], head: &Parts, refusal: Reply) -> Reply {
    if refusal.status != StatusCode::UNAUTHORIZED || is_from_console(head) {
        return refusal;
    }
    let challenge = match bearer_token(checks, head) {
        Some(_) => r#"Bearer realm="Ottla", error="invalid_token""#,
        None => r#"Basic realm="Ottla", charset="UTF-8""#,
    };
    refusal.with_header(WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
}

fn is_from_console(head: &Parts) -> bool {
    head.headers.contains_key(CONSOLE_HEADER)
        || head.uri.path() == SESSION_PATH
        || cookie::tokens(head).next().is_some()
}

fn list(broker: &Broker, peer: &Peer) -> Listed {
    broker.metrics().http_requests.add(peer.address, "HTTP", "", broker.clock().wall())
}

fn is_valid(broker: &Broker, session: &Session) -> bool {
    session.lasts(broker.clock().monotonic())
        && broker.security().password_credential(&session.user).stored_key == session.key
}

/// The reason why the session with this token is no longer valid.
fn why_ended(services: &Services, token: &str) -> &'static str {
    let broker = services.broker();
    match services.sessions.get(token) {
        None => "for example because the broker has restarted",
        Some(session) if broker.security().password_credential(&session.user).stored_key != session.key => {
            "because your password was changed, or your user was removed"
        }
        Some(session) if session.listed.is_revoked() => "because your user was disconnected",
        Some(_) => "because it has expired",
    }
}

/// A password that has already succeeded on this connection needs no turn, so the failures of other clients behind the same
/// proxy do not delay it.
async fn check_password(services: &Services, user: &str, password: &str, peer: &Peer) -> Result<(), Error> {
    let hash = Some(services.passwords.hash(user, password.as_bytes()));
    if peer.proven.get() == hash {
        return Ok(());
    }
    let attempt = begin_attempt(services, peer);
    let is_correct = attempt.check(user, password.as_bytes()).await;
    peer.proven.set(hash.filter(|_| is_correct));
    if !is_correct {
        return Err(fail(services, attempt, peer, "the user or the password is wrong").await);
    }
    attempt.end(true).await;
    Ok(())
}

/// Nobody can guess a signature, so a valid token needs no turn. Expired tokens from the same address then do not delay it.
async fn check_token(
    services: &Services,
    checks: &[Arc<dyn TokenCheck>],
    token: &str,
    peer: &Peer,
) -> Result<TokenUser, Error> {
    let results = || checks.iter().map(|it| services.passwords.check_token(&**it, token));
    let mut reasons = Vec::new();
    for result in results() {
        match result {
            Ok(user) => return Ok(user),
            Err(why) => reasons.push(why),
        }
    }
    if !checks.iter().any(|it| it.has_keys()) {
        return Err(Error::unavailable("the broker has no keys of the identity provider; try again"));
    }
    let attempt = begin_attempt(services, peer);
    reasons.dedup();
    let why = format!("the token is refused: {}", reasons.join("; for another listener, "));
    let error = fail(services, attempt, peer, &why).await;
    // The provider's new key may have arrived during the delay, and serializers do not repeat a request after status 401.
    results().find_map(Result::ok).ok_or(error)
}

fn begin_attempt<'a>(services: &'a Services, peer: &Peer) -> Attempt<'a> {
    let delay = services.broker().settings().failed_authentication_delay;
    services.passwords.attempt(address(peer), Login::Request, delay)
}

/// Records a failed login, and returns after its delay.
async fn fail(services: &Services, attempt: Attempt<'_>, peer: &Peer, why: &str) -> Error {
    let broker = services.broker();
    let address = address(peer);
    // No condition: the end of the attempt raises it. This line names the protocol.
    broker.notices().failed("authentication over HTTP", &format_args!("the client is {address}, and {why}"));
    attempt.end(false).await;
    refused(why)
}

fn address(peer: &Peer) -> SocketAddr {
    SocketAddr::new(peer.address.ip().to_canonical(), peer.address.port())
}

fn refused(why: &str) -> Error {
    Error::new(StatusCode::UNAUTHORIZED, why)
}

/// The rest of an `Authorization` header with this scheme.
fn credentials<'a>(header: &'a str, scheme: &str) -> Option<&'a str> {
    header
        .split_once(' ')
        .filter(|(given, _)| given.eq_ignore_ascii_case(scheme))
        .map(|(_, rest)| rest.trim())
}

/// The token to check. A proxy may add its own token to each request of the console, and that must not hide the login page.
fn bearer_token<'a>(checks: &[Arc<dyn TokenCheck>], head: &'a Parts) -> Option<&'a str> {
    bearer_header(head).filter(|_| !checks.is_empty() && !is_from_console(head))
}

fn bearer_header(head: &Parts) -> Option<&str> {
    credentials(header(&head.headers, "authorization")?, "bearer")
}

fn parse_basic(header: &str) -> Option<(String, String)> {
    let decoded = String::from_utf8(STANDARD.decode(credentials(header, "basic")?).ok()?).ok()?;
    decoded.split_once(':').map(|(user, password)| (user.into(), password.into()))
}

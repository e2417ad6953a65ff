//! Gives a listener the keys of its identity provider, for clients that authenticate with OAUTHBEARER or over HTTP.
//!
//! `source` reads the keys from a file or a server. The check of a token is in `ottla_security::token`.
//!
//! A thread reads the keys again from time to time, and when a token names an unknown one. No network thread waits for
//! it: the client is refused, and can try again.

mod source;

use std::{
    convert::Infallible,
    fmt, io,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, TryRecvError, channel, sync_channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_engine::settings::{BROKER, BrokerSettings, Setting, Value};
use ottla_health::catalogue::{TOKEN_KEYS_MISSING, TOKEN_KEYS_OUTDATED};
use ottla_kafka::{TokenCheck, TokenUser};
use ottla_security::token::{self, ANY_ISSUER, Keys, Refusal, Rules};
use ottla_storage::{
    Clock,
    conditions::{Case, Cause, Conditions},
};
use parking_lot::RwLock;
use thiserror::Error;

use self::source::{Source, SourceError};

/// The setting with the address of the keys.
pub const ADDRESS: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
/// How long a start waits for the keys of a server. Java's clients do not try again after a refusal, so it must wait a little.
const START_WAIT_MAX: Duration = Duration::from_secs(2);

/// Why tokens cannot be checked.
#[derive(Debug, Error)]
pub enum TokenError {
    /// The address of the keys is wrong, or the file cannot be used.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// Nothing could verify a token.
    #[error("OAUTHBEARER needs the address of the identity provider's keys")]
    Missing,
    /// Every token of a provider names its issuer, so the broker would refuse them all.
    #[error(
        "an identity provider can sign the tokens of other organisations with the same keys. Set {ISSUER} to the claim iss of \
         your tokens, or to {ANY_ISSUER} to accept every issuer"
    )]
    NoIssuer,
    /// The system refuses a thread.
    #[error("cannot start the thread that reads the keys: {0}")]
    Thread(#[from] io::Error),
}

/// Starts to check tokens according to these settings. If a server does not send the keys within
/// [`START_WAIT_MAX`], clients with tokens are refused until it does. `has_certificates` tells whether any listener takes certificates.
///
/// # Errors
/// [`TokenError`]. An unusable file is an error too, because it does not become usable by itself.
pub fn checker(
    listener: &str,
    settings: &BrokerSettings,
    has_certificates: bool,
    clock: Arc<dyn Clock>,
    conditions: &Conditions,
) -> Result<Arc<dyn TokenCheck>, TokenError> {
    let address = text(settings, ADDRESS).ok_or(TokenError::Missing)?;
    let source = Source::new(&address)?;
    let first = matches!(source, Source::File(_)).then(|| source.read()).transpose()?;
    let report = KeyReport { conditions: conditions.clone(), subject: format!("listener {listener}") };
    let rules = rules(settings, has_certificates);
    if matches!(source, Source::Https(..)) && rules.issuer.is_none() {
        return Err(TokenError::NoIssuer);
    }
    Ok(Arc::new(Tokens::start(source, first, rules, Pace::new(settings), clock, report)?))
}

/// The effective value of a setting.
fn value(settings: &BrokerSettings, name: &str) -> Option<Value> {
    settings.given(name).cloned().or_else(|| Setting::find(BROKER, name)?.default_value())
}

/// The effective value of a text, if it is not empty.
fn text(settings: &BrokerSettings, name: &str) -> Option<String> {
    value(settings, name).map(|value| value.to_string()).filter(|text| !text.is_empty())
}

/// The effective value of a number that is not negative.
fn number(settings: &BrokerSettings, name: &str) -> u64 {
    match value(settings, name) {
        Some(Value::Number(number)) => u64::try_from(number).unwrap_or(0),
        _ => 0,
    }
}

fn rules(settings: &BrokerSettings, has_certificates: bool) -> Rules {
    Rules {
        audiences: match value(settings, "sasl.oauthbearer.expected.audience") {
            Some(Value::List(names)) => names,
            _ => Vec::new(),
        },
        issuer: text(settings, ISSUER),
        user_claim: text(settings, "sasl.oauthbearer.sub.claim.name").unwrap_or_else(|| "sub".into()),
        user_prefix: value(settings, "sasl.oauthbearer.user.prefix").map(|it| it.to_string()),
        has_certificates,
        clock_skew: Duration::from_secs(number(settings, "sasl.oauthbearer.clock.skew.seconds")),
    }
}

/// How often the keys are read.
#[derive(Clone, Copy, Debug)]
struct Pace {
    /// The time between two reads if nothing else happens.
    refresh: Duration,
    /// The minimum time between two reads. It doubles after each read without new keys, up to `pause_max`.
    pause: Duration,
    pause_max: Duration,
}

impl Pace {
    fn new(settings: &BrokerSettings) -> Self {
        let millis = |name: &str| Duration::from_millis(number(settings, name));
        // Not even a setting of 0 lets clients keep the thread busy.
        let pause = millis("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms").max(Duration::from_millis(1));
        let pause_max = millis("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms").max(pause);
        Self { refresh: millis("sasl.oauthbearer.jwks.endpoint.refresh.ms").max(pause), pause, pause_max }
    }
}

/// The check of tokens, with the keys that were read last.
struct Tokens {
    keys: Arc<RwLock<Arc<Keys>>>,
    rules: Rules,
    clock: Arc<dyn Clock>,
    /// Asks the thread to read the keys. It has space for one request.
    unknown_key: SyncSender<()>,
    /// Ends the thread when this is dropped.
    _end: Sender<Infallible>,
    /// Must be the last field: the thread ends only after both senders are dropped.
    _thread: ReaderThread,
}

/// Dropping it cancels the request of the thread that reads the keys, and waits for that thread.
struct ReaderThread(Source, Option<JoinHandle<()>>);

impl Drop for ReaderThread {
    fn drop(&mut self) {
        if let Source::Https(_, client) = &self.0 {
            client.cancel();
        }
        // A thread that panicked has already reported that.
        let _ = self.1.take().map(JoinHandle::join);
    }
}

impl Tokens {
    /// Without `first`, the thread reads the first keys.
    fn start(
        source: Source,
        first: Option<Keys>,
        rules: Rules,
        pace: Pace,
        clock: Arc<dyn Clock>,
        report: KeyReport,
    ) -> io::Result<Self> {
        let (unknown_key, wanted) = sync_channel(1);
        let (end, ended) = channel();
        let (attempt, attempted) = channel::<Infallible>();
        let attempt = first.is_none().then_some(attempt);
        let keys = Arc::new(RwLock::new(Arc::new(first.unwrap_or_default())));
        let reader = Reader { source: source.clone(), keys: keys.clone(), pace, wanted, ended, report };
        let thread = thread::Builder::new().name("token-keys".into()).spawn(move || {
            let is_read = attempt.is_none() || reader.read().is_some();
            drop(attempt);
            reader.run(is_read);
        })?;
        if attempted.recv_timeout(START_WAIT_MAX) == Err(RecvTimeoutError::Timeout) {
            // No condition: the thread raises one if its request fails.
            tracing::warn!("clients with tokens are refused until the server of {ADDRESS} answers");
        }
        Ok(Self { keys, rules, clock, unknown_key, _end: end, _thread: ReaderThread(source, Some(thread)) })
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

impl TokenCheck for Tokens {
    fn check(&self, token: &str) -> Result<TokenUser, String> {
        let keys = self.keys.read().clone();
        let checked = token::check(token, &keys, &self.rules, self.clock.wall().0);
        if checked == Err(Refusal::UnknownKey) {
            // If this fails, the thread has such a request already.
            let _ = self.unknown_key.try_send(());
        }
        checked.map_err(|why| match self.has_keys() {
            true => why.to_string(),
            false => "the broker has no keys of the identity provider".into(),
        })
    }

    fn shares_names(&self) -> bool {
        self.rules.user_prefix.as_deref() == Some("")
    }

    fn has_prefix(&self) -> bool {
        self.rules.user_prefix.as_ref().is_some_and(|it| !it.is_empty())
    }

    fn has_keys(&self) -> bool {
        **self.keys.read() != Keys::default()
    }
}

/// The thread that reads the keys.
struct Reader {
    source: Source,
    keys: Arc<RwLock<Arc<Keys>>>,
    pace: Pace,
    wanted: Receiver<()>,
    ended: Receiver<Infallible>,
    report: KeyReport,
}

/// The conditions about the keys of one listener.
struct KeyReport {
    conditions: Conditions,
    subject: String,
}

impl KeyReport {
    /// Raises at most one cause, and ends the other.
    fn set(&self, present: Option<&Cause>, detail: &dyn fmt::Display) {
        for cause in [&TOKEN_KEYS_MISSING, &TOKEN_KEYS_OUTDATED] {
            if present.is_some_and(|it| it.code == cause.code) {
                self.conditions.raise(cause, Case::new(&self.subject, detail));
            } else {
                self.conditions.clear(cause, &self.subject);
            }
        }
    }
}

impl Reader {
    /// Reads the keys, and reports the outcome. Returns whether they differ, or `None` if it has got none.
    fn read(&self) -> Option<bool> {
        let read = read_again(&self.source, &self.keys);
        let has_keys = **self.keys.read() != Keys::default();
        // The stop may have cancelled the request.
        if self.ended.try_recv() == Err(TryRecvError::Empty) {
            match &read {
                Ok(_) if has_keys => self.report.set(None, &""),
                Ok(_) => self.report.set(Some(&TOKEN_KEYS_MISSING), &SourceError::Content(Keys::NONE)),
                Err(error) if has_keys => self.report.set(Some(&TOKEN_KEYS_OUTDATED), error),
                Err(error) => self.report.set(Some(&TOKEN_KEYS_MISSING), error),
            }
        }
        read.ok().filter(|_| has_keys)
    }

    fn run(self, mut is_read: bool) {
        let mut pause = self.pace.pause;
        while self.ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            // After a failure, the next attempt does not wait for a client.
            if is_read && self.wanted.recv_timeout(self.pace.refresh) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
            let read = self.read();
            pause = if read == Some(true) { self.pace.pause } else { (pause * 2).min(self.pace.pause_max) };
            is_read = read.is_some();
        }
    }
}

/// Replaces the keys by those of the source, if it can be read. Returns whether they differ.
fn read_again(source: &Source, keys: &RwLock<Arc<Keys>>) -> Result<bool, SourceError> {
    let new = match source.read() {
        // The provider has withdrawn its keys.
        Err(SourceError::Content(Keys::NONE)) => Keys::default(),
        read => read?,
    };
    let is_new = new != **keys.read();
    *keys.write() = Arc::new(new);
    Ok(is_new)
}

#[cfg(test)]
mod tests {
    use std::{fs, net::TcpListener, path::Path, time::Instant};

    use ottla_outbound::HttpClient;
    use ottla_security::token::Issuer;
    use ottla_storage::ManualClock;
    use ottla_testing_internal::eventually;
    use serde_json::json;

    use super::*;

    const PACE: Pace = Pace {
        refresh: Duration::from_secs(3600),
        pause: Duration::from_millis(1),
        pause_max: Duration::from_millis(8),
    };

    fn report() -> KeyReport {
        KeyReport { conditions: Conditions::new(Arc::new(ManualClock::at(0))), subject: "listener A".into() }
    }

    fn start(path: &Path, first: Option<Keys>, report: KeyReport) -> Tokens {
        let rules = Rules { user_claim: "sub".into(), ..Rules::default() };
        Tokens::start(Source::File(path.into()), first, rules, PACE, Arc::new(ManualClock::at(5_000)), report)
            .unwrap()
    }

    fn token(issuer: &Issuer) -> String {
        issuer.token(&json!({"sub": "alice", "iat": 1, "exp": 10}))
    }

    /// Tries until the token is valid, as a client does.
    #[expect(clippy::disallowed_methods, reason = "a limit for the test")]
    fn wait(tokens: &Tokens, token: &str) {
        let begun = Instant::now();
        while tokens.check(token).is_err() {
            assert!(begun.elapsed() < Duration::from_secs(30), "the token stays invalid");
            thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn new_keys_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        let (old, new) = (Issuer::new("old"), Issuer::new("new"));
        fs::write(&path, old.document()).unwrap();
        let tokens = start(&path, Source::File(path.clone()).read().ok(), report());
        let user = TokenUser { name: "alice".into(), expires_in: Duration::from_secs(5) };
        assert_eq!(tokens.check(&token(&old)), Ok(user));
        assert!(tokens.check(&token(&new)).is_err());
        fs::write(&path, new.document()).unwrap();
        wait(&tokens, &token(&new));
        assert!(tokens.check(&token(&old)).is_err());
        // Damage does not replace keys that work.
        fs::write(&path, "{").unwrap();
        assert!(read_again(&Source::File(path.clone()), &tokens.keys).is_err());
        assert!(tokens.check(&token(&new)).is_ok());
        fs::write(&path, r#"{"keys": []}"#).unwrap();
        let keys = RwLock::new(Arc::new(Keys::parse(new.document().as_bytes()).unwrap()));
        read_again(&Source::File(path), &keys).unwrap();
        assert!(!keys.read().has_id("new"), "the provider has withdrawn it");
    }

    #[test]
    fn keys_that_appear_later_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        let issuer = Issuer::new("k1");
        let report = report();
        let conditions = report.conditions.clone();
        let cases = || ["token-keys-missing", "token-keys-outdated"].map(|code| conditions.cases(code).len());
        let tokens = start(&path, None, report);
        assert!(eventually(|| cases() == [1, 0]));
        assert!(tokens.check(&token(&issuer)).is_err());
        fs::write(&path, issuer.document()).unwrap();
        wait(&tokens, &token(&issuer));
        let stranger = token(&Issuer::new("k2"));
        for (document, expected) in [("{", [0, 1]), (r#"{"keys": []}"#, [1, 0]), (&issuer.document(), [0, 0])]
        {
            fs::write(&path, document).unwrap();
            assert!(eventually(|| tokens.check(&stranger).is_err() && cases() == expected), "{document}");
        }
    }

    #[test]
    fn settings_name_the_keys() {
        let clock = Arc::new(ManualClock::at(5_000));
        let checker =
            |settings: &BrokerSettings| checker("A", settings, false, clock.clone(), &report().conditions);
        let mut settings = BrokerSettings::default();
        assert!(matches!(checker(&settings), Err(TokenError::Missing)));
        settings.apply(ADDRESS, "http://localhost/keys").unwrap();
        let error = checker(&settings).err().unwrap().to_string();
        assert!(error.contains("https://HOST/PATH"), "{error}");
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        settings.apply(ADDRESS, &format!("https://{}/keys", silent.local_addr().unwrap())).unwrap();
        assert!(matches!(checker(&settings), Err(TokenError::NoIssuer)));

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        settings.apply(ADDRESS, &format!("file://{}", path.display())).unwrap();
        assert!(checker(&settings).err().unwrap().to_string().contains("cannot read the file"));
        let issuer = Issuer::new("k1");
        fs::write(&path, issuer.document()).unwrap();
        for (name, value) in [
            ("sasl.oauthbearer.expected.audience", "kafka,other"),
            ("sasl.oauthbearer.expected.issuer", "me"),
            ("sasl.oauthbearer.sub.claim.name", "email"),
            ("sasl.oauthbearer.user.prefix", "token-"),
            ("sasl.oauthbearer.clock.skew.seconds", "0"),
        ] {
            settings.apply(name, value).unwrap();
        }
        let tokens = checker(&settings).unwrap();
        let mut claims =
            json!({"email": "a@b", "iat": 1, "exp": 10, "iss": "me", "aud": "other", "scope": ""});
        let user = TokenUser { name: "token-a@b".into(), expires_in: Duration::from_secs(5) };
        assert_eq!(tokens.check(&issuer.token(&claims)), Ok(user));
        claims["exp"] = 5.into();
        assert!(tokens.check(&issuer.token(&claims)).is_err());
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a limit for the test")]
    fn a_start_does_not_wait_for_a_silent_server() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let timeout = Duration::from_secs(60);
        let client = HttpClient::new(Vec::new(), timeout, 1);
        let source = Source::Https(format!("https://{}/keys", silent.local_addr().unwrap()), client);
        let begun = Instant::now();
        drop(
            Tokens::start(source, None, Rules::default(), PACE, Arc::new(ManualClock::at(0)), report())
                .unwrap(),
        );
        assert!((START_WAIT_MAX..timeout / 2).contains(&begun.elapsed()));
    }
}

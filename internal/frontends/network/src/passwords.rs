//! Checks passwords in clear text, and follows each attempt to log in.
//!
//! A broker has one [`Passwords`], so the guesses through all protocols share their [turns](crate::turns).

use std::{
    collections::HashSet,
    fmt,
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_engine::{
    ADMIN, AUDIT, Broker,
    rules::{ANONYMOUS, Credential, Mechanism},
};
use ottla_storage::conditions::{Case, catalogue::FAILED_LOGINS};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, task::spawn_blocking, time::sleep};

use crate::{
    configured_users::{ConfiguredUser, ConfiguredUsers, is_stored},
    probation::site,
    tls::CertificateUser,
    tokens::{TokenCheck, TokenUser},
    turns::{Login, Turn, Turns},
};

/// How many passwords are checked at once. Each check takes a few milliseconds of a core, and any client can cause one.
const CHECKS_AT_ONCE: usize = 1;
/// How many correct passwords are remembered, and how many wrong ones. Thousands of devices may reconnect at once, and each HTTP
/// request has a password.
const REMEMBERED_MAX: usize = 50_000;

/// The password checks of one broker.
pub struct Passwords {
    broker: Arc<Broker>,
    configured: OnceLock<ConfiguredUsers>,
    checks: Arc<Semaphore>,
    turns: Turns,
    correct: Mutex<HashSet<PasswordHash>>,
    /// These hashes include the address. Otherwise anybody could search, without a turn, for the typing errors of others.
    wrong: Mutex<HashSet<PasswordHash>>,
    hasher: RandomState,
}

/// A keyed hash of a user and a password. It includes the user's stored key, so it no longer matches after a change.
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
pub struct PasswordHash([u64; 2]);

/// An attempt to log in. Dropping it after a guess and before [`end`](Self::end) delays its address like a failure.
pub struct Attempt<'a> {
    passwords: &'a Passwords,
    peer: SocketAddr,
    login: Login,
    client_id: &'a str,
    failure_delay: Duration,
    turn: Mutex<Option<Turn>>,
    /// Whether the password has failed before.
    is_repeated: AtomicBool,
}

impl Passwords {
    pub fn new(broker: Arc<Broker>) -> Arc<Self> {
        Arc::new(Self {
            broker,
            configured: OnceLock::new(),
            checks: Arc::new(Semaphore::new(CHECKS_AT_ONCE)),
            turns: Turns::default(),
            correct: Mutex::default(),
            wrong: Mutex::default(),
            hasher: RandomState::new(),
        })
    }

    /// Lets these users log in, besides the stored ones. Only the first call counts.
    pub fn configure(&self, users: &[ConfiguredUser]) {
        self.configured.get_or_init(|| ConfiguredUsers::new(users, &self.broker));
    }

    /// Begins an attempt.
    pub fn attempt(&self, peer: SocketAddr, login: Login, failure_delay: Duration) -> Attempt<'_> {
        let (turn, is_repeated) = Default::default();
        Attempt { passwords: self, peer, login, client_id: "", failure_delay, turn, is_repeated }
    }

    /// The user of a token. Whoever controls a name at the identity provider must not get the rights of another user.
    ///
    /// # Errors
    /// Why the token is refused. The text contains nothing of the token.
    pub fn check_token(&self, tokens: &dyn TokenCheck, token: &str) -> Result<TokenUser, String> {
        let user = tokens.check(token)?;
        match self.why_taken(&user.name, tokens.has_prefix()).filter(|_| !tokens.shares_names()) {
            Some(why) => Err(format!("its name {why}: see sasl.oauthbearer.user.prefix")),
            None => Ok(user),
        }
    }

    /// The name with which a certificate logs in. The rule is that of [`check_token`](Self::check_token).
    ///
    /// # Errors
    /// Why the certificate is refused.
    pub fn check_certificate(&self, user: CertificateUser) -> Result<String, String> {
        let CertificateUser { name, shares_name, has_prefix } = user;
        match self.why_taken(&name, has_prefix).filter(|_| !shares_name) {
            Some(why) => {
                Err(format!("the name {name:?} of its certificate {why}: see ssl.principal.shared.names"))
            }
            None => Ok(name),
        }
    }

    /// A name stays in `super.users` after the removal of its password. With a prefix, the operator has meant this kind of login.
    fn why_taken(&self, name: &str, has_prefix: bool) -> Option<&'static str> {
        if is_stored(&self.broker, name) || self.configured.get().is_some_and(|it| it.has(name)) {
            Some("belongs to a user with a password")
        } else if name == ADMIN || name == ANONYMOUS {
            Some("is reserved")
        } else if !has_prefix && self.broker.security().lists_super_user(name) {
            Some("is in super.users, and has no prefix")
        } else {
            None
        }
    }

    pub fn hash(&self, user: &str, password: &[u8]) -> PasswordHash {
        self.hash_with(user, password, &self.broker.security().password_credential(user))
    }

    fn hash_with(&self, user: &str, password: &[u8], credential: &Credential) -> PasswordHash {
        PasswordHash([0, 1].map(|half| self.hasher.hash_one((half, user, password, &credential.stored_key))))
    }
}

impl<'a> Attempt<'a> {
    /// Tells this client from the others of its user and address.
    #[must_use]
    pub fn of_client(mut self, client_id: &'a str) -> Self {
        self.client_id = client_id;
        self
    }

    /// Whether a turn can take long, because of earlier failures.
    pub fn is_slowed(&self, user: &str) -> bool {
        self.passwords.turns.is_slowed(self.peer.ip(), user)
    }

    /// Waits until the client may make a guess for this user. The checks of passwords in clear text call it themselves.
    pub async fn take_turn(&self, user: &str) {
        let turn = self.passwords.turns.take(self.peer.ip(), self.login, Some((user, self.client_id))).await;
        *self.turn.lock() = Some(turn);
    }

    /// Like [`Passwords::check_token`], but it logs the reason for a refusal. `claimed` is the user that the client has named.
    pub fn check_token(
        &self,
        tokens: &dyn TokenCheck,
        token: &str,
        claimed: Option<&str>,
    ) -> Option<TokenUser> {
        let checked = self.passwords.check_token(tokens, token).and_then(|user| match claimed {
            Some(name) if name != user.name => Err("the client has named another user than its token".into()),
            _ => Ok(user),
        });
        let log = |why: &String| {
            let why = format_args!("the client is {}, and the token is refused: {why}", self.peer);
            // No condition: the end of the attempt raises it.
            self.passwords.broker.notices().failed("authentication with a token", &why);
        };
        checked.inspect_err(log).ok()
    }

    /// Whether a stored user has this password.
    pub async fn check(&self, user: &str, password: &[u8]) -> bool {
        self.matches(user, password, None).await
    }

    /// Like [`check`](Self::check), but the users that are configured for this Kafka listener count too.
    pub async fn check_at(&self, listener: &str, user: &str, password: &[u8]) -> bool {
        self.matches(user, password, Some(listener)).await
    }

    fn plain_credential(&self, listener: Option<&str>, user: &str) -> Credential {
        let configured = listener.and_then(|listener| self.configured_for(user)?.plain(listener, user));
        configured.unwrap_or_else(|| self.passwords.broker.security().password_credential(user))
    }

    /// A user's credential for SCRAM at a Kafka listener.
    pub fn scram_credential(&self, listener: &str, user: &str, mechanism: Mechanism) -> Credential {
        let configured = self.configured_for(user).and_then(|users| users.scram(listener, user, mechanism));
        configured.unwrap_or_else(|| self.passwords.broker.security().credential(user, mechanism))
    }

    /// A stored user replaces a configured one, so that nobody has two passwords.
    fn configured_for(&self, user: &str) -> Option<&ConfiguredUsers> {
        self.passwords.configured.get().filter(|_| !is_stored(&self.passwords.broker, user))
    }

    /// Correct passwords need a turn even if they are remembered. Otherwise a quick answer would confirm a guess.
    /// A wrong one is no guess the second time, so devices with an outdated password delay nobody.
    async fn matches(&self, user: &str, password: &[u8], listener: Option<&str>) -> bool {
        let Passwords { checks, correct, wrong, .. } = self.passwords;
        if self.repeats(self.passwords.hash_with(user, password, &self.plain_credential(listener, user))) {
            return false;
        }
        self.take_turn(user).await;
        // The password may have changed during the wait.
        let credential = self.plain_credential(listener, user);
        let hash = self.passwords.hash_with(user, password, &credential);
        if correct.lock().contains(&hash) {
            return true;
        }
        let password = String::from_utf8(password.into());
        let permit = checks.clone().acquire_owned().await;
        // Many devices can arrive with one password before its first check has ended.
        if self.repeats(hash) {
            return false;
        }
        // The check keeps its permit even if the connection closes, and else until its result is remembered.
        let check = move || (password.is_ok_and(|password| credential.has_password(&password)), permit);
        let Ok((is_correct, _permit)) = spawn_blocking(check).await else { return false };
        let mut remembered = if is_correct { correct.lock() } else { wrong.lock() };
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(if is_correct { hash } else { self.with_address(hash) });
        is_correct
    }

    /// Whether this password has failed before at this address. If so, the attempt gives its turn back.
    fn repeats(&self, hash: PasswordHash) -> bool {
        let is_repeated = self.passwords.wrong.lock().contains(&self.with_address(hash));
        if is_repeated {
            self.is_repeated.store(true, Ordering::Relaxed);
            *self.turn.lock() = None;
        }
        is_repeated
    }

    fn with_address(&self, hash: PasswordHash) -> PasswordHash {
        PasswordHash(hash.0.map(|half| self.passwords.hasher.hash_one((half, site(self.peer.ip())))))
    }

    /// Frees the turn after a success. Records a failure, and returns after its delay.
    pub async fn end(mut self, has_succeeded: bool) {
        let turns = &self.passwords.turns;
        if has_succeeded {
            return self.turn.get_mut().take().into_iter().for_each(|turn| turns.succeed(turn));
        }
        // Nobody can guess a token, so only a failure waits for a turn.
        if self.turn.get_mut().is_none() && !*self.is_repeated.get_mut() {
            let turn = turns.take(self.peer.ip(), self.login, None).await;
            *self.turn.get_mut() = Some(turn);
        }
        // The log leaves out the claimed name: people type passwords there.
        tracing::info!(target: AUDIT, peer = %self.peer, "authentication failed");
        let case = Case::of_broker(&format_args!("the last one came from {}", self.peer.ip()));
        self.passwords.broker.conditions().raise(&FAILED_LOGINS, case);
        self.passwords.broker.metrics().failed_logins.add(1);
        let delay = self.failure_delay;
        drop(self);
        sleep(delay).await;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(turn) = self.turn.get_mut().take() {
            self.passwords.turns.fail(turn, self.failure_delay);
        }
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

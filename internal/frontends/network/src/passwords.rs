//! Checks passwords in clear text, and limits how fast clients can guess passwords and tokens.
//!
//! A broker has one [`Passwords`], so the guesses through all protocols count together. Each attempt to log in needs one of the turns
//! of its address. Unless it succeeds, it keeps that turn for the delay after a failure. So neither more connections nor leaving early
//! speeds up guessing.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    hash::{BuildHasher, RandomState},
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use ottla_engine::{
    AUDIT, Broker,
    rules::{Credential, Mechanism},
};
use ottla_lean::{
    boxed,
    task::{spawn_blocking, spawn_on},
};
use ottla_storage::conditions::Case;
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::sleep,
};

use crate::{
    causes::FAILED_LOGINS,
    configured_users::{ConfiguredUser, ConfiguredUsers, is_stored},
    probation::site,
};

/// How many passwords are checked at once. Each check takes a few milliseconds of a core, and any client can cause one.
const CHECKS_AT_ONCE: usize = 1;
/// How many attempts of one address run at once.
const TURNS: usize = 8;
/// How many of those turns [`Login::Request`] may take.
const TURNS_OF_REQUESTS: usize = 1;
/// How many correct passwords are remembered. Thousands of devices may reconnect at once, and each HTTP request has a password.
const REMEMBERED_MAX: usize = 50_000;

/// The password checks of one broker.
pub struct Passwords {
    broker: Arc<Broker>,
    configured: OnceLock<ConfiguredUsers>,
    checks: Arc<Semaphore>,
    turns: Mutex<HashMap<(IpAddr, Login), Weak<Semaphore>>>,
    /// The hashes of correct passwords.
    remembered: Mutex<HashSet<PasswordHash>>,
    hasher: RandomState,
}

/// A keyed hash of a user and a password. It includes the user's stored key, so it no longer matches after a change.
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
pub struct PasswordHash([u64; 2]);

/// The scope of a login.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Login {
    /// A failure closes the connection.
    Connection,
    /// After a failure, the client can try again on the same connection.
    Request,
}

/// An attempt to log in that has its turn. Dropping it before [`end`](Self::end) delays its address like a failure.
pub struct Attempt<'a> {
    passwords: &'a Passwords,
    peer: SocketAddr,
    failure_delay: Duration,
    turns: Vec<OwnedSemaphorePermit>,
}

impl Passwords {
    pub fn new(broker: Arc<Broker>) -> Arc<Self> {
        Arc::new(Self {
            broker,
            configured: OnceLock::new(),
            checks: Arc::new(Semaphore::new(CHECKS_AT_ONCE)),
            turns: Mutex::default(),
            remembered: Mutex::default(),
            hasher: RandomState::new(),
        })
    }

    /// Lets these users log in, besides the stored ones. Only the first call counts.
    pub fn configure(&self, users: &[ConfiguredUser]) {
        self.configured.get_or_init(|| ConfiguredUsers::new(users, &self.broker));
    }

    /// Waits until an address may make another attempt.
    pub async fn attempt(&self, peer: SocketAddr, login: Login, failure_delay: Duration) -> Attempt<'_> {
        let mut turns = Vec::new();
        if login == Login::Request {
            turns.extend(self.turns_of(peer, login, TURNS_OF_REQUESTS).acquire_owned().await);
        }
        turns.extend(self.turns_of(peer, Login::Connection, TURNS).acquire_owned().await);
        Attempt { passwords: self, peer, failure_delay, turns }
    }

    pub fn hash(&self, user: &str, password: &[u8]) -> PasswordHash {
        self.hash_with(user, password, &self.broker.security().password_credential(user))
    }

    fn hash_with(&self, user: &str, password: &[u8], credential: &Credential) -> PasswordHash {
        PasswordHash([0, 1].map(|half| self.hasher.hash_one((half, user, password, &credential.stored_key))))
    }

    fn turns_of(&self, peer: SocketAddr, login: Login, count: usize) -> Arc<Semaphore> {
        let mut all = self.turns.lock();
        // Before the table grows, it forgets the addresses without attempts.
        if all.len() == all.capacity() {
            all.retain(|_, turns| turns.strong_count() > 0);
            let kept = all.len();
            all.reserve(kept);
        }
        let entry = all.entry((site(peer.ip()), login)).or_default();
        let turns = entry.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(count)));
        *entry = Arc::downgrade(&turns);
        turns
    }
}

impl Attempt<'_> {
    /// Whether a stored user has this password.
    #[boxed]
    pub async fn check(&self, user: &str, password: &[u8]) -> bool {
        self.matches(user, password, self.passwords.broker.security().password_credential(user)).await
    }

    /// Like [`check`](Self::check), but the users that are configured for this Kafka listener count too.
    #[boxed]
    pub async fn check_at(&self, listener: &str, user: &str, password: &[u8]) -> bool {
        match self.configured_for(user).and_then(|users| users.plain(listener, user)) {
            Some(credential) => self.matches(user, password, credential).await,
            None => self.check(user, password).await,
        }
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

    /// Remembered passwords need a turn too. Otherwise a quick answer would confirm a guess.
    async fn matches(&self, user: &str, password: &[u8], credential: Credential) -> bool {
        let Passwords { checks, remembered, .. } = self.passwords;
        let hash = self.passwords.hash_with(user, password, &credential);
        if remembered.lock().contains(&hash) {
            return true;
        }
        let Ok(password) = String::from_utf8(password.into()) else { return false };
        let permit = checks.clone().acquire_owned().await;
        let check = move || {
            // The check keeps its permit even if the connection closes.
            let _permit = permit;
            credential.has_password(&password)
        };
        let is_correct = spawn_blocking(check).await.unwrap_or(false);
        if is_correct {
            let mut remembered = remembered.lock();
            if remembered.len() >= REMEMBERED_MAX {
                remembered.clear();
            }
            remembered.insert(hash);
        }
        is_correct
    }

    /// Frees the turn after a success. Records a failure, and returns after its delay.
    pub async fn end(mut self, has_succeeded: bool) {
        if has_succeeded {
            return self.turns.clear();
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
        // A thread that stops may drop its tasks outside their runtime.
        if !self.turns.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            let (turns, delay) = (std::mem::take(&mut self.turns), self.failure_delay);
            spawn_on(&runtime, async move {
                sleep(delay).await;
                drop(turns);
            });
        }
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

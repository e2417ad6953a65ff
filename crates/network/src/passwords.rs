//! Checks passwords in clear text, and limits how fast clients can guess them.

use std::{
    hash::{BuildHasher, RandomState},
    net::IpAddr,
    sync::Arc,
};

use ottla_engine::rules::Credential;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::spawn_blocking,
};

use crate::probation::site;

/// How many passwords are checked at once. Each check takes a few milliseconds of a core, and any client can cause one.
const CHECKS_AT_ONCE: usize = 1;
/// How many attempts of one address run at once. A failed one keeps its turn during its delay, so more connections do not
/// speed up guessing.
const ATTEMPTS_AT_ONCE: usize = 8;
/// Addresses share this many queues, so that their number takes no memory.
const QUEUES: usize = 256;

/// Limits the work on passwords. All connections share one.
#[derive(Clone, Debug)]
pub struct Passwords {
    checks: Arc<Semaphore>,
    attempts: Arc<[Semaphore]>,
    hasher: RandomState,
}

impl Passwords {
    pub(crate) fn new() -> Self {
        Self {
            checks: Arc::new(Semaphore::new(CHECKS_AT_ONCE)),
            attempts: (0..QUEUES).map(|_| Semaphore::new(ATTEMPTS_AT_ONCE)).collect(),
            hasher: RandomState::new(),
        }
    }

    /// Waits until an address may make another attempt.
    pub async fn turn(&self, peer: IpAddr) -> Option<SemaphorePermit<'_>> {
        self.attempts[self.hasher.hash_one(site(peer)) as usize % QUEUES].acquire().await.ok()
    }

    /// Whether a credential has this password. Another thread computes that.
    pub async fn check(&self, credential: Credential, password: &str) -> bool {
        let Ok(turn) = self.checks.clone().acquire_owned().await else { return false };
        let password = password.to_owned();
        let check = move || {
            // The check keeps its turn even if the connection closes.
            let _turn = turn;
            credential.has_password(&password)
        };
        spawn_blocking(check).await.unwrap_or(false)
    }
}

//! HTTP Basic authentication, with the users of the broker.

use std::{
    cell::RefCell,
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
    sync::Arc,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::StatusCode;
use ottla_engine::{Broker, rules::Credential};
use ottla_storage::Storage;
use tokio::{
    sync::Mutex,
    task::spawn_blocking,
    time::{Instant, sleep},
};

use crate::{reply::Error, request::AUDIT};

/// How many correct passwords are remembered.
const REMEMBERED_MAX: usize = 256;

/// Checks passwords. A check takes milliseconds and every request brings the password, so successes are remembered.
#[derive(Default)]
pub(crate) struct Passwords {
    /// The keyed hashes of correct headers, each with the credential that it matched. A changed password has another one.
    correct: RefCell<HashMap<[u64; 2], Credential>>,
    hasher: RandomState,
    /// One check runs at a time. A failed one keeps its turn during its delay, even if the client leaves.
    /// It holds the time of the last warning.
    turn: Arc<Mutex<Option<Instant>>>,
}

impl Passwords {
    /// The user in an `Authorization` header.
    pub(crate) async fn user<S: Storage>(
        &self,
        broker: &Arc<Broker<S>>,
        header: Option<&str>,
        peer: SocketAddr,
    ) -> Result<String, Error> {
        let refused = |why| Error::new(StatusCode::UNAUTHORIZED, why);
        let (user, password) = header
            .and_then(parse)
            .ok_or_else(|| refused("this needs the name and password of a user of the broker"))?;
        let (credential, hash) =
            (broker.password_credential(&user), [0, 1].map(|half| self.hasher.hash_one((half, header))));
        if self.correct.borrow().get(&hash) == Some(&credential) {
            return Ok(user);
        }
        let (mut turn, delay) =
            (self.turn.clone().lock_owned().await, broker.settings().failed_authentication_delay);
        let broker = broker.clone();
        let check = tokio::spawn(async move {
            let matched = spawn_blocking(move || credential.has_password(&password).then_some(credential))
                .await
                .ok()
                .flatten();
            if matched.is_none() {
                tracing::info!(target: AUDIT, %peer, "authentication failed");
                if turn.is_none_or(|warned| warned.elapsed().as_secs() >= 60) {
                    tracing::warn!(%peer, "authentication over HTTP failed; this is logged at most once a minute");
                    *turn = Some(Instant::now());
                }
                broker.metrics().failed_logins.add(1);
                sleep(delay).await;
            }
            drop(turn);
            matched
        });
        let credential =
            check.await.ok().flatten().ok_or_else(|| refused("the user or the password is wrong"))?;
        let mut correct = self.correct.borrow_mut();
        if correct.len() >= REMEMBERED_MAX {
            correct.clear();
        }
        correct.insert(hash, credential);
        Ok(user)
    }
}

fn parse(header: &str) -> Option<(String, String)> {
    let (_, encoded) = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    decoded.split_once(':').map(|(user, password)| (user.into(), password.into()))
}

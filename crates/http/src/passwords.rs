//! HTTP Basic authentication, with the users of the broker.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    net::{IpAddr, Ipv6Addr},
    rc::Rc,
    sync::{Arc, Weak},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::StatusCode;
use ottla_engine::{AUDIT, Broker, metrics::Connection, rules::Credential};
use tokio::{
    sync::Mutex,
    task::{spawn_blocking, spawn_local},
    time::{Instant, sleep},
};

use crate::reply::Error;

/// How many correct passwords are remembered.
const REMEMBERED_MAX: usize = 256;

/// Checks passwords. A check takes milliseconds and every request brings the password, so successes are remembered.
#[derive(Default)]
pub(crate) struct Passwords {
    /// The keyed hashes of correct headers, each with the credential that it matched. A changed password has another one.
    /// The hashes include the origin. Otherwise a quick answer would confirm a guess without its turn.
    correct: RefCell<HashMap<[u64; 2], Credential>>,
    hasher: RandomState,
    /// Each origin has one check at a time. A failed one keeps its turn during its delay, even if the client leaves.
    turns: RefCell<HashMap<IpAddr, Weak<Mutex<()>>>>,
    /// Held while a password is hashed, so that logins take at most one core.
    hashing: Arc<Mutex<()>>,
    last_warning: Rc<Cell<Option<Instant>>>,
}

impl Passwords {
    /// The user in an `Authorization` header.
    pub(crate) async fn user(
        &self,
        broker: &Arc<Broker>,
        header: Option<&str>,
        connection: &Connection,
    ) -> Result<String, Error> {
        let peer = connection.peer;
        let refused = |why| Error::new(StatusCode::UNAUTHORIZED, why);
        let (user, password) = header
            .and_then(parse)
            .ok_or_else(|| refused("this needs the name and password of a user of the broker"))?;
        connection.claim(&user);
        let origin = origin(peer.ip());
        let (credential, hash) = (
            broker.password_credential(&user),
            [0, 1].map(|half| self.hasher.hash_one((half, origin, header))),
        );
        if self.correct.borrow().get(&hash) == Some(&credential) {
            return Ok(user);
        }
        let turn = self.turn_of(origin).lock_owned().await;
        let hashing = self.hashing.clone().lock_owned().await;
        let (broker, last_warning) = (broker.clone(), self.last_warning.clone());
        let check = spawn_local(async move {
            let matched = spawn_blocking(move || credential.has_password(&password).then_some(credential))
                .await
                .ok()
                .flatten();
            drop(hashing);
            if matched.is_none() {
                tracing::info!(target: AUDIT, %peer, "authentication failed");
                if last_warning.get().is_none_or(|warned| warned.elapsed().as_secs() >= 60) {
                    tracing::warn!(%peer, "authentication over HTTP failed; this is logged at most once a minute");
                    last_warning.set(Some(Instant::now()));
                }
                broker.metrics().failed_logins.add(1);
                sleep(broker.settings().failed_authentication_delay).await;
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

    fn turn_of(&self, origin: IpAddr) -> Arc<Mutex<()>> {
        let mut turns = self.turns.borrow_mut();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(&origin).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(origin, Arc::downgrade(&turn));
        turn
    }
}

/// The address of a client, or its /64 network in IPv6, where one machine can choose any of those addresses.
fn origin(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

fn parse(header: &str) -> Option<(String, String)> {
    let (_, encoded) = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    decoded.split_once(':').map(|(user, password)| (user.into(), password.into()))
}
